"""
`kvorum.Queue` on three nodes beside RQ's non-forking worker on Redis, in alternating runs.

Redis syncs every write, and has no replicas. The long queue has a cluster of its own, so that the short one is not in a
large store. Needs `redis-server` on PATH and the package `rq`. Exit status: 0 if all ratios meet their targets, else 1.
"""

# ruff: noqa: PLC0415 - a worker imports its own queue only

from __future__ import annotations

import argparse
import multiprocessing
import os
import statistics
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from clusters import Kvorum, Redis, settle

import kvorum
from kvorum.testing import stop_all

if TYPE_CHECKING:
    from collections.abc import Callable

WORKERS: Final = 8
BATCH: Final = 1000
SHORT: Final = 1000
GAP_S: Final = 0.05
TARGETS: Final = (
    ("kvorum, 1 worker", "RQ, 1 worker", 1.0),
    ("kvorum, 8 workers", "RQ, 8 workers", 1.0),
    ("kvorum, 8 workers", "kvorum, 1 worker", 1.0),
    ("kvorum, long queue", "kvorum, short queue", 0.8),
)
SPAWN: Final = multiprocessing.get_context("spawn")

Span = tuple[float, float, int]
"""When a worker began and ended, and how many jobs it did."""


def fill(queue: kvorum.Queue, count: int) -> None:
    """Put so many jobs."""
    for first in range(0, count, BATCH):
        numbers = range(first, min(first + BATCH, count))
        queue.db.run(lambda tr, numbers=numbers: [queue.put(number, tr=tr) for number in numbers])


def kvorum_worker(url: str, name: str, most: int, start: Any) -> Span:
    """Work until no job waits, or so many are done. Each job writes a key."""
    with kvorum.connect(url) as db:
        queue, left = kvorum.Queue(db, name), iter(range(most - 1, -1, -1))

        def handle(tr: kvorum.Transaction, job: kvorum.Job) -> None:
            tr.set(("result", job.value), True)
            if not next(left, 0):
                queue.stop()

        db.ping()
        start.wait()
        began, done = time.monotonic(), queue.work(handle, idle=0)
        return began, time.monotonic(), done


def rq_worker(endpoint: str, start: Any) -> Span:
    """Work until no job waits. No result is kept. The worker's end is not timed: it may wait a second."""
    import redis
    import rq

    ends: list[float] = []

    class Worker(rq.SimpleWorker):
        def execute_job(self, job: Any, queue: Any) -> None:
            super().execute_job(job, queue)
            ends.append(time.monotonic())

    worker = Worker(["jobs"], connection=redis.Redis.from_url(f"redis://{endpoint}"))
    start.wait()
    began = time.monotonic()
    worker.work(burst=True, logging_level="ERROR")
    return began, max(ends, default=began), len(ends)


def rate(workers: int, jobs: int, work: Callable[..., Span], *arguments: object) -> float:
    """Jobs a second of so many processes that begin together."""
    with SPAWN.Manager() as manager, ProcessPoolExecutor(workers, SPAWN) as pool:
        start = manager.Barrier(workers, timeout=300)
        running = [pool.submit(work, *arguments, start) for _ in range(workers)]
        began, ended, done = zip(*(each.result() for each in running), strict=True)
    if sum(done) != jobs:
        sys.exit(f"{work.__name__}: {sum(done)} jobs were done, not {jobs}")
    return jobs / (max(ended) - min(began))


def rq_rate(endpoint: str, workers: int, jobs: int) -> float:
    """Fill RQ's queue, and empty it."""
    import redis
    import rq

    queue = rq.Queue("jobs", connection=redis.Redis.from_url(f"redis://{endpoint}"))
    queue.enqueue_many([rq.Queue.prepare_data("builtins.abs", (number,), result_ttl=0) for number in range(jobs)])
    found = rate(workers, jobs, rq_worker, endpoint)
    if failed := queue.failed_job_registry.count:
        sys.exit(f"{failed} jobs of RQ have failed")
    return found


def idle_worker(url: str, count: int) -> list[float]:
    """Seconds from the beginning of each put to that of its handler."""
    with kvorum.connect(url) as db:
        queue, waits = kvorum.Queue(db, "idle"), []

        def handle(_: kvorum.Transaction, job: kvorum.Job) -> None:
            waits.append(time.monotonic() - job.value)
            if len(waits) > count:
                queue.stop()

        queue.work(handle)
        return waits[1:]


