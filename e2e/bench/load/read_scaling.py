"""
Reads a second with one, three and five nodes, at each consistency level.

A cgroup gives each node the same share of one core, so that a node more is CPU time more, as with a machine for each
node. That needs root, or --cgroup. The load is closedloop.c, because the Python client of `strategies` cannot keep the
nodes busy.
"""

import os
import resource
import statistics
import time
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from bench.clusters import BenchError, Kvorum
from bench.load.cpu_shares import find_parent, limited_group
from bench.runner import Harness, Parser, Ratio, Result, alternate
from bench.verdicts import Verdict, at_least, at_most

DATA: Final = ("--space", "10000", "--value-bytes", "256")
WARM_UP_S: Final = 0.5
GENERATOR_CORES: Final = 0.5
"""What the nodes must leave to the generator, and what the generator may use."""

SETTINGS: Final = "[cluster]\nstep_aside = false\n"
"""A busy node with a fifth of a core counts as sick, and would hand its leadership over."""

USED_MIN: Final = 0.9
"""A node that uses this much of its share is the limit."""

Run = dict[str, float]


class Row(NamedTuple):
    """A kind of read."""

    level: str
    work: str
    asked: str


ROWS: Final = (
    Row("read_index", "get", "the leader"),
    Row("read_index", "get", "all nodes"),
    Row("leader", "get-leader", "the leader"),
    Row("leader", "get-leader", "all nodes"),
    Row("local", "get-local", "all nodes"),
)


def _name(row: Row, nodes: int) -> str:
    """Rows of one level share their runs on one node."""
    return f"{row.level}, 1 node" if nodes == 1 else f"{row.level}, {row.asked} of {nodes}"


def _generator_cpu_s() -> float:
    """Of the children that have ended; the nodes have not."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def start(harness: Harness, parent: Path, nodes: int) -> Kvorum:
    """A cluster with its keys. It starts and is filled at full speed, and is limited afterwards."""
    options = harness.options
    groups = [
        harness.enter(limited_group(parent, f"{nodes}-{number}", options.share, options.period_us))
        for number in range(nodes)
    ]
    cluster = harness.enter(Kvorum(harness.folder / str(nodes), SETTINGS, nodes=nodes))
    cluster.wait(lambda: all(map(cluster.serves, cluster.endpoints)), "readiness of all nodes")
    fill = ("--work", "put", "--preload", "--connections", "64", *DATA)
    harness.generator.run(cluster, [cluster.leader], *fill, seconds=1)
    for group, node in zip(groups, cluster.nodes, strict=True):
        group.write_text(str(node.pid))
    return cluster


def read(harness: Harness, cluster: Kvorum, row: Row) -> Run:
    """One run: the rate, and the CPU time of the nodes and of the generator."""
    options, leader = harness.options, cluster.leader
    asked = cluster.endpoints if row.asked == "all nodes" else [leader]
    load = ("--work", row.work, "--connections", str(options.connections * len(asked)), "--warmup", str(WARM_UP_S))
    before, generator_s, began = cluster.cpu_seconds(), _generator_cpu_s(), time.monotonic()
    figures = harness.generator.run(cluster, asked, *load, *DATA, seconds=options.seconds)
    seconds = time.monotonic() - began
    used = [(now - then) / seconds / options.share for then, now in zip(before, cluster.cpu_seconds(), strict=True)]
    if cluster.leader != leader:
        raise BenchError(f"{_name(row, len(used))}: the leader changed during the run")
    generator = (_generator_cpu_s() - generator_s) / seconds
    return figures | {"busiest": max(used), "idlest": min(used), "generator": generator}


def _median(runs: list[Run], figure: str) -> float:
    return statistics.median(each[figure] for each in runs)


def judge(runs: dict[str, list[Run]]) -> list[Verdict]:
    """Whether the nodes' shares were the limit in every cell of the table."""
    busiest = {name: _median(each, "busiest") for name, each in runs.items()}
    least = min(busiest, key=busiest.__getitem__)
    return [
        at_least(f"used part of the busiest node's share, where it is lowest ({least}),", busiest[least], USED_MIN),
        at_most("used part of any node's share", max(busiest.values()), 1.05),
        at_most("cores of the generator", max(_median(each, "generator") for each in runs.values()), GENERATOR_CORES),
    ]


def _rate(runs: list[Run]) -> str:
    rates = [each["rate_per_s"] for each in runs]
    return "{:,.0f} ({:,.0f} to {:,.0f})".format(*(round(pick(rates), -1) for pick in (statistics.median, min, max)))


def _used(runs: list[Run]) -> str:
    return f"{_median(runs, 'busiest') * 100:.0f} % / {_median(runs, 'idlest') * 100:.0f} %"


def _line(*cells: str) -> str:
    return f"| {' | '.join(cells)} |"


def show(result: Result) -> None:
    """Two tables in Markdown: the rates, and the used shares."""
    sizes, runs = result["options"]["nodes"], result["figures"]
    head = ["level", "sent to", *(f"{nodes} node{'s' * (nodes > 1)}" for nodes in sizes)]
    rates = [_line(*head, f"{sizes[-1]} / {sizes[0]}"), "|---" * (len(head) + 1) + "|"]
    shares = [_line(*head), "|---" * len(head) + "|"]
    for row in ROWS:
        cells = [runs[_name(row, nodes)] for nodes in sizes]
        gain = Ratio.of(*([each["rate_per_s"] for each in cell] for cell in (cells[-1], cells[0])))
        rates.append(_line(f"`{row.level}`", row.asked, *map(_rate, cells), str(gain)))
        shares.append(_line(f"`{row.level}`", row.asked, *map(_used, cells)))
    print("\nReads a second, as the median and the range of the rounds:\n", *rates, sep="\n")
    print("\nThe part of its share that the busiest node used, and that the idlest node used:\n", *shares, sep="\n")


def add_options(parser: Parser) -> None:
    """The sizes, the share and the time."""
    parser.numbers("--nodes", [1, 3, 5], "sizes of the clusters")
    parser.number("--share", 0.2, "of one core, for each node")
    parser.number("--period-us", 5000, "a node gets its share of each such period")
    parser.number("--connections", 64, "to each node that is asked")
    parser.number("--seconds", 2.5, "of each run")
    parser.number("--rounds", 5)
    parser.add_argument("--cgroup", type=Path, metavar="DIR", help="parent of the nodes' cgroups (default: the root)")


def run(harness: Harness) -> None:
    """Start all clusters, and let them take turns."""
    options, cores = harness.options, len(os.sched_getaffinity(0))
    if (needed := max(options.nodes) * options.share + GENERATOR_CORES) > cores:
        raise BenchError(f"the nodes and the generator need {needed:g} cores, and there are {cores}; lower --share")
    parent = find_parent(options.cgroup)
    clusters = {nodes: start(harness, parent, nodes) for nodes in dict.fromkeys(options.nodes)}
    sides = {_name(row, nodes): partial(read, harness, clusters[nodes], row) for row in ROWS for nodes in clusters}
    print(f"{len(sides) * options.rounds} runs of {options.seconds + WARM_UP_S:g} s", flush=True)
    harness.figures = alternate(sides, options.rounds)
    harness.verdicts += judge(harness.figures)
