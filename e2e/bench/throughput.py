"""
Drive three nodes of kvorum and three of etcd with the same closed-loop load, in alternation, and print the ratios.

Both clusters are started fresh on loopback and stay up together; each cell of the table is measured in turn on one and
on the other, `--rounds` times, and the medians are shown. The generator (`closedloop.c`, compiled on the spot) keeps
one request in flight per connection, checks every reply, and ends the run at the first bad one. Keys are written once
on both sides before anything is measured. etcd takes part if a binary is found: `--etcd`, `KVORUM_BENCH_ETCD`, `PATH`.
"""

import argparse
import itertools
import statistics
import time
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from bench.clusters import BenchError, Certificates, Cluster, Etcd, Kvorum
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
    """What the generator does: put, put-once (etcd: put), get (linearizable) or get-local (etcd: serializable)."""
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
SINGLE_CONNECTION_ONLY = {"put-follower"}
"""Measured for its latency: what forwarding costs one client."""


class Comparison:
    """Clusters under the same load in alternation. Ratios are those of the first over the second."""

    def __init__(self, harness: Harness, *clusters: Cluster) -> None:
        """Write each key once on every side."""
        self._harness, self._options, self._clusters = harness, harness.options, clusters
        for cluster in clusters:
            began = time.monotonic()
            self._drive(cluster, WORKS["put"], 64, "--preload")
            print(
                f"{cluster.name}: {self._options.space:,} keys written in {time.monotonic() - began:.1f} s", flush=True
            )

    def cell(self, work: str, connections: int) -> dict[str, float]:
        """Measure one kind of work on all clusters; returns the ratios."""
        load = (WORKS | RENEWALS)[work]
        sides = {cluster.name: (cluster, load) for cluster in self._clusters}
        return self._compare(f"{load.title}, {connections} connections", sides, connections)

    def versus(self, works: Sequence[str], connections: int) -> None:
        """Measure two kinds of work on the first cluster."""
        sides = {work: (self._clusters[0], (WORKS | RENEWALS)[work]) for work in works}
        self._compare(f"{self._clusters[0].name}, {connections} connections", sides, connections)

    def watch(self, watchers: int, *, paced: bool) -> None:
        """Measure how soon, and how many, events reach so many watchers of all keys, spread over the nodes."""
        rate = min(WATCHED_PUTS_PER_S, max(1, WATCHED_EVENTS_PER_S // watchers)) if paced else 0
        title = f"{watchers} watchers, " + (f"{rate} puts/s" if paced else f"{WATCHED_CONNECTIONS} writers")
        sides = {cluster.name: (cluster, WORKS["put"]) for cluster in self._clusters}
        self._compare(title, sides, WATCHED_CONNECTIONS, "--watchers", str(watchers), "--rate", str(rate))

    def _compare(
        self, title: str, sides: dict[str, tuple[Cluster, Work]], connections: int, *more: str
    ) -> dict[str, float]:
        seeds = {name: itertools.count(1, 1000) for name in sides}

        def once(name: str) -> dict[str, float]:
            return self._measured(*sides[name], connections, "--seed", str(next(seeds[name])), *more)

        runs = alternate({name: partial(once, name) for name in sides}, self._options.rounds)
        title += f", {' / '.join(sides)}"
        self._harness.figures[title] = runs
        shown = (*FIGURES, "cpu_us_per_request", *(WATCH_FIGURES if more else ()))
        print(f"\n{title}\n{'':20}" + "".join(f"{figure:>20}" for figure in shown))
        for name, rounds in runs.items():
            for number, each in enumerate(rounds if self._options.pairs else (), 1):
                print(_line(f"  round {number}", [f"{each[figure]:,.2f}" for figure in shown]))
            print(_line(name, [f"{statistics.median(_column(rounds, figure)):,.2f}" for figure in shown]), flush=True)
        if len(runs) == 1:
            return {}
        columns = {figure: [_column(rounds, figure) for rounds in runs.values()] for figure in shown}
        print(_line("ratio", [Ratio.of(*pair) for pair in columns.values()]), flush=True)
        main = "events_per_s" if more else "rate_per_s"
        self._harness.ratio(f"{title}, {main}", *columns[main])
        return {figure: Ratio.of(*pair).median for figure, pair in columns.items()}

    def _measured(self, cluster: Cluster, work: Work, connections: int, *more: str) -> dict[str, float]:
        """One run, and the CPU time of all nodes per request in it."""
        seconds, warmup = self._options.seconds, self._options.warmup
        before = sum(cluster.cpu_seconds())
        figures = self._drive(cluster, work, connections, "--warmup", str(warmup), *more)
        # The warm-up costs CPU too but its requests are not counted: scale by the time that is.
        spent = (sum(cluster.cpu_seconds()) - before) * seconds / (seconds + warmup)
        return figures | {"cpu_us_per_request": spent / figures["requests"] * 1e6}

    def _drive(self, cluster: Cluster, work: Work, connections: int, *more: str) -> dict[str, float]:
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
    """The options of a `Comparison`; `--quick` only changes defaults."""
    quick = "--quick" in parser.arguments
    parser.flag("--quick", "one short round at 64 connections: is it in order?")
    parser.numbers("--connections", [64] if quick else [1, 64, 256])
    parser.number("--connections-per-id", 1, "put-once: how many share a client id, at most 16")
    parser.number("--rounds", 1 if quick else 3)
    parser.number("--seconds", 2.0 if quick else 6.0, "measured time of one run")
    parser.number("--warmup", 0.5 if quick else 1.0, "unmeasured time before it", zero=True)
    parser.number("--space", 10_000 if quick else 100_000, "number of keys")
    parser.number("--value-bytes", 256)
    parser.flag("--pairs", "also print each round, not only the medians")
    parser.add_argument("--only", type=_works, metavar="A,B", help=f"kinds of work, of {', '.join(WORKS | RENEWALS)}")


def add_options(parser: Parser) -> None:
    """Without `--only`, `--versus` and `--watchers`, all kinds of work but renewals are measured."""
    add_load_options(parser)
    parser.etcd()
    parser.add_argument("--versus", type=_works, metavar="A,B", help="two kinds of work on kvorum: put-once,put")
    parser.numbers("--watchers", [], "measure watches, with so many of them: 1,100,1000")
    parser.flag("--tls", "encrypt all connections, also between the nodes")


def run(harness: Harness) -> None:
    """Measure every cell."""
    options = harness.options
    if options.versus and len(set(options.versus)) != 2:
        raise BenchError("--versus takes two different kinds of work, such as put-once,put")
    certificates = Certificates(harness.folder) if options.tls else None
    clusters: list[Cluster] = [harness.enter(Kvorum(harness.folder, certificates=certificates))]
    if options.etcd:
        clusters.append(etcd := harness.enter(Etcd(harness.folder, options.etcd, certificates)))
        harness.figures["etcd"] = etcd.version()
    print(harness.figures.get("etcd", "no etcd here (PATH, --etcd, KVORUM_BENCH_ETCD): kvorum alone"))
    comparison = Comparison(harness, *clusters)
    for work in options.only or (() if options.versus or options.watchers else WORKS):
        for connections in [1] if work in SINGLE_CONNECTION_ONLY else options.connections:
            comparison.cell(work, connections)
    for paced, watchers in itertools.product((True, False), options.watchers):
        comparison.watch(watchers, paced=paced)
    for connections in options.connections if options.versus else ():
        comparison.versus(options.versus, connections)
    show_memory(harness, clusters)


def show_memory(harness: Harness, clusters: Sequence[Cluster]) -> None:
    """Print and keep the resident memory of each node."""
    memory = harness.figures["resident_mib"] = {cluster.name: cluster.resident_mib() for cluster in clusters}
    for name, nodes in memory.items():
        print(f"resident MiB per node, {name}: {'  '.join(f'{mib:.0f}' for mib in nodes)}")
