"""
`kvorum worker` on three nodes beside Celery and RQ on Redis, in alternating runs.

A run fills a queue, starts a worker, and times it from its first task to its last. Then it takes the memory of all the
worker's processes, and the time from enqueue to result of single tasks. Every result is stored, and read. Redis syncs
every write, and has no replicas. kvorum also runs with children that import the program themselves.
Needs `redis-server` on PATH and the packages `celery`, `rq` and `hiredis`.
"""

import importlib
import os
import statistics
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from types import ModuleType
from typing import Final, NamedTuple

from bench import guards, machine
from bench.clusters import BenchError, Kvorum, Redis
from bench.guards import Guard
from bench.runner import Harness, Parser, alternate
from bench.verdicts import at_least, at_most
from kvorum.testing import Process

WAIT_S: Final = 120.0
GAP_S: Final = 0.01
SPAWN: Final = "kvorum with spawn"


class Figures(NamedTuple):
    """Of one run."""

    rate: float
    wait_ms: float
    mib: float


GUARDS: Final = {
    "tasks/s": Guard(at_least, 1.5),
    "ms from enqueue to result": guards.TASK_TIME,
    "MiB": Guard(at_most, 1),
}
"""For each of the `Figures`, as a multiple of Celery's."""


def load(system: str, url: str) -> tuple[ModuleType, str]:
    """A system's module, and its server."""
    os.environ["BENCH_URL"] = url
    return importlib.import_module(f"bench.tasks.apps.on_{system.lower()}"), url


def median_ms(call: Callable[[], object], count: int) -> float:
    """The time of a call to idle servers."""
    waits = []
    for _ in range(count):
        time.sleep(GAP_S)
        began = time.monotonic()
        call()
        waits.append(time.monotonic() - began)
    return 1000 * statistics.median(waits)


def measure(app: ModuleType, url: str, concurrency: int, jobs: int, calls: int, output: Path, *more: str) -> Figures:
    """One run; ``more`` are options of the worker."""
    worker, ids = Process([sys.executable], [*app.command(concurrency), *more], output), app.enqueue(jobs)
    worker.environment["BENCH_URL"] = url
    worker.start()
    try:
        times = [app.result(job, WAIT_S) for job in reversed(ids)]  # the last first, so no read disturbs the worker
        mib = sum(map(machine.proportional_mib, [worker.pid, *machine.descendants(worker.pid)]))
        wait_ms = median_ms(partial(app.call, WAIT_S), calls)
    except Exception as error:
        raise BenchError(f"{app.__name__}: {error!r}\n{worker.tail()}") from error
    finally:
        worker.stop()
    return Figures((jobs - 1) / (max(times) - min(times)), wait_ms, mib)


def add_options(parser: Parser) -> None:
    """The numbers of jobs and runs."""
    parser.number("--jobs", 1500, "of one run")
    parser.numbers("--concurrency", [2, 8])
    parser.number("--rounds", 3)
    parser.number("--nodes", 3, "of kvorum")
    parser.number("--calls", 100, "single tasks of one run")


def run(harness: Harness) -> None:
    """Measure and judge."""
    options, output = harness.options, harness.folder / "worker.out"
    if not importlib.import_module("redis.utils").HIREDIS_AVAILABLE:
        raise BenchError("redis-py does not use hiredis: install or upgrade hiredis")
    cluster = harness.enter(Kvorum(harness.folder, nodes=options.nodes))
    redis = harness.enter(Redis(harness.folder, nodes=1))
    urls = {"Celery": f"redis://{redis.leader}/0", "kvorum": cluster.url, "RQ": f"redis://{redis.leader}/1"}
    apps = {system: load(system, url) for system, url in urls.items()}
    for concurrency in options.concurrency:
        work = (concurrency, options.jobs, options.calls, output)
        ways = {system: partial(measure, *app, *work) for system, app in apps.items()}
        runs = alternate(ways | {SPAWN: partial(ways["kvorum"], "--start-method=spawn")}, options.rounds)
        for at, (figure, guard) in enumerate(GUARDS.items()):
            for ours, peer in (("kvorum", "Celery"), ("kvorum", "RQ"), (SPAWN, "Celery")):
                title = f"{figure} at a concurrency of {concurrency}, {ours} / {peer}"
                ratio = harness.ratio(title, *([each[at] for each in runs[system]] for system in (ours, peer)))
                if (ours, peer) == ("kvorum", "Celery"):
                    harness.verdicts.append(guard.judge(title, ratio))
        write = partial(apps["kvorum"][0].app.db.set, "plain", True)
        print(f"a plain write to kvorum took {median_ms(write, options.calls):.2f} ms")
