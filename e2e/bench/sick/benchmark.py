"""
What ordinary programs feel while one node is slow, full or cut off, beside etcd.

    make sick OPTIONS="--only 'leader:sync-*' '*:deaf:one'"

A row is ROLE:FAULT:SIDE, and gets a new cluster. On the side `all`, kvorum's programs have the addresses of all nodes.
On the side `one`, they have the address of a balancer. The third side is `etcd`, whose rows don't count for the exit
status. A cell is the median of the sickness's second half and the longest wait, in ms. e2e/bench/README.md describes
the programs, the faults and the limits.
"""

import contextlib
import itertools
import os
import shutil
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from fnmatch import fnmatch
from pathlib import Path
from typing import Any, Final

from bench.clusters import NODES, BenchError
from bench.network import RELAY_HOST, Network
from bench.runner import Harness, Parser
from bench.sick.clusters import SickCluster, SickEtcd, SickKvorum, disk_library
from bench.sick.programs import KINDS, EtcdPrograms, KvorumPrograms, Programs, running
from bench.sick.rows import FAULTS, ROLES, Row, complaints, verdicts_of, waits_of

CALM_S: Final = 1.0
"""Before a sickness, and after it."""
SMALL_STORE: Final = "[rocksdb]\nwrite_buffer_size_mb = 1\nblock_cache_size_mb = 1\n"
"""With it, a few megabytes are enough to reach the store's files."""
NO_VERDICT: Final = "NO VERDICT"


def add_options(parser: Parser) -> None:
    """Which rows, and on which cluster."""
    parser.etcd()
    parser.report_times()
    parser.add_argument("--only", nargs="+", default=["*"], metavar="PATTERN", help="rows; the side may be left out")
    parser.add_argument("--addresses", default="both", choices=("all", "one", "both"), help="default: both")
    parser.add_argument("--algorithm", default="raft", choices=("raft", "paxos"), help="default: raft")
    parser.add_argument("--nodes", default=NODES, type=int, choices=(3, 5), help="default: 3")
    parser.number("--seconds", 8.0, "of each sickness")
    parser.number("--parallel", 2, "rows at a time")
    parser.epilog = f"roles: {' '.join(ROLES)}\nfaults:\n  " + "\n  ".join(FAULTS)


def chosen_rows(patterns: list[str], addresses: str, *, with_etcd: bool) -> list[Row]:
    """The rows that match any pattern. Those of etcd come last, so that they don't run beside kvorum's."""
    sides = ("all", "one") if addresses == "both" else (addresses,)
    rows = [*itertools.starmap(Row, itertools.product(ROLES, FAULTS, sides))]
    if with_etcd:
        rows += [Row(role, name, "etcd") for role in ROLES for name in FAULTS if FAULTS[name].fits_etcd]
    return [row for row in rows if any(_matches(row, pattern) for pattern in patterns)]


def _matches(row: Row, pattern: str) -> bool:
    return fnmatch(str(row), pattern) or fnmatch(str(row), f"{pattern}:*")


