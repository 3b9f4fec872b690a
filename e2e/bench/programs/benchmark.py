"""
What Python programs get: eight calls through each store's blocking client, in alternating runs.

Three nodes of kvorum run beside three of etcd and a Redis with two replicas, and `file:` beside diskcache. Each store
is filled and restarted first. With `--dir` the data stays there, and is used again without filling; a million keys
take 5 GB. `--publish` writes docs/performance.md and its picture.

Further tables show scans just after overwrites, four programs on `file:`, and syncs that take a millisecond longer.
They leave out etcd. A preloaded library delays the syncs, so the benchmark needs a C compiler.
"""

import argparse
import importlib.metadata
import multiprocessing
import os
import platform
import re
import secrets
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final
from unittest.mock import patch

import kvorum
from bench.clusters import BenchError, Cluster, Etcd, Kvorum, Redis, settle
from bench.machine import ROOT
from bench.programs import page
from bench.programs.load import CALLS, LEADER_READ, OVERWRITTEN_SCAN, READS, Run, connect, do, random_text
from bench.programs.stores import FILL_BATCH, PAGE
from bench.runner import Harness, Parser, Result, alternate
from bench.sick.clusters import disk_library, disk_switches

RIVALS: Final = {"kvorum": ("etcd", "redis"), "file": ("diskcache",)}
PACKAGES: Final = {"etcd": ("etcd3",), "redis": ("redis", "hiredis"), "diskcache": ("diskcache",)}
SERVERS: Final = {
    "etcd": ("etcd", (3, 4), "github.com/etcd-io/etcd/releases"),
    "redis": ("redis-server", (7, 2), "conda-forge has it"),
}
FILE_PROGRAMS: Final = 4
WARM_UP_S: Final = 0.1
PUBLISHED_S_MIN: Final = 2.0
"""A shorter run misses the stores' background work, such as flushes and sweeps."""


def server_version(program: str) -> str:
    """Empty if it is not on PATH."""
    if shutil.which(program) is None:
        return ""
    said = subprocess.run([program, "--version"], capture_output=True, text=True, check=False).stdout
    return found[0] if (found := re.search(r"\d+\.\d+\.\d+", said)) else ""


def missing(rivals: list[str]) -> Iterator[str]:
    """What must be installed first."""
    for rival in rivals:
        for package in PACKAGES[rival]:
            if subprocess.run([sys.executable, "-c", f"import {package}"], capture_output=True, check=False).returncode:
                also = " 'protobuf<3.21'" if rival == "etcd" else ""
                yield f"the package {package}: {sys.executable} -m pip install {package}{also}"
        if rival in SERVERS:
            program, oldest, source = SERVERS[rival]
            if tuple(map(int, re.findall(r"\d+", server_version(program)))) < oldest:
                yield f"{program} {oldest[0]}.{oldest[1]} or newer on PATH ({source})"


def circumstances(options: argparse.Namespace) -> dict[str, Any]:
    """Versions and sizes."""
    versions = {"kvorum": kvorum.__version__, "Python": platform.python_version()}
    for rival in options.against:
        if rival in SERVERS:
            versions[page.NAMES[rival]] = server_version(SERVERS[rival][0])
        for package in PACKAGES[rival]:
            versions["redis-py" if package == "redis" else package] = importlib.metadata.version(package)
    return {"versions": versions} | {name: getattr(options, name) for name in ("keys", "rounds", "seconds")}


