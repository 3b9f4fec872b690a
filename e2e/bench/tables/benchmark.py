"""
The calls of a table beside SQLAlchemy's ORM: on file: beside SQLite, and on three nodes beside one PostgreSQL.

    make tables OPTIONS="--json build/tables.json"
    make tables OPTIONS="--records 1000000 --runs 1 --smaller build/tables.json"
    make tables OPTIONS="--all --records 10000 --lines 100 --asyncio"
    make tables OPTIONS="--only nodes --rows change_ten --against HEAD~1"

The targets apply to the default records without asyncio. A wrong result ends the run.
"""

import argparse
import contextlib
import multiprocessing
import os
import shutil
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from importlib.metadata import version
from pathlib import Path
from sqlite3 import sqlite_version
from typing import Final

import kvorum
from bench import machine
from bench.clusters import BenchError, Kvorum
from bench.load.against import unpack
from bench.runner import Harness, Parser, Ratio, Result, alternate
from bench.tables import side
from bench.tables.postgres import Postgres, programs
from bench.tables.records import PER_CUSTOMER
from bench.verdicts import at_most

RECORDS: Final = 100_000
PLACES: Final = {"file": "`file:` beside SQLite", "nodes": "three nodes beside one PostgreSQL"}
REPEATED: Final = {
    "get": "`get`",
    "get_many": "`get_many` of 20",
    "unique": "a unique lookup",
    "page": "a page of 20",
    "tenant_page": "a tenant's page of 20, by its key",
    "count": "`count` of 100",
    "prepare": "`prepare`, nothing new",
    "put": "a changed `put`",
    "update": "`update`",
    "change_ten": "ten records changed in one transaction",
    "insert": "`insert`",
    "delete": "`delete`",  # of what was inserted
}
WHOLE: Final = {
    "scan": "reading all, per record",
    "count_all": "counting all, per record",
    "check": "`check`, per record",
    "feed": "a feed's first load, per record",
    "fill": "filling an index, per record",
    "delete_many": "`delete_many`, per record",
    "items": "`items`, per record",
    "delete_range": "`delete_range`, per record",
}
OF_TENANTS: Final = frozenset({"tenant_page", "items", "delete_range"})
"""The calls on the second table, which come last. A table is loaded only if a call needs it."""
TITLES: Final = {"load": "a load, per record"} | REPEATED | WHOLE
TARGETS: Final = {
    "file": {"get": 0.3, "unique": 0.5, "page": 1.3, "put": 1.3, "load": 2.5},
    "nodes": {"get": 0.4, "page": 1.0, "tenant_page": 1.0, "load": 2.0},
}
"""As multiples of the ORM's time."""
USUAL: Final = frozenset({*TARGETS["file"], *TARGETS["nodes"], "change_ten", "scan", "fill", "delete_range"})
"""The calls that are measured by default. The scan checks all writes."""
AGAINST_MAX: Final = 0.7
"""The time for ten changed records, as a multiple of that with the client of 0.14.0."""
GROWTH_MAX: Final = 1.2
QUIET_CORES, QUIET_S, QUIET_S_MAX = 0.2, 0.5, 120

Ask = Callable[..., float]
"""Calls a method of a `Side` in its process."""
Times = dict[str, dict[str, list[float]]]
"""Microseconds of each round, by the kind of call and by "ours", "theirs" and "earlier"."""


def add_options(parser: Parser) -> None:
    """The places, the records and the rounds."""
    parser.add_argument("--only", nargs="+", choices=PLACES, default=[*PLACES])
    parser.add_argument("--rows", nargs="+", choices=TITLES, default=sorted(USUAL), help="only these calls")
    parser.add_argument("--all", action="store_const", const=[*TITLES], dest="rows", help="every call")
    parser.add_argument("--against", metavar="COMMIT", help="on the nodes, its client changes ten records too")
    parser.number("--records", RECORDS, f"a multiple of {PER_CUSTOMER}")
    parser.number("--lines", 1, "of a record: 1 makes it 220 bytes, and 100 make it 8.5 kB")
    parser.flag("--asyncio", "both sides use asyncio")
    parser.number("--runs", 2, "each loads new stores")
    parser.number("--rounds", 4, "of each kind of call in a run")
    parser.number("--calls", 100, "of a round")
    parser.add_argument("--smaller", type=Path, metavar="FILE", help="judge the growth since this run of fewer records")
    parser.report_times()


