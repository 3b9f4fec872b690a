"""
Tasks through `kvorum worker` on three nodes, while children, parents and leaders are killed and paused.

Every job must end with the right result, every write of a task must be made once, no more jobs of a limited task may
run than it allows, and every kind of fault must have happened.
"""

import os
import sys
import time
from functools import partial
from types import ModuleType
from typing import Final

import kvorum
from bench.clusters import Kvorum
from bench.runner import Harness, Parser
from bench.tasks import join_soak, queue_soak
from bench.tasks.queue_soak import BATCH, TTL_S, commit, ended_by_themselves, soak
from bench.tasks.schedule_soak import changing_schedules
from bench.verdicts import at_least, at_most
from kvorum.testing import Process, stop_all

FAULTS: Final = ("child killed", "child paused", *queue_soak.FAULTS)


def produce(db: kvorum.Database, tasks: ModuleType, jobs: int) -> None:
    """Enqueue each job once. The ids of a batch commit with it, so a commit in doubt can be repeated."""

    def enqueue(first: int, tr: kvorum.Transaction) -> None:
        if tr.get(("ids", first)) is None:
            kinds = [(n, tasks.KINDS[n % len(tasks.KINDS)]) for n in range(first, min(first + BATCH, jobs))]
            ids = [task.using(tr=tr, delay=0 if n % 21 else 1).enqueue(n).id for n, task in kinds]
            tr.set(("ids", first), ids)
            join_soak.enqueue(tr, tasks, first, ids)

    for first in range(0, jobs, BATCH):
        commit(db, partial(enqueue, first))


def add_options(parser: Parser) -> None:
    """The work and the faults."""
    parser.number("--jobs", 50_000)
    parser.number("--workers", 3)
    parser.number("--concurrency", 3)
    parser.number("--pause", 2.0, "seconds between faults")
    parser.number("--seed", 0, zero=True)


def run(harness: Harness) -> None:
    """Run it, and check every job."""
    options, cluster, began = harness.options, harness.enter(Kvorum(harness.folder)), time.monotonic()
    os.environ.update(BENCH_URL=cluster.url, BENCH_FOLDER=str(harness.folder))
    from bench.tasks.apps import soaked as tasks  # noqa: PLC0415 - it reads these variables

    flags = f"--concurrency {options.concurrency} --lease {TTL_S} --max-jobs 2000 --log-level warning".split()
    program = [sys.executable, "-m", "kvorum", "worker", f"{tasks.__name__}:app"]
    workers = [Process(program, flags, harness.folder / f"worker{number}.out") for number in range(options.workers)]
    db, queue = harness.enter(kvorum.connect(cluster.url)), tasks.app.queue("default")
    try:
        for worker in workers:
            worker.start()
        with changing_schedules(tasks, options.seed):
            faults = soak(cluster, workers, partial(produce, db, tasks, options.jobs), queue.stats, FAULTS, options)
        ended = ended_by_themselves(workers)
    finally:
        stop_all(workers)
    print(f"{options.jobs:,} jobs, {options.workers} workers, {time.monotonic() - began:.0f} s; {dict(faults)}")
    jobs = [tasks.app.job(job).info() for _, batch in db.items("ids") for job in batch]
    done = {number: job for number, job in enumerate(jobs) if job and job.state == "done"}
    effects = {number: count for (_, number), count in db.items("effect")}
    writes = {n: int(tasks.KINDS[n % len(tasks.KINDS)] is not tasks.plain) for n in range(options.jobs)}
    stats, most = queue.stats(), max(map(int, (harness.folder / "running").read_text().split()))
    print(f"done in a later attempt: {sum(job.attempts > 1 for job in done.values())}; {stats}")
    due_times = [count for _, count in db.items("due")]
    of_joins, more_done = join_soak.judge(db, tasks)
    harness.verdicts += [
        *of_joins,
        at_least("due times of changed schedules that got a job", len(due_times), 1),
        at_most("due times that got two jobs", sum(count > 1 for count in due_times), 0),
        at_most("jobs lost", options.jobs - len(done), 0),
        at_most("wrong results", sum(job.result != number**2 for number, job in done.items()), 0),
        at_most("writes not made exactly once", sum(effects.get(n, 0) != count for n, count in writes.items()), 0),
        at_most("jobs of the limited task that ran at once", most, tasks.LIMIT),
        at_most("error of the count of finished jobs", abs(stats.done - more_done - options.jobs), 0),
        at_most("workers that ended by themselves", ended, 0),
        at_least("kinds of faults", len(faults), len(FAULTS)),
    ]