class Store:
    """One of the stores, with its servers if it has any. It is filled unless an earlier run left it so."""

    def __init__(self, name: str, folder: Path, keys: int, library: Path) -> None:
        self.name, self.folder, self.keys = name, folder, keys
        self.cluster: Cluster | None = None
        self.disk, self._preload = disk_switches(library, library.with_name(f"{name}.switches"), folder)

    def fill(self) -> None:
        """Write the records, and stop."""
        filled = self.folder / f"{self.name}.filled"
        if not filled.exists():
            began = time.monotonic()
            with self.started(), self.programs(1) as (program,):
                program.submit(do, "fill").result()
            filled.touch()
            print(f"{self.name}: {self.keys:,} keys written in {time.monotonic() - began:.0f} s", flush=True)

    @contextmanager
    def started(self) -> Iterator[None]:
        """Let its servers run."""
        if self.name == "etcd":
            self.cluster = Etcd(self.folder, "etcd", flags=[f"--max-txn-ops={FILL_BATCH}"])
        elif self.name in ("kvorum", "redis"):
            self.cluster = (Kvorum if self.name == "kvorum" else Redis)(self.folder)
        with self.cluster or ExitStack():
            yield

    def preloading(self) -> AbstractContextManager[object]:
        """The processes that start meanwhile obey `disk`. It changes the environment, so it is for one thread."""
        return patch.dict(os.environ, self._preload)

    def _address(self) -> str:
        if self.cluster is None:
            return f"{'file:' if self.name == 'file' else ''}{self.folder / self.name}"
        return self.cluster.url if self.name == "kvorum" else self.cluster.leader

    @contextmanager
    def programs(self, count: int) -> Iterator[list[ProcessPoolExecutor]]:
        """Processes with a connection each."""
        with ExitStack() as stack:
            spawn = multiprocessing.get_context("spawn")
            programs = [stack.enter_context(ProcessPoolExecutor(1, spawn)) for _ in range(count)]
            address = self._address()
            for connected in [program.submit(connect, self.name, address, self.keys) for program in programs]:
                connected.result()
            yield programs
            for program in programs:
                program.submit(do, "close").result()

    def cpu_seconds(self) -> float:
        """Of all its servers."""
        return sum(self.cluster.cpu_seconds()) if self.cluster else 0.0

    def run(self, programs: list[ProcessPoolExecutor], call: str, seconds: float) -> dict[str, float]:
        """Calls per second, and CPU time for one call."""
        begin = time.monotonic() + 0.02
        run = Run(call, secrets.token_hex(4), random_text(), begin, begin + seconds)
        cpu = self.cpu_seconds()
        outcomes = [each.result() for each in [program.submit(do, "repeat", run) for program in programs]]
        cpu = self.cpu_seconds() - cpu
        numbers = [number for outcome in outcomes for number in outcome.numbers]
        programs[0].submit(do, "read_back", run, numbers).result()
        return {
            "rate": len(numbers) / max(outcome.seconds for outcome in outcomes),
            "client_us": sum(outcome.cpu_seconds for outcome in outcomes) / len(numbers) * 1e6,
            "nodes_us": cpu / len(numbers) * 1e6,
        }


Sides = list[tuple[Store, list[ProcessPoolExecutor]]]


@contextmanager
def connected(stores: list[Store], count: int) -> Iterator[Sides]:
    """Each store with so many programs."""
    with ExitStack() as stack:
        sides = []
        for store in stores:
            with store.preloading():
                sides.append((store, stack.enter_context(store.programs(count))))
        yield sides


def compare(sides: Sides, count: int, calls: list[str], options: argparse.Namespace) -> Iterator[page.Row]:
    """A row of the report for each call, which so many of each side's programs make."""
    for call in calls:
        for store, programs in sides:
            store.run(programs[:count], call, WARM_UP_S)
        once = {store.name: partial(store.run, programs[:count], call, options.seconds) for store, programs in sides}
        row = {"call": call, "programs": count, "runs": alternate(once, options.rounds)}
        print(page.line(row), flush=True)
        yield row


def after_overwrites(sides: Sides, counts: list[int], options: argparse.Namespace) -> Iterator[page.Row]:
    """The rows of scans just after overwrites."""
    if "scan-100" in options.further:
        for written in [programs[0].submit(do, "overwrite") for _, programs in sides]:
            written.result()
        for count in counts:
            yield from compare(sides, count, [OVERWRITTEN_SCAN], options)


def with_slow_syncs(sides: Sides, count: int, options: argparse.Namespace) -> list[page.Row]:
    """The rows of the writes, while each sync takes a millisecond longer."""
    if not (writes := [call for call in options.further if call not in READS]):
        return []
    print("with slow syncs:", flush=True)
    for store, _ in sides:
        store.disk.sync_ms, store.disk.met = 1, False
    rows = list(compare(sides, count, writes, options))
    for store, _ in sides:
        store.disk.sync_ms = 0
        if not store.disk.met:
            raise BenchError(f"no sync of {store.name} was delayed: is it linked statically?")
    print("with usual syncs:", flush=True)
    return rows


