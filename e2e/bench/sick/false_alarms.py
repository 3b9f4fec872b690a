"""
That a cluster which is slow everywhere keeps its leader, and that none of its nodes steps aside.

The programs of `make sick` run all the time. In the run `peak`, 64 connections also write without a pause. In `disks`,
every sync of every node takes 200 ms. In `links`, every message between two nodes takes 50 ms.
"""

import contextlib
import itertools
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final

from bench.clusters import NODES
from bench.network import Network
from bench.runner import Harness, Parser
from bench.sick.clusters import SickKvorum, disk_library, metric
from bench.sick.programs import KvorumPrograms, running
from bench.sick.rows import waits_of
from bench.verdicts import Verdict, at_most

RUNS: Final = ("peak", "disks", "links")
SYNC_MS: Final = 200
LINK_S: Final = 0.05
LOOK_S: Final = 0.5


def add_options(parser: Parser) -> None:
    """Which runs, and how long."""
    parser.add_argument("--only", nargs="+", default=RUNS, choices=RUNS, help="default: all three")
    parser.add_argument("--algorithm", default="raft", choices=("raft", "paxos"), help="default: raft")
    parser.number("--minutes", 10.0, "of each run")
    parser.flag("--together", "all runs at the same time, each on its own cluster")


def episodes_aside(cluster: SickKvorum, seconds: float) -> int:
    """How often a node steps aside within this time."""
    end, episodes, before = time.monotonic() + seconds, 0, set()
    while time.monotonic() < end:
        aside = {endpoint for endpoint in cluster.http_endpoints if metric(endpoint, "kvorum_node_aside")}
        episodes, before = episodes + len(aside - before), aside
        time.sleep(LOOK_S)
    return episodes


def _slow_down(name: str, cluster: SickKvorum) -> None:
    for node, other in itertools.permutations(range(NODES), 2):
        if name == "disks":
            cluster.disk(node, sync_ms=SYNC_MS)
        elif name == "links":
            cluster.links(node, [other], LINK_S)


def measure(harness: Harness, library: Path, name: str) -> list[Verdict]:
    """One run on a new cluster. At the peak no relay is in the way, because it would be the bottleneck."""
    seconds, settings = 60 * harness.options.minutes, f'[consensus]\nalgorithm = "{harness.options.algorithm}"\n'
    with contextlib.ExitStack() as stack:
        network = stack.enter_context(Network())
        cluster = SickKvorum(harness.folder / name, network, library, settings, relayed=name == "links")
        stack.enter_context(cluster)
        fetch = stack.enter_context(running(KvorumPrograms(cluster.url, None)))
        changes = [*map(cluster.leader_changes, range(NODES))]
        begin, figures = time.monotonic(), harness.figures.setdefault(name, {})
        _slow_down(name, cluster)
        episodes = stack.enter_context(ThreadPoolExecutor(1)).submit(episodes_aside, cluster, seconds)
        if name == "peak":
            load = ("--work", "put", "--connections", "64", "--space", "100000")
            figures["load"] = harness.generator.run(cluster, [cluster.leader], *load, seconds=seconds)
        figures["episodes"] = episodes.result()
        figures["leader_changes"] = max(cluster.leader_changes(node) - changes[node] for node in range(NODES))
        record = fetch()
    figures |= {"waits": waits_of(record, begin, begin + seconds), "problems": record.problems}
    rate = f"; the load wrote {figures['load']['rate_per_s']:,.0f} a second" if name == "peak" else ""
    print(f"{name}: the median write took {1000 * figures['waits']['write'].late_median:.0f} ms{rate}", flush=True)
    return [
        at_most(f"{name}: changes of the leader", figures["leader_changes"], 0),
        at_most(f"{name}: episodes of a node that stepped aside", figures["episodes"], 0),
        Verdict(f"{name}: no failed call or lost lock", not record.problems, "; ".join(record.problems[:3]) or "none"),
    ]


def run(harness: Harness) -> None:
    """One after the other, unless they are wanted together."""
    library = disk_library(harness.folder)
    with ThreadPoolExecutor(len(RUNS) if harness.options.together else 1) as threads:
        for verdicts in threads.map(partial(measure, harness, library), harness.options.only):
            harness.verdicts += verdicts
