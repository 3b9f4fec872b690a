"""
How long a node with a million applied entries takes to be ready again, after a crash and after an orderly end.

Starts three fresh nodes with default settings and writes `--entries` different keys. Then, one after the other: SIGKILL
of a follower, SIGKILL of the leader, SIGTERM of a follower, SIGTERM of the leader. Before each, `--tail` more writes,
so that there is something that only the log holds. The time runs from the start of the process to the first `200` of
its `/readyz`, and from there on until the node has applied what the leader had when the process started, for a follower
is ready while it still lacks what may be under way.

With `--downtime`, `--keys` keys with a TTL are written instead, and all nodes are stopped until these have run out. The
times run from the start of all nodes to the first `200` of any, and to the first read and write that are served.
"""

import signal
import time
from typing import NamedTuple

from bench.clusters import Kvorum
from bench.recovery import downtime
from bench.runner import Harness, Parser
from bench.verdicts import at_most

PATIENCE_S = 600.0
"""A node that is not ready after so long ends the run."""
CASES = (
    (signal.SIGKILL, "follower"),
    (signal.SIGKILL, "leader"),
    (signal.SIGTERM, "follower"),
    (signal.SIGTERM, "leader"),
)
APPLIED = "kvorum_raft_applied_index"


class Outcome(NamedTuple):
    """One restart."""

    ended_s: float
    """From the signal to the end of the process."""
    leader_s: float
    """From the end of the process until one of the others is seen to lead."""
    ready_s: float
    level_s: float
    """From the start of the process until it has applied what the leader had then."""

    def __str__(self) -> str:
        return (
            f"ended in {self.ended_s:.2f} s, a leader {self.leader_s:.2f} s later; ready {self.ready_s:.2f} s and "
            f"level {self.level_s:.2f} s after its start"
        )


def restart(cluster: Kvorum, how: signal.Signals, role: str) -> Outcome:
    """End the leader or a follower, and start it again."""
    number = cluster.endpoints.index(cluster.leader if role == "leader" else cluster.followers[0])
    node, began = cluster.nodes[number], time.monotonic()
    cluster.end(number, how)
    ended = time.monotonic()
    # The others lead again first: what is measured is this node, not an election.
    leader = cluster.nodes[cluster.endpoints.index(cluster.wait(cluster.find_leader, "leader"))]
    led = time.monotonic()
    wanted, started = leader.metrics()[APPLIED], time.monotonic()
    node.start()
    cluster.wait(node.ready, f"ready node {number}", PATIENCE_S)
    ready = time.monotonic()
    cluster.wait(lambda: node.metrics()[APPLIED] >= wanted, f"entry {wanted:,.0f} on node {number}", PATIENCE_S)
    return Outcome(ended - began, led - ended, ready - started, time.monotonic() - started)


def add_options(parser: Parser) -> None:
    """The sizes and the limit."""
    parser.number("--entries", 1_000_000, "log entries before the first restart")
    parser.number("--tail", 20_000, "more entries before each restart")
    parser.flag("--downtime", "start all nodes after many keys have run out")
    parser.number("--keys", 1_000_000, "that run out")
    parser.number("--limit", 10.0, "seconds to be ready in")
    parser.number("--connections", 256)
    parser.number("--value-bytes", 256)
    parser.number("--fill-seconds", 3600.0, "most time for one fill")


def run(harness: Harness) -> None:
    """Fill, then restart one node after the other."""
    if harness.options.downtime:
        downtime.measure(harness)
        return
    options, cluster = harness.options, harness.enter(Kvorum(harness.folder))

    def write(count: int) -> None:
        harness.generator.run(
            cluster, [cluster.leader], "--work", "put", "--preload", "--connections", str(options.connections),
            "--value-bytes", str(options.value_bytes), "--space", str(count), seconds=options.fill_seconds,
        )  # fmt: skip

    began = time.monotonic()
    write(options.entries)
    print(f"{options.entries:,} entries written in {time.monotonic() - began:.0f} s", flush=True)
    for how, role in CASES:
        write(options.tail)
        title, outcome = f"{how.name} of a {role}", restart(cluster, how, role)
        print(f"{title}: {outcome}", flush=True)
        harness.figures[title] = outcome._asdict()
        harness.verdicts.append(at_most(f"{title}, seconds until it is ready", outcome.ready_s, options.limit))
