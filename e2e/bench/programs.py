"""
What Python programs get: eight calls through each store's blocking client, in alternating runs.

Three nodes of kvorum run beside three of etcd and a Redis with two replicas, and `file:` beside diskcache. Each store
is filled and restarted first. With `--dir` the data stays there, and is used again without filling; a million keys
take 5 GB. `--publish` writes docs/performance.md, its picture and the README's headline.
"""

import argparse
import importlib.metadata
import multiprocessing
import platform
import re
import secrets
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final

import kvorum
from bench import programs_page
from bench.clusters import BenchError, Cluster, Etcd, Kvorum, Redis, settle
from bench.machine import ROOT
from bench.programs_load import CALLS, LEADER_READ, Run, connect, do, random_text
from bench.programs_stores import FILL_BATCH, PAGE
from bench.runner import Harness, Parser, Result, alternate

RIVALS: Final = {"kvorum": ("etcd", "redis"), "file": ("diskcache",)}
PACKAGES: Final = {"etcd": "etcd3", "redis": "redis", "diskcache": "diskcache"}
SERVERS: Final = {
    "etcd": ("etcd", (3, 4), "github.com/etcd-io/etcd/releases"),
    "redis": ("redis-server", (7, 2), "conda-forge has it"),
}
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
        package = PACKAGES[rival]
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
            versions[programs_page.NAMES[rival]] = server_version(SERVERS[rival][0])
        versions["redis-py" if rival == "redis" else PACKAGES[rival]] = importlib.metadata.version(PACKAGES[rival])
    return {"versions": versions} | {name: getattr(options, name) for name in ("keys", "rounds", "seconds")}


class Store:
    """One of the stores, with its servers if it has any. It is filled unless an earlier run left it so."""

    def __init__(self, name: str, folder: Path, keys: int) -> None:
        self.name, self.folder, self.keys = name, folder, keys
        self.cluster: Cluster | None = None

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


def compare(stores: list[Store], count: int, calls: list[str], options: argparse.Namespace) -> Iterator[dict[str, Any]]:
    """A row of the report for each call."""
    with ExitStack() as stack:
        sides = [(store, stack.enter_context(store.programs(count))) for store in stores]
        for call in calls:
            for store, programs in sides:
                store.run(programs, call, WARM_UP_S)
            once = {store.name: partial(store.run, programs, call, options.seconds) for store, programs in sides}
            runs = alternate(once, options.rounds)
            row = {"call": call, "programs": count, "runs": runs}
            print(programs_page.line(row), flush=True)
            yield row


def add_options(parser: Parser) -> None:
    """The rows, the size and the runs."""
    add = parser.add_argument
    add("--only", nargs="+", choices=CALLS, default=list(CALLS), metavar="CALL", help=f"of {', '.join(CALLS)}")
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
    report |= circumstances(options) | {"rows": [], "leader_reads": [], "memory_mib": {}}
    groups = [
        [Store(name, folder, options.keys) for name in (ours, *chosen)]
        for ours, rivals in RIVALS.items()
        if (chosen := [rival for rival in rivals if rival in options.against])
    ]
    with ThreadPoolExecutor(5) as threads:
        list(threads.map(Store.fill, [store for stores in groups for store in stores]))
    for stores in groups:
        with ExitStack() as stack:
            for store in stores:
                stack.enter_context(store.started())
            settle([store.cluster for store in stores if store.cluster])
            for count in options.programs if stores[0].cluster else [1]:
                report["rows"] += compare(stores, count, options.only, options)
                if "get" in options.only and stores[-1].name == "redis":
                    report["leader_reads"] += compare([stores[0], stores[-1]], count, [LEADER_READ], options)
            report["memory_mib"] |= {each.name: max(each.cluster.resident_mib()) for each in stores if each.cluster}


def _report(result: Result) -> programs_page.Report:
    return result["figures"] | result["machine"] | {"load": result["load"], "commit": result["commit"]}


def show(result: Result) -> None:
    """Print the section of the docs."""
    print(f"\n{programs_page.section(_report(result))}")


def publish(result: Result) -> None:
    """Write the docs."""
    programs_page.publish(_report(result), ROOT)
