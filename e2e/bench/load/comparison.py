"""
Two clusters of kvorum under the same closed-loop load, in alternation.

Both stay up together. Each cell of the table is measured in turn on one and on the other, and the medians are shown.
"""

import argparse
import itertools
import statistics
import time
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from bench import guards
from bench.clusters import Kvorum
from bench.runner import Harness, Parser, Ratio, alternate

FIGURES = ("rate_per_s", "p50_ms", "p99_ms")
WATCH_FIGURES = ("events_per_s", "event_p50_ms", "event_p99_ms")
WATCHED_CONNECTIONS = 64
"""Who puts as fast as it goes while others watch."""
WATCHED_PUTS_PER_S = 100
WATCHED_EVENTS_PER_S = 10_000
"""A pace that leaves the nodes time, so that the delay of an event says what a watch costs and not what waits."""
LEASE_S = 86_400
"""A lease that outlives the bench."""


@dataclass(frozen=True, slots=True)
class Work:
    """One kind of load."""

    operation: str
    """What the generator does: put, put-once, get (linearizable), get-local or renew."""
    target: str
    """leader, all (connections are dealt to the nodes in turn) or follower."""
    title: str


WORKS = {
    "put": Work("put", "leader", "put, at the leader"),
    "put-once": Work("put-once", "leader", "put with an identity, at the leader"),
    "put-all": Work("put", "all", "put, over all nodes"),
    "put-follower": Work("put", "follower", "put, through a follower"),
    "get": Work("get", "leader", "linearizable get, at the leader"),
    "get-all": Work("get", "all", "linearizable get, over all nodes"),
    "get-local": Work("get-local", "leader", "local get, one node"),
}
RENEWALS = {
    "renew": Work("renew", "leader", "renewal of a lease, at the leader"),
    "renew-all": Work("renew", "all", "renewal of a lease, over all nodes"),
}
"""Only when asked for."""


class Comparison:
    """Clusters under the same load in alternation. The first must keep up with the second."""

    def __init__(self, harness: Harness, *clusters: Kvorum) -> None:
        """Write each key once on every side."""
        self._harness, self._options, self._clusters = harness, harness.options, clusters
        for cluster in clusters:
            began = time.monotonic()
            self._drive(cluster, WORKS["put"], 64, "--preload")
            print(
                f"{cluster.name}: {self._options.space:,} keys written in {time.monotonic() - began:.1f} s", flush=True
            )

    def cell(self, work: str, connections: int) -> None:
        """Measure one kind of work."""
        load = (WORKS | RENEWALS)[work]
        self._compare(f"{load.title}, {connections} connections", load, connections)

    def watch(self, watchers: int, *, paced: bool) -> None:
        """Measure how soon, and how many, events reach so many watchers of all keys, spread over the nodes."""
        rate = min(WATCHED_PUTS_PER_S, max(1, WATCHED_EVENTS_PER_S // watchers)) if paced else 0
        title = f"{watchers} watchers, " + (f"{rate} puts/s" if paced else f"{WATCHED_CONNECTIONS} writers")
        self._compare(title, WORKS["put"], WATCHED_CONNECTIONS, "--watchers", str(watchers), "--rate", str(rate))

    def _compare(self, title: str, work: Work, connections: int, *more: str) -> None:
        sides = {cluster.name: cluster for cluster in self._clusters}
        seeds = {name: itertools.count(1, 1000) for name in sides}

        def once(name: str) -> dict[str, float]:
            return self._measured(sides[name], work, connections, "--seed", str(next(seeds[name])), *more)

        runs = alternate({name: partial(once, name) for name in sides}, self._options.rounds)
        title += f", {' / '.join(sides)}"
        self._harness.figures[title] = runs
        shown = (*FIGURES, "cpu_us_per_request", *(WATCH_FIGURES if more else ()))
        print(f"\n{title}\n{'':20}" + "".join(f"{figure:>20}" for figure in shown))
        for name, rounds in runs.items():
            for number, each in enumerate(rounds if self._options.pairs else (), 1):
                print(_line(f"  round {number}", [f"{each[figure]:,.2f}" for figure in shown]))
            print(_line(name, [f"{statistics.median(_column(rounds, figure)):,.2f}" for figure in shown]), flush=True)
        columns = {figure: [_column(rounds, figure) for rounds in runs.values()] for figure in shown}
        print(_line("ratio", [Ratio.of(*pair) for pair in columns.values()]), flush=True)
        main = "events_per_s" if more else "rate_per_s"
        title += f", {main}"
        self._harness.verdicts.append(guards.COMMIT_RATE.judge(title, self._harness.ratio(title, *columns[main])))

    def _measured(self, cluster: Kvorum, work: Work, connections: int, *more: str) -> dict[str, float]:
        """One run, and the CPU time of all nodes per request in it."""
        seconds, warmup = self._options.seconds, self._options.warmup
        before = sum(cluster.cpu_seconds())
        figures = self._drive(cluster, work, connections, "--warmup", str(warmup), *more)
        # The warm-up costs CPU too but its requests are not counted: scale by the time that is.
        spent = (sum(cluster.cpu_seconds()) - before) * seconds / (seconds + warmup)
        return figures | {"cpu_us_per_request": spent / figures["requests"] * 1e6}

    def _drive(self, cluster: Kvorum, work: Work, connections: int, *more: str) -> dict[str, float]:
        options = self._options
        if work.target == "all":
            endpoints = cluster.endpoints
        else:
            endpoints = [cluster.leader] if work.target == "leader" else cluster.followers[:1]
        if work.operation == "renew":
            more = (*more, "--lease", str(cluster.grant_lease(LEASE_S)))
        if "--watchers" in more:
            more = (*more, "--watched", ",".join(cluster.endpoints))
        return self._harness.generator.run(
            cluster, endpoints, "--work", work.operation, "--connections", str(connections),
            "--space", str(options.space), "--value-bytes", str(options.value_bytes),
            "--connections-per-id", str(options.connections_per_id), *more, seconds=options.seconds,
        )  # fmt: skip


def _column(rounds: list[dict[str, float]], figure: str) -> list[float]:
    return [each[figure] for each in rounds]


def _line(name: str, cells: Sequence[Any]) -> str:
    return f"{name:20}" + "".join(f" {cell!s:>19}" for cell in cells)


def _works(given: str) -> list[str]:
    if unknown := set(names := [name for name in given.split(",") if name]) - set(known := WORKS | RENEWALS):
        raise argparse.ArgumentTypeError(f"{','.join(sorted(unknown))}: not one of {', '.join(known)}")
    return names


def add_load_options(parser: Parser) -> None:
    """The options of a `Comparison`."""
    parser.numbers("--connections", [1, 64, 256])
    parser.number("--connections-per-id", 1, "put-once: how many share a client id, at most 16")
    parser.number("--rounds", 3)
    parser.number("--seconds", 6.0, "measured time of one run")
    parser.number("--warmup", 1.0, "unmeasured time before it", zero=True)
    parser.number("--space", 100_000, "number of keys")
    parser.number("--value-bytes", 256)
    parser.flag("--pairs", "also print each round, not only the medians")
    parser.add_argument("--only", type=_works, metavar="A,B", help=f"kinds of work, of {', '.join(WORKS | RENEWALS)}")


def show_memory(harness: Harness, clusters: Sequence[Kvorum]) -> None:
    """Print and keep the resident memory of each node."""
    memory = harness.figures["resident_mib"] = {cluster.name: cluster.resident_mib() for cluster in clusters}
    for name, nodes in memory.items():
        print(f"resident MiB per node, {name}: {'  '.join(f'{mib:.0f}' for mib in nodes)}")