@contextlib.contextmanager
def _process(url: str, options: argparse.Namespace, packages: Sequence[str] = ()) -> Iterator[Ask]:
    """A side, which imports kvorum from the folders ``packages`` if there are any."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        sys.path[:0] = packages  # the first call starts the process, which takes this path
        try:
            pool.submit(side.begin, url, options, packages).result()
        finally:
            del sys.path[: len(packages)]
        yield lambda *call: pool.submit(side.do, *call).result()
        pool.submit(side.do, "close").result()


@contextlib.contextmanager
def _sides(place: str, folder: Path, options: argparse.Namespace) -> Iterator[dict[str, Ask]]:
    """All, on empty stores. The earlier client has a subspace of its own on the same nodes."""
    with contextlib.ExitStack() as stack:
        folder.mkdir()
        stack.callback(shutil.rmtree, folder)
        if place == "file":
            ours, theirs = f"file:{folder}/kvorum", f"sqlite{'+aiosqlite' if options.asyncio else ''}:///{folder}/sql"
        else:
            for each in (folder, folder.parent):
                each.chmod(0o711)
            ours, server = stack.enter_context(Kvorum(folder)).url, stack.enter_context(Postgres(folder)).leader
            theirs = f"postgresql+{'asyncpg' if options.asyncio else 'psycopg'}://bench@{server}/postgres"
        urls = {"ours": f"{ours}?timeout=120", "theirs": theirs}
        sides = {name: stack.enter_context(_process(url, options)) for name, url in urls.items()}
        if options.against and place == "nodes":
            packages = unpack(options.against, folder).split(":")
            sides["earlier"] = stack.enter_context(_process(f"{ours}/earlier?timeout=120", options, packages))
        yield sides


def _cpu_seconds() -> float:
    seconds = 0.0
    for pid in machine.descendants(os.getpid()):
        with contextlib.suppress(OSError):
            seconds += machine.cpu_seconds(pid)
    return seconds


def _await_quiet() -> None:
    """What a store still does after its turn must not take CPU time from the other side."""
    deadline = time.monotonic() + QUIET_S_MAX
    while time.monotonic() < deadline:
        before = _cpu_seconds()
        time.sleep(QUIET_S)
        if _cpu_seconds() - before < QUIET_CORES * QUIET_S:
            return


def _one_run(everyone: dict[str, Ask], rounds: int, times: Times) -> dict[str, float]:
    """Add to the times, and return the peak memory of our client during each kind of call."""
    both, peaks = {who: ask for who, ask in everyone.items() if who != "earlier"}, {}
    for name in sorted(times, key=OF_TENANTS.__contains__):
        if name in OF_TENANTS and OF_TENANTS.isdisjoint(peaks):
            for ask in both.values():
                ask("load_tenants")
        sides = everyone if name in {"load", "change_ten"} else both
        sides["ours"]("peak_mib")
        if name in REPEATED:
            _await_quiet()
            found = alternate({who: partial(ask, "repeat", name) for who, ask in sides.items()}, rounds)
        else:
            found = alternate({who: partial(_when_quiet, ask, name) for who, ask in sides.items()}, 1)
        peaks[name] = sides["ours"]("peak_mib")
        for who, taken in found.items():
            times[name][who] += taken
    return peaks


def _when_quiet(ask: Ask, name: str) -> float:
    _await_quiet()
    return ask(name)


def _measure(harness: Harness, place: str) -> Times:
    options = harness.options
    rows = {*options.rows} if OF_TENANTS.issuperset(options.rows) else {"load", *options.rows}
    times: Times = {name: defaultdict(list) for name in TITLES if name in rows}
    for number in range(options.runs):
        print(f"measuring {place}, run {number + 1} of {options.runs}", flush=True)
        with _sides(place, harness.folder / "stores", options) as sides:
            in_turn = dict([*sides.items()][:: -1 if number % 2 else 1])
            harness.figures[f"{place} peak MiB"] = _one_run(in_turn, options.rounds, times)
    return times


def _versions(places: list[str]) -> str:
    found = [f"kvorum {kvorum.__version__}", f"SQLAlchemy {version('sqlalchemy')}", f"SQLite {sqlite_version}"]
    if "nodes" in places:
        said = subprocess.check_output([programs() / "postgres", "--version"], text=True)
        found.append(f"PostgreSQL {said.split()[2]}")
    return ", ".join(found)


def _judge_targets(harness: Harness) -> None:
    targets = {f"{place} {name}": target for place in TARGETS for name, target in TARGETS[place].items()}
    for title, target in (targets | {"nodes change_ten earlier": AGAINST_MAX}).items():
        if runs := harness.ratios.get(title):
            place, name, *is_earlier = title.split()
            other = f"that of {harness.options.against}" if is_earlier else "the ORM's"
            ratio = Ratio.of(**runs).median
            harness.verdicts.append(at_most(f"{place}: {TITLES[name]} / {other}", ratio, target).timed())


def _judge_growth(harness: Harness, smaller: Result) -> None:
    """Only the calls that both runs have."""
    peaks, before = harness.figures["nodes peak MiB"], smaller["figures"]["nodes peak MiB"]
    for name in (name for name in ("load", *WHOLE) if name in peaks and name in before):
        title = f"nodes: the client's memory during {name} / the smaller run's"
        harness.verdicts.append(at_most(title, peaks[name] / before[name], GROWTH_MAX))
    if "fill" in peaks and "fill" in before:
        own, other = (statistics.median(each["nodes fill"]["ours"]) for each in (harness.ratios, smaller["ratios"]))
        title = f"nodes: {TITLES['fill']} / the smaller run's"
        harness.verdicts.append(at_most(title, own / other, GROWTH_MAX).timed())


def _check(options: argparse.Namespace) -> None:
    if options.records % PER_CUSTOMER:
        raise BenchError(f"--records must be a multiple of {PER_CUSTOMER}")
    if ("insert" in options.rows) != ("delete" in options.rows):
        raise BenchError("--rows takes insert and delete only together")
    if options.against and not ("nodes" in options.only and "change_ten" in options.rows):
        raise BenchError("--against needs the nodes, and the row change_ten")


def run(harness: Harness) -> None:
    """Measure and judge."""
    _check(options := harness.options)
    smaller = options.smaller and harness.earlier(options.smaller)
    if smaller and not ("nodes" in options.only and "nodes" in smaller["options"]["only"]):
        raise BenchError("--smaller needs the nodes in both runs")
    harness.figures["versions"] = _versions(options.only)
    for place in options.only:
        for name, runs in _measure(harness, place).items():
            for who in sorted(runs.keys() - {"ours"}, reverse=True):
                harness.ratio(f"{place} {name} {who}".removesuffix(" theirs"), runs["ours"], runs[who])
    if (options.records, options.lines, options.asyncio) == (RECORDS, 1, False):
        _judge_targets(harness)
    if smaller:
        _judge_growth(harness, smaller)


def show(result: Result) -> None:
    """Print a table for the docs."""
    places = result["options"]["only"]
    print(f"\n| time | {' | '.join(f'µs | {PLACES[place]}' for place in places)} |\n|---|{'---|---|' * len(places)}")
    for name in (name for name in TITLES if f"{places[0]} {name}" in result["ratios"]):
        cells = [TITLES[name]]
        for runs in (result["ratios"][f"{place} {name}"] for place in places):
            rounded = float(f"{statistics.median(runs['ours']):.2g}")
            cells += [f"{rounded:,g}", str(Ratio.of(**runs))]
        print(f"| {' | '.join(cells)} |")
    print(f"\n{result['figures']['versions']}\n\nMicroseconds of kvorum and of the ORM:", end="")