class Trial(contextlib.ExitStack):
    """The cluster and the programs of one row. A step that fails leaves the row without a verdict."""

    def __init__(self, row: Row, harness: Harness, library: Path) -> None:
        super().__init__()
        self.row, self._options, self._library = row, harness.options, library
        self._folder = harness.folder / "-".join(row)
        self._doubts: list[str] = []
        """Why the row proves nothing."""
        self.result: dict[str, Any] = {"verdict": NO_VERDICT, "waits": {}, "leader_changes": "", "notes": []}
        self.result["faults"] = []  # what a slow machine does not explain

    def prepare(self) -> None:
        """Start everything. Programs with one address begin at the node that will be sick."""
        with self._noting_failure():
            network = self.enter_context(Network())
            self._cluster = self.enter_context(self._new_cluster(network))
            self._leader = self._cluster.leader_number
            nodes = [(self._leader + step) % self._options.nodes for step in range(self._options.nodes)]
            self._sick = network.favourite = nodes.pop(ROLES.index(self.row.role))
            self._peers = nodes
            self._fetch = self.enter_context(running(self._new_programs(network)))
            network.favourite = None

    def measure(self) -> None:
        """Make the node sick, heal it, and judge the row."""
        if self.result["notes"]:
            return
        with self._noting_failure():
            cluster, witness = self._cluster, self._peers[-1]
            changes = cluster.leader_changes(witness)
            time.sleep(CALM_S)
            if cluster.leader_number != self._leader:
                self._doubts.append("the leader changed before the fault")
            begin = time.monotonic()
            FAULTS[self.row.fault].begin(cluster, self._sick, self._peers)
            time.sleep(self._options.seconds)
            end = time.monotonic()
            cluster.heal()
            time.sleep(CALM_S)
            self.result["leader_changes"] = cluster.leader_changes(witness) - changes
            self._judge(begin, end)

    def _judge(self, begin: float, end: float) -> None:
        record = self._fetch()
        waits = waits_of(record, begin, end)
        notes = complaints(self.row, waits, record.problems)
        self.result["faults"] += record.problems[:1]
        if not (met := self.row.fault == "healthy" or self._cluster.has_met_fault()):
            self._doubts.append("the fault was never met")
        if not record.watch_was_placed:
            self._doubts.append("the watch did not begin at the sick node")
        verdict = NO_VERDICT if self._doubts else "BAD" if notes else "ok"
        if not self._cluster.nodes[self._sick].running:
            notes.append("the sick node has exited")
        self.result |= {"verdict": verdict, "met": met, "waits": waits, "notes": self._doubts + notes}

    @contextlib.contextmanager
    def _noting_failure(self) -> Iterator[None]:
        try:
            yield
        except (BenchError, OSError) as error:
            for kind in ("notes", "faults"):
                self.result[kind].append(str(error) or repr(error))

    def _new_cluster(self, network: Network) -> SickCluster:
        options = self._options
        if self.row.side == "etcd":
            return SickEtcd(self._folder, network, options.etcd, nodes=options.nodes)
        settings = f'[consensus]\nalgorithm = "{options.algorithm}"\n'
        settings += SMALL_STORE if self.row.fault.startswith("store") else ""
        return SickKvorum(self._folder, network, self._library, settings, nodes=options.nodes)

    def _new_programs(self, network: Network) -> Programs:
        cluster, (role, fault, side) = self._cluster, self.row
        if side == "etcd":
            return EtcdPrograms(*(f"{RELAY_HOST}:{cluster.ports[node]}" for node in (self._peers[-1], self._sick)))
        url = cluster.url if side == "all" else f"kvorum://{network.balancer(cluster.ports)}/bench"
        load: dict[str, Any] = {}
        if fault.startswith("store-writes"):
            load = {"value_bytes": 20_000}
        elif fault.startswith("store-reads"):
            # By default only the leader reads its store.
            load = {"keys": 4000, "reader_options": "?strategy=round_robin" if role == "follower" else ""}
        return KvorumPrograms(url, cluster.http_endpoints[self._sick], **load)


def _print_line(name: object, cells: list[str], leader_changes: object, verdict: str) -> None:
    print(f"{name!s:<33}", *(f"{cell:>10}" for cell in cells), f"{leader_changes:>11}", verdict, flush=True)


def _print_row(row: Row, result: dict[str, Any]) -> None:
    cells = ["/".join(f"{1000 * wait:.0f}" for wait in result["waits"].get(kind, ())) for kind in KINDS]
    _print_line(row, cells, result["leader_changes"], "; ".join([result["verdict"], *result["notes"]]))


def _run_together(trials: list[Trial]) -> None:
    """The rows keep step, so that the start of one cluster never takes the CPU from the measurement of another."""
    with contextlib.ExitStack() as stack:
        for trial in trials:
            stack.enter_context(trial)
        with ThreadPoolExecutor(len(trials)) as threads:
            list(threads.map(Trial.prepare, trials))
            list(threads.map(Trial.measure, trials))


def _conclude(harness: Harness, results: dict[Row, dict[str, Any]]) -> None:
    for side in dict.fromkeys(row.side for row in results):
        verdicts = [result["verdict"] for row, result in results.items() if row.side == side]
        counts = ", ".join(f"{verdicts.count(each)} {each}" for each in sorted(set(verdicts)))
        print(f"the rows of the side `{side}`: {counts}")
    harness.verdicts += verdicts_of(results)


def run(harness: Harness) -> None:
    """Print each row as soon as it is judged."""
    options = harness.options
    if not (rows := chosen_rows(options.only, options.addresses, with_etcd=bool(options.etcd))):
        raise BenchError("no row matches --only; --help lists the roles and faults")
    if options.etcd and not shutil.which("strace"):
        raise BenchError("etcd's disk faults need strace: install it, or give --no-etcd")
    library = disk_library(harness.folder)
    results: dict[Row, dict[str, Any]] = {}
    cpu_before_s = sum(os.times()[:4])
    _print_line("row", [*KINDS], "new leaders", "verdict")
    for first in range(0, len(rows), options.parallel):
        trials = [Trial(row, harness, library) for row in rows[first : first + options.parallel]]
        _run_together(trials)
        for trial in trials:
            results[trial.row] = harness.figures[str(trial.row)] = trial.result
            _print_row(trial.row, trial.result)
    print(f"a row took {(sum(os.times()[:4]) - cpu_before_s) / len(rows):.1f} s of CPU time")
    _conclude(harness, results)
