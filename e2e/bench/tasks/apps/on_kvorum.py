"""kvorum's tasks with their defaults."""

import os
import time

import kvorum

app = kvorum.Tasks(os.environ["BENCH_URL"])


@app.task
def now(_number: int) -> float:
    """The task."""
    return time.monotonic()


def command(concurrency: int) -> list[str]:
    """Python's arguments for a worker."""
    return f"-m kvorum worker {__name__}:app --concurrency {concurrency} --log-level warning".split()


def enqueue(count: int) -> list[str]:
    """The ids of so many new jobs."""
    return [now.enqueue(number).id for number in range(count)]


def result(job: str, timeout_s: float) -> float:
    """Wait for a job."""
    return app.job(job).result(timeout=timeout_s)


def call(timeout_s: float) -> float:
    """Enqueue a job, and wait for it."""
    return now.enqueue(0).result(timeout=timeout_s)


@app.task
def link() -> int:
    """One more than the result of the job before it."""
    return 1 + sum(kvorum.current_job().results)


def chain(length: int, timeout_s: float) -> int:
    """Enqueue jobs of which each waits for the one before it, and wait for the last."""
    job = link.enqueue()
    for _ in range(length - 1):
        job = link.using(after=[job]).enqueue()
    return job.result(timeout=timeout_s)
