"""
The calls of a table beside SQLAlchemy's ORM: on file: beside SQLite, and on three nodes beside one PostgreSQL.

    make tables OPTIONS="--json build/tables.json"
    make tables OPTIONS="--records 1000000 --runs 1 --smaller build/tables.json"
    make tables OPTIONS="--all --records 10000 --lines 100 --asyncio"

The targets apply to the default records without asyncio. A wrong result ends the run.
"""

import argparse
import contextlib
import multiprocessing
import os
import shutil
import statistics
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from importlib.metadata import version
from pathlib import Path
from sqlite3 import sqlite_version
from typing import Final

import kvorum
from bench import machine
from bench.clusters import BenchError, Kvorum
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
    "count": "`count` of 100",
    "prepare": "`prepare`, nothing new",
    "put": "a changed `put`",
    "update": "`update`",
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
}
TITLES: Final = {"load": "a load, per record"} | REPEATED | WHOLE
TARGETS: Final = {
    "file": {"get": 0.3, "unique": 0.5, "page": 1.3, "put": 1.3, "load": 2.5},
    "nodes": {"get": 0.4, "page": 1.0, "load": 2.0},
}
"""As multiples of the ORM's time."""
USUAL: Final = frozenset({*TARGETS["file"], "scan", "fill"})
"""The calls that have a target, and the one that checks all writes."""
GROWTH_MAX: Final = 1.2
QUIET_CORES, QUIET_S, QUIET_S_MAX = 0.2, 0.5, 120

Ask = Callable[..., float]
"""Calls a method of a `Side` in its process."""
Times = dict[str, dict[str, list[float]]]
"""Microseconds of each round, by the kind of call and by "ours" and "theirs"."""


def add_options(parser: Parser) -> None:
    """The places, the records and the rounds."""
    parser.add_argument("--only", nargs="+", choices=PLACES, default=[*PLACES])
    parser.flag("--all", "also the calls that have no target")
    parser.number("--records", RECORDS, f"a multiple of {PER_CUSTOMER}")
    parser.number("--lines", 1, "of a record: 1 makes it 220 bytes, and 100 make it 8.5 kB")
    parser.flag("--asyncio", "both sides use asyncio")
    parser.number("--runs", 2, "each loads new stores")
    parser.number("--rounds", 4, "of each kind of call in a run")
    parser.number("--calls", 100, "of a round")
    parser.add_argument("--smaller", type=Path, metavar="FILE", help="judge the growth since this run of fewer records")
    parser.number("--former-fill", 120.0, "µs in which 0.13.0 indexes a record on three nodes, on this machine")
    parser.report_times()


@contextlib.contextmanager
def _process(url: str, options: argparse.Namespace) -> Iterator[Ask]:
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        pool.submit(side.begin, url, options).result()
        yield lambda *call: pool.submit(side.do, *call).result()
        pool.submit(side.do, "close").result()


@contextlib.contextmanager
def _sides(place: str, folder: Path, options: argparse.Namespace) -> Iterator[dict[str, Ask]]:
    """Both, on empty stores."""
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
        yield {name: stack.enter_context(_process(url, options)) for name, url in urls.items()}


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


def _one_run(sides: dict[str, Ask], rounds: int, times: Times) -> None:
    for name in times:
        if name in REPEATED:
            _await_quiet()
            found = alternate({who: partial(ask, "repeat", name) for who, ask in sides.items()}, rounds)
        else:
            found = alternate({who: partial(_when_quiet, ask, name) for who, ask in sides.items()}, 1)
        for who, taken in found.items():
            times[name][who] += taken


def _when_quiet(ask: Ask, name: str) -> float:
    _await_quiet()
    return ask(name)


def _measure(harness: Harness, place: str) -> Times:
    options = harness.options
    times: Times = {name: defaultdict(list) for name in TITLES if options.all or name in USUAL}
    for number in range(options.runs):
        print(f"measuring {place}, run {number + 1} of {options.runs}", flush=True)
        with _sides(place, harness.folder / "stores", options) as sides:
            _one_run(dict([*sides.items()][:: -1 if number % 2 else 1]), options.rounds, times)
            harness.figures[f"{place} peak MiB"] = sides["ours"]("peak_mib")
    return times


def _versions(places: list[str]) -> str:
    found = [f"kvorum {kvorum.__version__}", f"SQLAlchemy {version('sqlalchemy')}", f"SQLite {sqlite_version}"]
    if "nodes" in places:
        said = subprocess.check_output([programs() / "postgres", "--version"], text=True)
        found.append(f"PostgreSQL {said.split()[2]}")
    return ", ".join(found)


def _fill_us(ratios: dict[str, dict[str, list[float]]]) -> float:
    return statistics.median(ratios["nodes fill"]["ours"])


def _judge_targets(harness: Harness) -> None:
    for place in harness.options.only:
        for name, target in TARGETS[place].items():
            ratio = Ratio.of(**harness.ratios[f"{place} {name}"]).median
            harness.verdicts.append(at_most(f"{place}: {TITLES[name]} / the ORM's", ratio, target).timed())
    if "nodes" in harness.options.only:
        share = _fill_us(harness.ratios) / harness.options.former_fill
        harness.verdicts.append(at_most(f"nodes: {TITLES['fill']} / 0.13.0's", share, 0.5).timed())


def _judge_growth(harness: Harness, smaller: Result) -> None:
    longer = _fill_us(harness.ratios) / _fill_us(smaller["ratios"])
    larger = harness.figures["nodes peak MiB"] / smaller["figures"]["nodes peak MiB"]
    harness.verdicts.append(at_most(f"nodes: {TITLES['fill']} / the smaller run's", longer, GROWTH_MAX).timed())
    harness.verdicts.append(at_most("nodes: the client's memory / the smaller run's", larger, GROWTH_MAX))


def run(harness: Harness) -> None:
    """Measure and judge."""
    options = harness.options
    if options.records % PER_CUSTOMER:
        raise BenchError(f"--records must be a multiple of {PER_CUSTOMER}")
    smaller = options.smaller and harness.earlier(options.smaller)
    if smaller and not ("nodes" in options.only and "nodes" in smaller["options"]["only"]):
        raise BenchError("--smaller needs the nodes in both runs")
    harness.figures["versions"] = _versions(options.only)
    for place in options.only:
        for name, runs in _measure(harness, place).items():
            harness.ratio(f"{place} {name}", runs["ours"], runs["theirs"])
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
