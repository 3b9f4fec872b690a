"""`AsyncQueue`: jobs whose effects commit together with their end."""

from __future__ import annotations

import contextlib
import inspect
import math
import os
from functools import partial
from typing import TYPE_CHECKING, Any, Self, cast

from kvorum_client._jobs import job_clock
from kvorum_client._jobs.rules import KEY_BYTES_MAX, must_be_name
from kvorum_client.database import AsyncTransaction, InvalidRequestError, QuotaExceededError, Subspace
from kvorum_client.database.transactions.running import WAY_OUT, given_or_running
from kvorum_client.queues.jobs import QUEUES, Job, Jobs, QueueStats
from kvorum_client.queues.taker import Taker
from kvorum_client.queues.worker import Handler, Worker
from kvorum_client.recipes.checks import must_be, must_be_async, signature
from kvorum_client.recipes.stop import Stop
from kvorum_client.toolkit import KEY_TTL, LEASE_TTL, encode_value, must_be_awaited, on_loop, timeout_of, ttl_of

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine
    from types import TracebackType

    from kvorum_client import Transaction
    from kvorum_client.database import AsyncDatabase
    from kvorum_client.toolkit import Key, Seconds


class AsyncQueue:
    """
    A durable job queue for any number of producers and workers, for asyncio.

    ```python
    orders = kvorum.AsyncQueue(db, "orders")
    await orders.put({"item": "tea"})

    async def ship(tr, job):
        tr.add(("shipped", job.value["item"]))

    await orders.work(ship)
    ```

    Args:
        db: The database that stores the queue, under ``("kvorum.queues", name)``. Its codec encodes the jobs' values.
        name: The name of the queue.
        attempts: How often a job is tried before it becomes a dead letter.
        backoff: Seconds before the second attempt. The delay doubles with each further attempt, up to an hour.
        ttl: Seconds after which the jobs of a dead worker are requeued. Make it longer than any call that blocks the
            event loop or holds the GIL.
    """

    _joins: type = AsyncTransaction
    """The kind of running transaction that it takes. `Queue` sets the blocking one."""

    def __init__(
        self, db: AsyncDatabase, name: str, *, attempts: int = 5, backoff: Seconds = 1.0, ttl: Seconds = 10.0
    ) -> None:
        self.db = must_be_async(db)
        self.name = must_be_name(name)
        if type(attempts) is not int or attempts < 1:
            msg = f"attempts must be a whole number from 1 on, not {attempts!r}"
            raise InvalidRequestError(msg)
        self._jobs = Jobs(db.space / (QUEUES, name), db.codec, attempts, _duration("backoff", backoff))
        self._ttl = ttl_of(ttl, LEASE_TTL)
        self._stop = Stop()
        self._closed = False
        self._takers: list[Taker] = []
        """Those of `take` that no call uses at the moment."""

    @staticmethod
    async def names(db: AsyncDatabase) -> list[str]:
        """Return the names of the queues in a database."""
        space = must_be_async(db).space / QUEUES
        begin, end = space.range()
        names: list[str] = []
        while found := await db.client.get_range(begin, end, limit=1):
            names.append(cast("tuple[str, ...]", space.unpack(found[0].key))[0])
            _, begin = space.range(names[-1])
        return names

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Call `stop`, and requeue the unfinished jobs that `take` has returned."""
        self._closed = True
        self.stop()
        async with contextlib.AsyncExitStack() as closing:  # a cancellation must skip none
            for taker in iter(self._idle_taker, None):
                closing.push_async_callback(lambda each: on_loop(each.close()), taker)

    def stop(self) -> None:
        """
        Stop consuming: `work` returns after its current job, and `take` returns None.

        This queue object stays stopped. Any thread or signal handler may call this.
        """
        self._stop.set()

    def _within[T](
        self, tr: AsyncTransaction | None, name: str, step: Callable[[Transaction], Coroutine[Any, Any, T]]
    ) -> Coroutine[Any, Any, T]:
        """Do a step in the caller's transaction, which does not commit if ``await`` is forgotten; or in a new one."""
        if (tr := _joined(tr, self._joins)) is None:
            return self.db.client.run(step)
        must_be(tr, AsyncTransaction, "tr must be the transaction that db.run passes to its function")
        work = step(tr.client) if self.db.client.owns(tr.client) else self._as_guest(tr.client, step)
        return must_be_awaited(tr, f"queue.{name}", work)

    async def _as_guest[T](self, tr: Transaction, step: Callable[[Transaction], Coroutine[Any, Any, T]]) -> T:
        """Do a step in a transaction of another ``connect``, such as a task's."""
        own = self.db.client.caller
        if not own.nodes.shares_cluster(tr.caller.nodes):
            for caller in own, tr.caller:  # either may be new, or have been idle since a restore
                await caller.read_version("read_index")
        if not own.nodes.shares_cluster(tr.caller.nodes):
            msg = f"the transaction is of another database than the queue; {WAY_OUT}"
            raise ValueError(msg)
        return await step(tr)

    @inspect.markcoroutinefunction
    def put(
        self,
        value: Any,
        *,
        delay: Seconds = 0,
        key: Key = None,
        remember: Seconds = 0,
        tr: AsyncTransaction | None = None,
    ) -> Coroutine[Any, Any, str | None]:
        """
        Enqueue a job, and return its id, or None if its ``key`` makes it a duplicate.

        Args:
            value: The payload, which the worker gets as `Job.value`.
            delay: Seconds before the job may run. This machine's clock sets the due time, and a worker's checks it.
            key: A deduplication key. No job is added while a job with this key waits, runs or is a dead letter.
            remember: Seconds for which ``key`` still rejects duplicates after this job has finished.
            tr: The job is enqueued if and when this transaction commits. By default it is the running one, if any.
        """
        if value is None:
            msg = "a job needs a value other than None"
            raise TypeError(msg)
        stored = encode_value(self.db.codec, (QUEUES, self.name), value)
        delay_s, remember_s = _duration("delay", delay), _duration("remember", remember)
        packed = b"" if key is None else Subspace().pack(key)
        if len(packed) > KEY_BYTES_MAX or (remember_s and not packed):
            msg = f"a job's key may have {KEY_BYTES_MAX} bytes, not {len(packed)}" if packed else "remember needs a key"
            raise InvalidRequestError(msg)
        remember_s = remember_s and max(remember_s, KEY_TTL[0])
        due = job_clock.wall() + delay_s
        step = partial(self._jobs.put, stored=stored, due=due, delayed=delay_s > 0, key=packed, remember_s=remember_s)
        return self._within(tr, "put", step)

    # --- workers ------------------------------------------------------------------------------------------------------

    def _new_taker(self, *, ahead: bool) -> Taker:
        return Taker(self.db.client, self._jobs, self._ttl, self._stop, ahead=ahead)

    def _idle_taker(self) -> Taker | None:
        with contextlib.suppress(IndexError):
            while (taker := self._takers.pop()).process != os.getpid():
                pass  # of the parent of a fork
            return taker
        return None

    async def take(self, timeout: Seconds | None = None) -> Job | None:  # noqa: ASYNC109 - None is an answer
        """
        Wait for a job and claim it until `finish`, `fail` or `close`. `work` does all of that, and is faster.

        Returns None if no job arrives within ``timeout`` seconds; 0 does not wait. Without a timeout, the wait
        continues through outages.
        """
        wait_s = timeout_of(timeout)
        taker = self._idle_taker() or self._new_taker(ahead=False)
        try:
            return await taker.take(wait_s)
        finally:
            self._takers.append(taker)
            if self._closed:
                await self.close()

    @inspect.markcoroutinefunction
    def finish(self, job: Job, *, tr: AsyncTransaction | None = None) -> Coroutine[Any, Any, None]:
        """
        Acknowledge a job as done. With ``tr``, this commits together with that transaction's writes.

        Raises:
            JobLostError: The job was already finished or requeued. The commit raises this, and writes nothing.
        """
        claim, tr = self._jobs.claim_of(job), _joined(tr, self._joins)
        if claim.transaction is not None and claim.transaction != getattr(tr, "client", None):
            msg = "work finishes a job itself, together with the handler's writes: just return from the handler"
            raise ValueError(msg)
        return self._within(tr, "finish", partial(self._jobs.finish, claim=claim))

    @inspect.markcoroutinefunction
    def fail(
        self, job: Job, error: BaseException | str, *, retry: bool = True, tr: AsyncTransaction | None = None
    ) -> Coroutine[Any, Any, None]:
        """
        Mark a job's attempt as failed, so that the job is retried later.

        After its last attempt, or with ``retry=False``, the job becomes a dead letter. The failure commits together
        with ``tr``, or else with the running transaction. A handler of `work` must pass ``tr`` if it has written and
        asks for a retry, which would repeat those writes.
        """
        claim = self._jobs.claim_of(job)
        if not (retry and claim.transaction is not None and claim.transaction.has_writes):
            tr = _joined(tr, self._joins)
        if claim.transaction is not None and claim.transaction != getattr(tr, "client", None):
            msg = "a job of work fails with its handler's transaction: pass tr=tr to keep its writes, or just raise"
            raise ValueError(msg)
        return self._within(tr, "fail", partial(self._jobs.fail, claim=claim, error=error, retry=retry))

    async def work(self, handler: Handler, *, idle: Seconds | None = None, job_timeout: Seconds | None = None) -> int:
        """
        Await ``handler(tr, job)`` for one job at a time until `stop`, and return the number of finished jobs.

        The worker keeps running through outages.

        Args:
            handler: The async function that runs a job. Its writes commit exactly once, together with the job's
                completion; other side effects may be repeated. If it raises, nothing is written, and the job is retried
                later. Only KeyboardInterrupt, SystemExit and the cancellation of this call also end the worker.
            idle: Seconds without a job after which to return; 0 returns as soon as no job waits.
            job_timeout: Seconds after which a handler is cancelled, and its attempt fails with `JobLostError`.
        """
        if not inspect.iscoroutinefunction(handler) and not inspect.iscoroutinefunction(type(handler).__call__):
            msg = f"{handler!r} is no async function: write async def, or use connect and Queue"
            raise TypeError(msg)
        must_take_two(handler)
        return await self._work(handler, idle, job_timeout, cancel=True)

    async def _work(self, handler: Handler, idle: Seconds | None, job_timeout: Seconds | None, *, cancel: bool) -> int:
        worker = Worker(self.db, self.name, self._jobs, self._new_taker(ahead=True))
        if job_timeout is not None:
            if not (timeout_s := _duration("job_timeout", job_timeout)):
                msg = "job_timeout must be above 0; None is no limit"
                raise InvalidRequestError(msg)
            handler = worker.limited(handler, timeout_s, cancel=cancel)
        return await worker.run(handler, timeout_of(idle))

    # --- operators ----------------------------------------------------------------------------------------------------

    async def stats(self) -> QueueStats:
        """Return the queue's job counts and its oldest waiting job. The cost does not grow with the queue."""
        return await self.db.client.run(self._jobs.stats)

    async def dead(self, *, after: str | None = None, limit: int = 100) -> list[Job]:
        """Return dead letters in enqueue order. For the next page, pass the last job's id as ``after``."""
        return await self.db.client.run(partial(self._jobs.dead, after=after, limit=limit))

    async def retry(self, job_id: str) -> bool:
        """Requeue a dead letter at the end of the queue, with its attempts reset. Returns whether it existed."""
        return await self._within(None, "retry", partial(self._jobs.unbury, name=job_id, retry=True))

    async def discard(self, job_id: str) -> bool:
        """Delete a dead letter, and return whether it existed. This also works while the store is over its quota."""
        step = partial(self._jobs.unbury, name=job_id, retry=False)
        with contextlib.suppress(QuotaExceededError):
            return await self._within(None, "discard", step)
        return await self.db.client.run(partial(step, at_quota=True))


def _joined(tr: AsyncTransaction | None, kind: type) -> Any:
    """The given or the running transaction. A blocking queue does its steps here too."""
    found = given_or_running(tr, kind)
    return getattr(found, "transaction", found) if tr is None else tr


def must_take_two(handler: Callable[..., object]) -> None:
    """Refuse a handler with which every job would become a dead letter."""
    try:
        with contextlib.suppress(ValueError):  # it has no signature
            signature(handler, follow_wrapped=False).bind(None, None)
    except TypeError:
        msg = f"{handler!r} must take a transaction and a job: def handler(tr, job)"
        raise TypeError(msg) from None


def _duration(name: str, given: Seconds) -> float:
    try:
        seconds = timeout_of(given)
    except TypeError, InvalidRequestError:
        seconds = math.nan
    if seconds is None or not 0 <= seconds <= KEY_TTL[1]:
        msg = f"{name} must be seconds or a timedelta, from 0 to ten years, not {given!r}"
        raise InvalidRequestError(msg)
    return seconds
