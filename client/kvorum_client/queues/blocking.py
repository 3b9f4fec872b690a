"""`Queue` and `Schedule`: the same as `AsyncQueue` and `AsyncSchedule` for code without asyncio."""

from __future__ import annotations

import inspect
from typing import TYPE_CHECKING, Any, Self

from kvorum_client.database import Transaction
from kvorum_client.queues.aio import AsyncQueue, must_take_two
from kvorum_client.queues.schedule import AsyncSchedule
from kvorum_client.recipes.checks import must_be
from kvorum_client.toolkit import Bridge

if TYPE_CHECKING:
    from collections.abc import Callable
    from datetime import tzinfo
    from types import TracebackType

    from kvorum_client.database import Database
    from kvorum_client.queues.jobs import Job, QueueStats
    from kvorum_client.toolkit import Key, Seconds


class Queue:
    """
    A durable job queue for any number of producers and workers, for code without asyncio.

    `AsyncQueue` describes the arguments. Threads and forked children may share a queue, as they may its database.
    """

    def __init__(
        self, db: Database, name: str, *, attempts: int = 5, backoff: Seconds = 1.0, ttl: Seconds = 10.0
    ) -> None:
        self._bridge = Bridge(db)
        self._queue = AsyncQueue(self._bridge.db, name, attempts=attempts, backoff=backoff, ttl=ttl)
        self._queue._joins = Transaction  # noqa: SLF001 - one class in two faces
        self.db = db
        self.name = name

    @staticmethod
    def names(db: Database) -> list[str]:
        """Return the names of the queues in a database."""
        bridge = Bridge(db)
        return bridge.run(AsyncQueue.names(bridge.db))

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Call `stop`, and requeue the unfinished jobs that `take` has returned."""
        self._bridge.run(self._queue.close())

    def stop(self) -> None:
        """
        Stop consuming: `work` returns after its current job, and `take` returns None.

        This queue object stays stopped. Any thread or signal handler may call this.
        """
        self._queue.stop()

    def put(
        self, value: Any, *, delay: Seconds = 0, key: Key = None, remember: Seconds = 0, tr: Transaction | None = None
    ) -> str | None:
        """
        Enqueue a job, and return its id, or None if its ``key`` makes it a duplicate.

        Args:
            value: The payload, which the worker gets as `Job.value`.
            delay: Seconds before the job may run. This machine's clock sets the due time, and a worker's checks it.
            key: A deduplication key. No job is added while a job with this key waits, runs or is a dead letter.
            remember: Seconds for which ``key`` still rejects duplicates after this job has finished.
            tr: The job is enqueued if and when this transaction commits. By default it is the running one, if any.
        """
        return self._bridge.run(self._queue.put(value, delay=delay, key=key, remember=remember, tr=_inner(tr)))

    def take(self, timeout: Seconds | None = None) -> Job | None:
        """
        Wait for a job and claim it until `finish`, `fail` or `close`. `work` does all of that, and is faster.

        Returns None if no job arrives within ``timeout`` seconds; 0 does not wait. Without a timeout, the wait
        continues through outages.
        """
        return self._bridge.run(self._queue.take(timeout))

    def finish(self, job: Job, *, tr: Transaction | None = None) -> None:
        """
        Acknowledge a job as done. With ``tr``, this commits together with that transaction's writes.

        Raises:
            JobLostError: The job was already finished or requeued. The commit raises this, and writes nothing.
        """
        self._bridge.run(self._queue.finish(job, tr=_inner(tr)))

    def fail(self, job: Job, error: BaseException | str, *, retry: bool = True, tr: Transaction | None = None) -> None:
        """
        Mark a job's attempt as failed, so that the job is retried later.

        After its last attempt, or with ``retry=False``, the job becomes a dead letter. `AsyncQueue.fail` says which
        transaction the failure commits with.
        """
        self._bridge.run(self._queue.fail(job, error, retry=retry, tr=_inner(tr)))

    def work(
        self,
        handler: Callable[[Transaction, Job], object],
        *,
        idle: Seconds | None = None,
        job_timeout: Seconds | None = None,
    ) -> int:
        """
        Call ``handler(tr, job)`` for each job in this thread until `stop`, and return the number of finished jobs.

        The handler's writes commit exactly once, together with the job's completion. With ``idle``, the call returns
        after that many seconds without a job.

        After ``job_timeout`` seconds the attempt fails, and other workers may take the job. The handler keeps running,
        but its writes are dropped.

        A handler that raises uses up an attempt, and the work continues. That holds even for a BaseException, such as
        the CancelledError of something that an async handler awaited. A handler that calls ``sys.exit`` uses up an
        attempt, and ends the work.

        Ctrl-C ends the work, and requeues the job at once without using an attempt. So does cancelling the worker's
        asyncio task, or killing its greenlet.

        If a signal handler raises during the job's handler, the job uses up an attempt, except for KeyboardInterrupt.
        The work continues after an Exception, and ends after any other BaseException. If a signal handler raises at any
        other moment, the work ends with that exception.

        If a signal handler has called `stop`, this call warns of that before it returns, at any log level.
        """
        if inspect.iscoroutinefunction(handler) or inspect.isgeneratorfunction(handler):
            msg = f"{handler!r} is async or a generator: pass an ordinary function, or use connect_async and AsyncQueue"
            raise TypeError(msg)
        must_take_two(handler)
        work = self._queue._work(self._bridge.handler(handler), idle, job_timeout, cancel=False)  # noqa: SLF001 - one class in two faces
        return self._bridge.drive(work)

    def stats(self) -> QueueStats:
        """Return the queue's job counts and its oldest waiting job. The cost does not grow with the queue."""
        return self._bridge.run(self._queue.stats())

    def dead(self, *, after: str | None = None, limit: int = 100) -> list[Job]:
        """Return dead letters in enqueue order. For the next page, pass the last job's id as ``after``."""
        return self._bridge.run(self._queue.dead(after=after, limit=limit))

    def retry(self, job_id: str) -> bool:
        """Requeue a dead letter at the end of the queue, with its attempts reset. Returns whether it existed."""
        return self._bridge.run(self._queue.retry(job_id))

    def discard(self, job_id: str) -> bool:
        """Delete a dead letter, and return whether it existed. This also works while the store is over its quota."""
        return self._bridge.run(self._queue.discard(job_id))


class Schedule:
    """Enqueues one job at each due time of a cron line, for code without asyncio. See `AsyncSchedule` for arguments."""

    def __init__(
        self,
        queue: Queue,
        name: str,
        cron: str,
        value: Any = None,
        *,
        timezone: str | tzinfo = "UTC",
        catch_up: int = 1,
    ) -> None:
        must_be(queue, Queue, "a Schedule needs a Queue")
        self._bridge = queue._bridge  # noqa: SLF001 - of this module
        self._schedule = AsyncSchedule(queue._queue, name, cron, value, timezone=timezone, catch_up=catch_up)  # noqa: SLF001 - of this module
        self.name = name

    def tick(self) -> float:
        """Enqueue the jobs that are due now, and return the next due time as a Unix timestamp."""
        return self._bridge.run(self._schedule.tick())

    def run(self) -> None:
        """Enqueue a job at each due time, in this thread, until `stop`."""
        self._bridge.run(self._schedule.run())

    def stop(self) -> None:
        """Make `run` return. This object stays stopped. Any thread or signal handler may call this."""
        self._schedule.stop()


def _inner(tr: Transaction | None) -> Any:
    if tr is None:
        return None
    must_be(tr, Transaction, "tr must be the transaction of a blocking db.run; in async code, use AsyncQueue")
    return tr.transaction
