"""The peak of writes of three nodes while `kvorum top` looks, beside the peak while nobody looks."""

import json
import subprocess
import sys
from functools import partial

from bench.clusters import BenchError, Kvorum
from bench.runner import Harness, Parser, alternate
from bench.verdicts import at_least
from kvorum.console.load import PAUSE_S

PEAK = ("--work", "put-once", "--connections", "64", "--space", "1000000", "--value-bytes", "256", "--random-values")
START_S = 2.0
"""Of the command. The load runs meanwhile, and is not measured."""


def add_options(parser: Parser) -> None:
    """The times and the limit."""
    parser.number("--seconds", 2 * PAUSE_S, "of one run")
    parser.number("--rounds", 8)
    parser.number("--limit", 0.9, "the part of the rate that must remain")


def write(harness: Harness, cluster: Kvorum) -> float:
    """One run; its writes a second."""
    warm_up = ("--warmup", str(START_S))
    return harness.generator.run(cluster, [cluster.leader], *PEAK, *warm_up, seconds=harness.options.seconds)[
        "rate_per_s"
    ]


def write_beside_top(harness: Harness, cluster: Kvorum) -> float:
    """The same while the real command runs on this machine. It must have seen the writes."""
    options = ("--endpoints", cluster.leader, "--seconds", str(harness.options.seconds + START_S), "-o", "json")
    with subprocess.Popen([sys.executable, "-m", "kvorum", "top", *options], stdout=subprocess.PIPE) as top:
        rate = write(harness, cluster)
        printed, _ = top.communicate()
    if top.returncode or json.loads(printed)["clients"][0]["calls_per_s"] < rate / 4:
        raise BenchError(f"kvorum top has not seen {rate:,.0f} writes a second: {printed[:500]!r}")
    return rate


def run(harness: Harness) -> None:
    """Alternate the two kinds of run on one cluster."""
    cluster = harness.enter(Kvorum(harness.folder))
    cluster.wait(lambda: all(map(cluster.serves, cluster.endpoints)), "readiness of all nodes")
    sides = {"top": partial(write_beside_top, harness, cluster), "nobody": partial(write, harness, cluster)}
    rates = alternate(sides, harness.options.rounds)
    remains = harness.ratio("writes a second, with top and without", rates["top"], rates["nobody"])
    harness.verdicts.append(at_least("part of the peak that remains", remains, harness.options.limit))
