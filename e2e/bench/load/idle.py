"""The share of a core that the leader and a follower of three nodes take while nobody uses them."""

import time

from bench import guards
from bench.clusters import Kvorum
from bench.runner import Harness, Parser
from bench.verdicts import at_most

START_S = 2.0
"""For what follows an election."""


def add_options(parser: Parser) -> None:
    """The time and the limit."""
    parser.number("--seconds", 20.0)
    parser.number("--limit", guards.IDLE_PERCENT.limit, "per cent of a core")


def run(harness: Harness) -> None:
    """Read the CPU clocks of the nodes twice, and ask them nothing in between."""
    cluster = harness.enter(Kvorum(harness.folder))
    cluster.wait(lambda: all(node.ready() for node in cluster.nodes), "ready nodes")
    leader = cluster.endpoints.index(cluster.leader)
    time.sleep(START_S)
    before, began = cluster.cpu_seconds(), time.monotonic()
    time.sleep(harness.options.seconds)
    pairs, seconds = zip(before, cluster.cpu_seconds(), strict=True), time.monotonic() - began
    shares = [100 * (later - earlier) / seconds for earlier, later in pairs]
    harness.figures |= {"leader": shares.pop(leader), "follower": max(shares)}
    for role, share in harness.figures.items():
        harness.verdicts.append(at_most(f"idle {role}, per cent of a core", share, harness.options.limit))