def measure_clusters(stores: list[Store], report: page.Report, options: argparse.Namespace) -> None:
    """Add the rows of kvorum and its rivals, whose servers run."""
    settle([store.cluster for store in stores])
    for count in sorted(options.programs):
        with connected(stores, count) as sides:
            report["rows"] += compare(sides, count, options.only, options)
            report["memory_mib"] = {store.name: max(store.cluster.resident_mib()) for store in stores}
            if stores[-1].name != "redis":
                continue
            pair = [sides[0], sides[-1]]
            if "get" in options.only:
                report["leader_reads"] += compare(pair, count, [LEADER_READ], options)
            if count == max(options.programs):  # last, so that these writes change no row above
                report["overwritten"] += after_overwrites(pair, options.programs, options)
                for writers in options.programs:
                    report["slow_syncs"] += with_slow_syncs(pair, writers, options)


def measure_files(stores: list[Store], report: page.Report, options: argparse.Namespace) -> None:
    """Add the rows of `file:` and diskcache."""
    with connected(stores, 1) as sides:
        report["rows"] += compare(sides, 1, options.only, options)
        report["overwritten"] += after_overwrites(sides, [1], options)
        report["slow_syncs"] += with_slow_syncs(sides, 1, options)
    if options.further:
        with connected(stores, FILE_PROGRAMS) as sides:
            report["shared_file"] += compare(sides, FILE_PROGRAMS, options.further, options)
            report["slow_syncs"] += with_slow_syncs(sides, FILE_PROGRAMS, options)


def add_options(parser: Parser) -> None:
    """The rows, the size and the runs."""
    add = parser.add_argument
    add("--only", nargs="+", choices=CALLS, default=list(CALLS), metavar="CALL", help=f"of {', '.join(CALLS)}")
    add("--further", nargs="*", choices=CALLS, metavar="CALL", help="in the further tables (those of --only)")
    add("--against", nargs="+", choices=list(PACKAGES), default=list(PACKAGES))
    add("--programs", nargs="+", type=int, default=[1, 8], metavar="N", help="that use a cluster at once (1 8)")
    parser.number("--keys", 1_000_000, "in each store")
    parser.number("--rounds", 3)
    parser.number("--seconds", PUBLISHED_S_MIN, "of one run")


def run(harness: Harness) -> None:
    """Fill all stores, then measure each group."""
    options, report = harness.options, harness.figures
    if min(options.programs) <= 0 or options.keys % PAGE:
        raise BenchError(f"--programs must be positive, and --keys a multiple of {PAGE}")
    if options.publish and (options.only, options.against, options.programs) != ([*CALLS], [*PACKAGES], [1, 8]):
        raise BenchError("--publish needs all rows: leave out --only, --against and --programs")
    if options.publish and options.seconds < PUBLISHED_S_MIN:
        raise BenchError(f"--publish needs runs of at least {PUBLISHED_S_MIN:g} s")
    if lacking := list(missing(options.against)):
        raise BenchError("\n  ".join(["install first, or leave a store out with --against:", *lacking]))
    folder = (options.dir or harness.folder).absolute() / f"{options.keys}-keys"
    folder.mkdir(exist_ok=True)
    report |= circumstances(options) | {name: [] for name in ("rows", *page.FURTHER)} | {"memory_mib": {}}
    options.further = options.only if options.further is None else options.further
    library = disk_library(harness.folder)
    groups = [
        [Store(name, folder, options.keys, library) for name in (ours, *chosen)]
        for ours, rivals in RIVALS.items()
        if (chosen := [rival for rival in rivals if rival in options.against])
    ]
    with ThreadPoolExecutor(5) as threads:
        list(threads.map(Store.fill, [store for stores in groups for store in stores]))
    for stores in groups:
        with ExitStack() as stack:
            for store in stores:
                with store.preloading():
                    stack.enter_context(store.started())
            (measure_clusters if stores[0].cluster else measure_files)(stores, report, options)


def _report(result: Result) -> page.Report:
    return result["figures"] | result["machine"] | {"load": result["load"], "commit": result["commit"]}


def show(result: Result) -> None:
    """Print the section of the docs."""
    print(f"\n{page.section(_report(result))}")


def publish(result: Result) -> None:
    """Write the docs."""
    page.publish(_report(result), ROOT)
