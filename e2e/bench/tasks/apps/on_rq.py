"""A pool of RQ's faster workers, which don't fork for each job."""

import os
import time

import redis
import rq

URL = os.environ["BENCH_URL"]
queue = rq.Queue(connection=redis.Redis.from_url(URL, socket_timeout=None))


def now(_number: int) -> float:
    """The task."""
    return time.monotonic()


def command(concurrency: int) -> list[str]:
    """Python's arguments for a worker."""
    pool = f"--num-workers {concurrency} --worker-class rq.SimpleWorker --logging-level WARNING"
    return f"-m rq.cli worker-pool --url {URL} {pool}".split()


def enqueue(count: int) -> list[str]:
    """The ids of so many new jobs."""
    return [job.id for job in queue.enqueue_many([queue.prepare_data(now, (number,)) for number in range(count)])]


def _awaited(job: rq.job.Job, timeout_s: float) -> float:
    return job.latest_result(timeout=int(timeout_s)).return_value


def result(job: str, timeout_s: float) -> float:
    """Wait for a job."""
    return _awaited(queue.fetch_job(job), timeout_s)


def call(timeout_s: float) -> float:
    """Enqueue a job, and wait for it."""
    return _awaited(queue.enqueue(now, 0), timeout_s)