def latencies(url: str, count: int) -> tuple[float, float]:
    """Medians of a job's way to an idle worker, and of a plain write, in turns."""
    with kvorum.connect(url) as db, ProcessPoolExecutor(1, SPAWN) as pool:
        queue, writes = kvorum.Queue(db, "idle"), []
        waits = pool.submit(idle_worker, url, count)
        queue.put(time.monotonic())
        while not queue.stats().done and not waits.done():
            time.sleep(GAP_S)
        for _ in range(count):
            time.sleep(GAP_S)
            began = time.monotonic()
            db.set("plain", began)
            writes.append(time.monotonic() - began)
            time.sleep(GAP_S)
            queue.put(time.monotonic())
        return statistics.median(waits.result()), statistics.median(writes)


def url_of(cluster: Kvorum) -> str:
    """Where its queues are."""
    return f"kvorum://{','.join(cluster.endpoints)}/bench"


def kvorum_rate(cluster: Kvorum, workers: int, jobs: int) -> float:
    """Put so many jobs behind those that wait, and do as many."""
    with kvorum.connect(url_of(cluster)) as db:
        fill(kvorum.Queue(db, "jobs"), jobs)
    return rate(workers, jobs, kvorum_worker, url_of(cluster), "jobs", jobs)


def load(cluster: Kvorum, jobs: int) -> None:
    """Make the queue long, and wait until the nodes have finished their flushes and compactions."""
    with kvorum.connect(url_of(cluster)) as db:
        fill(kvorum.Queue(db, "jobs"), jobs)
    settle([cluster])


def measure(cluster: Kvorum, long: Kvorum, redis_at: str, options: argparse.Namespace) -> list[dict[str, float]]:
    """The rates of each round. Those that are compared follow each other."""
    jobs, few = options.jobs, min(SHORT, options.jobs)
    load(long, options.waiting - few)
    rounds = []
    for _ in range(options.rounds):
        rates = {
            "RQ, 1 worker": rq_rate(redis_at, 1, jobs),
            "kvorum, 1 worker": kvorum_rate(cluster, 1, jobs),
            "kvorum, 8 workers": kvorum_rate(cluster, WORKERS, jobs),
            "RQ, 8 workers": rq_rate(redis_at, WORKERS, jobs),
            "kvorum, short queue": kvorum_rate(cluster, 1, few),
            "kvorum, long queue": kvorum_rate(long, 1, few),
        }
        said = "; ".join(f"{name} {each:,.0f}" for name, each in rates.items())
        print(f"jobs/s: {said}; load average {os.getloadavg()[0]:.1f}", flush=True)
        rounds.append(rates)
    return rounds


def main() -> int:
    """Measure, and print the ratios."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--jobs", type=int, default=2000, help="of one run")
    parser.add_argument("--waiting", type=int, default=500_000, help="jobs in the long queue; the short one has 1,000")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--puts", type=int, default=100, help="for the idle worker")
    parser.add_argument("--dir", help="for the data; by default the temporary folder")
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory(dir=options.dir) as folder,
        Kvorum(Path(folder)) as cluster,
        Kvorum(Path(folder) / "long") as long,
        Redis(Path(folder)) as redis,
    ):
        redis_at = redis.leader
        stop_all(redis.nodes[1:])  # RQ would not wait for them, and they would take its CPU and its disk
        rounds = measure(cluster, long, redis_at, options)
        wait_s, write_s = latencies(url_of(cluster), options.puts)
    met = wait_s <= 3 * write_s
    for ours, other, least in TARGETS:
        ratios = sorted(rates[ours] / rates[other] for rates in rounds)
        met &= (ratio := statistics.median(ratios)) >= least
        pair = " / ".join(f"{name} ({statistics.median(r[name] for r in rounds):,.0f})" for name in (ours, other))
        print(f"{pair}: {ratio:.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f}), at least {least}")
    pair = f"a job's way to an idle worker ({wait_s * 1000:.2f} ms) / a write ({write_s * 1000:.2f} ms)"
    print(f"{pair}: {wait_s / write_s:.2f}, at most 3")
    return 0 if met else 1


if __name__ == "__main__":
    sys.exit(main())
