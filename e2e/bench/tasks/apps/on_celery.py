"""Celery's prefork pool with late acknowledgement and results in Redis, and without its chatter between workers."""

import os
import time

import celery

app = celery.Celery(broker=os.environ["BENCH_URL"], backend=os.environ["BENCH_URL"])
app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True)


@app.task
def now(_number: int) -> float:
    """The task."""
    return time.monotonic()


def command(concurrency: int) -> list[str]:
    """Python's arguments for a worker."""
    quiet = "--without-gossip --without-mingle --without-heartbeat --loglevel WARNING"
    return f"-m celery --app {__name__} worker --pool prefork --concurrency {concurrency} {quiet}".split()


def enqueue(count: int) -> list[str]:
    """The ids of so many new jobs."""
    return [now.delay(number).id for number in range(count)]


def result(job: str, timeout_s: float) -> float:
    """Wait for a job."""
    return app.AsyncResult(job).get(timeout=timeout_s)


def call(timeout_s: float) -> float:
    """Enqueue a job, and wait for it."""
    return now.delay(0).get(timeout=timeout_s)


@app.task
def link(before: int = 0) -> int:
    """One more than the result of the job before it."""
    return 1 + before


def chain(length: int, timeout_s: float) -> int:
    """Enqueue jobs of which each waits for the one before it, and wait for the last."""
    return celery.chain(link.s() for _ in range(length)).delay().get(timeout=timeout_s)
