"""
An operator's chores on three nodes with a large store, under a light writer.

    make large-store OPTIONS="--stores 6:10000 --tenth --no-etcd"
    make large-store OPTIONS="--stores 0.2:100 --only verify backup replace --against HEAD~1"

The run fails if a chore or a call fails, a write is lost or waits for a second, a leader is elected, or a node exceeds
the chart's memory request by more than a quarter. It goes on after a failure. One cluster runs at a time.
"""

import argparse
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Final

from bench.clusters import Etcd, Kvorum
from bench.large_store import verdicts
from bench.large_store.chores import CHORES, ETCD_CHORES
from bench.large_store.meter import HEAD, Meter, Row, Timed
from bench.large_store.sites import ETCD_FLAGS, ETCD_VALUE_BYTES_MAX, EtcdSite, KvorumSite, Site, Store, find_etcdctl
from bench.large_store.verdicts import Rows
from bench.load.against import unpack
from bench.runner import Harness, Parser, alternate

STORES: Final = ("0.6:300", "1:4000000")
"""A tenth of each has more than 64 MiB of files. A smaller store sweeps itself, so `reclaim` only compacts."""
OURS, TENTH, EARLIER, ETCD = "kvorum", "a tenth", "earlier", "etcd"


def parse_store(given: str) -> Store:
    """Gigabytes of values, a colon, and the bytes of one value."""
    gigabytes, _, value_bytes = given.partition(":")
    try:
        store = Store(round(float(gigabytes) * 1e9 / int(value_bytes)), int(value_bytes))
    except (ValueError, ArithmeticError) as error:
        raise argparse.ArgumentTypeError(f"{given} is not GB:BYTES, such as 6:10000") from error
    if min(store) < 1:
        raise argparse.ArgumentTypeError(f"{given} holds no value")
    return store


def add_options(parser: Parser) -> None:
    """The stores, the chores, and what to compare with."""
    parser.add_argument(
        "--stores", nargs="+", type=parse_store, default=[*map(parse_store, STORES)], metavar="GB:BYTES",
        help=f"the size of all values, and of one value (default: {' '.join(STORES)})",
    )  # fmt: skip
    parser.add_argument(
        "--only", nargs="+", choices=CHORES, default=[name for name in CHORES if name != "scan"], metavar="CHORE",
        help=f"of {', '.join(CHORES)} (default: all but the scan)",
    )  # fmt: skip
    parser.flag("--scan", "add a whole scan, which is slow by design")
    parser.flag("--tenth", "first a tenth of each store, to report how each chore's time grows")
    parser.add_argument("--against", metavar="COMMIT", help="also measure the nodes and commands of this commit")
    parser.etcd()
    parser.report_times()
    parser.number("--rounds", 1, "each with new clusters")
    parser.number("--retention", 10, "seconds of history that kvorum keeps; reclaim waits until the load is older")
    parser.number("--patience", 1800.0, "seconds after which a chore has failed")
    parser.add_argument("--backup-dir", type=Path, help="for the backup and its restore (default: beside the nodes)")


@contextmanager
def scratch(harness: Harness) -> Iterator[tuple[Path, Path]]:
    """Folders for one cluster and for its backup. They are deleted before the next cluster needs the space."""
    with (
        tempfile.TemporaryDirectory(dir=harness.folder) as data,
        tempfile.TemporaryDirectory(prefix="kvorum-bench-", dir=harness.options.backup_dir or data) as backups,
    ):
        yield Path(data), Path(backups).absolute()


def do_chores[AnySite: Site](
    harness: Harness, site: AnySite, store: Store, chores: Mapping[str, Callable[[AnySite, Timed], None]]
) -> Rows:
    """Start and fill the nodes, and print each row at once. The load is among the results only if it fails."""
    options, meter = harness.options, Meter(site)
    title = f"{site.cluster.name}, {store}"
    chosen = {*options.only, "scan"} if options.scan else options.only

    def noted(name: str, row: Row) -> Row:
        print(row.line(name), flush=True)
        harness.figures.setdefault(title, {}).setdefault(name, []).append(asdict(row))
        return row

    with site.cluster:
        site.make_whole()
        print(f"\n{title}; version {site.version()}\n{HEAD}", flush=True)
        if (load := noted("load", meter.load(store))).error:
            return {"load": load}
        return {name: noted(name, meter.measure(partial(chores[name], site))) for name in chores if name in chosen}


def measure_kvorum(harness: Harness, store: Store, earlier_path: str | None = None) -> Rows:
    """Of this checkout, or of the commit with this PYTHONPATH."""
    settings = f"[scan]\ninterval_seconds = 0\n[mvcc]\nretention_seconds = {harness.options.retention}\n"
    with scratch(harness) as (data, backups):
        cluster = Kvorum(data, settings, name=EARLIER if earlier_path else OURS)
        chores = dict(CHORES)
        if earlier_path:
            del chores["rebuild"]  # that commit may lack the command
            for node in cluster.nodes:
                node.environment["PYTHONPATH"] = earlier_path
        return do_chores(harness, KvorumSite(cluster, backups, harness.options.patience), store, chores)


def measure_etcd(harness: Harness, store: Store) -> Rows:
    """Those of the chosen chores that etcd has."""
    with scratch(harness) as (data, backups):
        cluster = Etcd(data, harness.options.etcd, flags=ETCD_FLAGS)
        return do_chores(harness, EtcdSite(cluster, backups, harness.options.patience), store, ETCD_CHORES)


def choose_sides(harness: Harness, store: Store, earlier_path: str | None) -> dict[str, Callable[[], Rows]]:
    """The clusters to measure for one store."""
    options = harness.options
    sides: dict[str, Callable[[], Rows]] = {}
    if options.tenth:
        sides[TENTH] = partial(measure_kvorum, harness, store.tenth())
    sides[OURS] = partial(measure_kvorum, harness, store)
    if earlier_path:
        sides[EARLIER] = partial(measure_kvorum, harness, store, earlier_path)
    if options.etcd and store.value_bytes <= ETCD_VALUE_BYTES_MAX and ETCD_CHORES.keys() & options.only:
        sides[ETCD] = partial(measure_etcd, harness, store)
    return sides


def compare(harness: Harness, store: Store, side: str, ours: Sequence[Rows], theirs: Sequence[Rows]) -> None:
    """Report the ratio of each chore that has always succeeded on both sides."""
    for chore in CHORES:
        if all(chore in rows and not rows[chore].error for rows in (*ours, *theirs)):
            title = f"{store}: seconds of {chore}, {OURS} / {side}"
            harness.ratio(title, *([rows[chore].seconds for rows in runs] for runs in (ours, theirs)))


def judge(harness: Harness, store: Store, runs: Mapping[str, Sequence[Rows]], limit_mib: float) -> None:
    """Only this checkout must stay calm. The other sides must finish their chores, or a ratio would be missing."""
    for side, rounds in runs.items():
        for rows in rounds:
            harness.verdicts.append(verdicts.completion(f"{store}, {side}", rows))
            if side in {OURS, TENTH}:
                harness.verdicts += verdicts.calm(f"{store}, {side}", rows, limit_mib)
        if side != OURS:
            compare(harness, store, side, runs[OURS], rounds)


def run(harness: Harness) -> None:
    """A wrong commit or a missing tool ends the run before the first load."""
    options, limit_mib = harness.options, verdicts.memory_limit_mib()
    earlier_path = unpack(options.against, harness.folder) if options.against else None
    if options.etcd:
        find_etcdctl(options.etcd)
    for store in options.stores:
        judge(harness, store, alternate(choose_sides(harness, store, earlier_path), options.rounds), limit_mib)
