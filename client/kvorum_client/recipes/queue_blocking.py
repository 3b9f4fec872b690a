"""`Queue` and `Schedule`: the same as `AsyncQueue` and `AsyncSchedule` for code without asyncio."""

from __future__ import annotations

import inspect
from typing import TYPE_CHECKING, Any, Self

from kvorum_client.database import Transaction
from kvorum_client.recipes.checks import must_be
from kvorum_client.recipes.queue import AsyncQueue, must_take_two
from kvorum_client.recipes.schedule import AsyncSchedule
from kvorum_client.toolkit import Bridge

if TYPE_CHECKING:
    from collections.abc import Callable
    from datetime import tzinfo
    from types import TracebackType

    from kvorum_client.database import Database
    from kvorum_client.recipes.jobs import Job, QueueStats
    from kvorum_client.toolkit import Key, Seconds


class Queue:
    """A queue of jobs; each name means what it does in `AsyncQueue`. It may be shared as its database may."""

    def __init__(
        self, db: Database, name: str, *, attempts: int = 5, backoff: Seconds = 1.0, ttl: Seconds = 10.0
    ) -> None:
        self._bridge = Bridge(db)
        self._queue = AsyncQueue(self._bridge.db, name, attempts=attempts, backoff=backoff, ttl=ttl)
        self.db = db
        self.name = name

    @staticmethod
    def names(db: Database) -> list[str]:
        """The queues of a database."""
        bridge = Bridge(db)
        return bridge.run(AsyncQueue.names(bridge.db))

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Do `stop`, and put back the jobs of `take` that are not finished."""
        self._bridge.run(self._queue.close())

    def stop(self) -> None:
        """Have `work` return after its present job, and `take` give None; also from a signal handler."""
        self._queue.stop()

    def put(
        self, value: Any, *, delay: Seconds = 0, key: Key = None, remember: Seconds = 0, tr: Transaction | None = None
    ) -> str | None:
        """Add a job, perhaps as a part of a transaction; returns its id, or None if its ``key`` is taken."""
        return self._bridge.run(self._queue.put(value, delay=delay, key=key, remember=remember, tr=_inner(tr)))

    def take(self, timeout: Seconds | None = None) -> Job | None:
        """Wait for a job, and hold it until `finish`, `fail` or `close`; None after ``timeout`` seconds."""
        return self._bridge.run(self._queue.take(timeout))

    def finish(self, job: Job, *, tr: Transaction | None = None) -> None:
        """End a job, perhaps together with a transaction; the commit raises JobLostError if it is not held."""
        self._bridge.run(self._queue.finish(job, tr=_inner(tr)))

    def fail(self, job: Job, error: BaseException | str, *, retry: bool = True, tr: Transaction | None = None) -> None:
        """Have a job tried again later, or make it a dead letter; with ``tr``, together with that one's writes."""
        self._bridge.run(self._queue.fail(job, error, retry=retry, tr=_inner(tr)))

    def work(
        self,
        handler: Callable[[Transaction, Job], object],
        *,
        idle: Seconds | None = None,
        job_timeout: Seconds | None = None,
    ) -> int:
        """
        Run ``handler(tr, job)`` for each job, in this thread, until `stop`; returns how many were finished.

        After ``job_timeout`` the job has failed, and others may take it; the handler goes on, and writes nothing.
        """
        if inspect.iscoroutinefunction(handler) or inspect.isgeneratorfunction(handler):
            msg = f"{handler!r} is async or a generator: pass an ordinary function, or use connect_async and AsyncQueue"
            raise TypeError(msg)
        must_take_two(handler)
        work = self._queue._work(self._bridge.handler(handler), idle, job_timeout, cancel=False)  # noqa: SLF001 - one class in two faces
        return self._bridge.drive(work)

    def stats(self) -> QueueStats:
        """How many jobs there are, and the oldest that waits."""
        return self._bridge.run(self._queue.stats())

    def dead(self, *, after: str | None = None, limit: int = 100) -> list[Job]:
        """Dead letters in the order in which they were put; ``after`` is the id of the last one of the page before."""
        return self._bridge.run(self._queue.dead(after=after, limit=limit))

    def retry(self, job_id: str) -> bool:
        """Put a dead letter at the end of the queue; returns whether there was such a one."""
        return self._bridge.run(self._queue.retry(job_id))

    def discard(self, job_id: str) -> bool:
        """Delete a dead letter; returns whether there was such a one."""
        return self._bridge.run(self._queue.discard(job_id))


class Schedule:
    """Puts one job at each due time of a cron line; each name means what it does in `AsyncSchedule`."""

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
        """Put the jobs that are due now; returns the next due time, as `time.time` counts."""
        return self._bridge.run(self._schedule.tick())

    def run(self) -> None:
        """Do `tick` at each due time, in this thread, until `stop`."""
        self._bridge.run(self._schedule.run())

    def stop(self) -> None:
        """Have `run` return; also from a signal handler."""
        self._schedule.stop()


def _inner(tr: Transaction | None) -> Any:
    return tr.transaction if isinstance(tr, Transaction) else tr
