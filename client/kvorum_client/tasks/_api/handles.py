"""A job and a queue by their names. Each call has a twin for asyncio, whose name begins with ``a``."""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Protocol, cast

from kvorum_client._base.outage import Outage
from kvorum_client._jobs import job_clock
from kvorum_client.database import KvorumError, outside_transaction
from kvorum_client.database.transactions.running import must_be_outside
from kvorum_client.tasks._api import waiters
from kvorum_client.tasks._stored import purging
from kvorum_client.tasks._stored.records import FINISHED, JobInfo, JobNotFoundError, current
from kvorum_client.tasks._stored.store import Store, inline
from kvorum_client.toolkit import monotonic, on_loop, timeout_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine

    from kvorum_client.backends.connection import Connection
    from kvorum_client.tasks._stored.records import TaskQueueStats
    from kvorum_client.toolkit import Seconds


FRESH_S: Final = 0.1
"""So soon after its enqueue, a job's result is awaited without a read. Later, a watch would have much to catch up."""
EXPIRY_S: Final = 0.5
"""So long after a job's expiry, a waiter stops relying on a worker to cancel the job."""


class JobFailedError(KvorumError):
    """The job has no result: it failed for good (a dead letter), or it was cancelled."""


class _App(Protocol):
    """What handles need of `Tasks`."""

    connection: Connection

    @property
    def store(self) -> Store: ...
    def _now[T](self, step: Callable[..., Awaitable[T]]) -> T: ...
    def _later[T](self, call: str, step: Callable[..., Awaitable[T]]) -> Coroutine[Any, Any, T]: ...


async def _step[T](app: _App, step: Callable[..., Awaitable[T]], *args: Any, **kwargs: Any) -> T:
    return await app.connection.db.client.run(lambda tr: step(app.store, tr, *args, **kwargs))


def _change[T](app: _App, step: Callable[..., Awaitable[T]], **kwargs: Any) -> T:
    """Do a step that writes. It joins the running transaction."""
    return app._now(partial(step, **kwargs))  # noqa: SLF001 - of this package


async def _achange[T](app: _App, step: Callable[..., Awaitable[T]], **kwargs: Any) -> T:
    return await app._later(f"a{step.__name__}", partial(step, **kwargs))  # noqa: SLF001 - of this package


def _patience(timeout: Seconds | None) -> float | None:
    if timeout is None and current.get() is not None:
        msg = "inside a task, result needs a timeout: the other job may be waiting for this one's slot"
        raise RuntimeError(msg)
    return timeout_of(timeout)


def _why_no_result(info: JobInfo) -> str:
    if info.state != "cancelled":
        return f"is a dead letter: {info.error}"
    if info.error and info.error.startswith(("it expired ", "it waited ")):
        return f"was cancelled: {info.error}"
    return "was cancelled"


class JobHandle[R]:
    """A handle to one job, to get its result, or to cancel, retry or delete it. `Task.enqueue` returns one."""

    def __init__(self, app: _App, job_id: str) -> None:
        self.id = job_id
        self._app = app
        self._enqueued: tuple[Store, int, float] | None = None
        """Where, at which version and when this handle's enqueue has made the job."""

    def __repr__(self) -> str:
        return f"JobHandle({self.id!r})"

    async def _info(self) -> JobInfo:
        return self._found(await _step(self._app, Store.info, self.id))

    def _found(self, info: JobInfo | None) -> JobInfo:
        if info is None:
            msg = f"there is no job {self.id!r:.200}: it was deleted or purged, or its transaction has not committed"
            raise JobNotFoundError(msg)
        return info

    async def _finished(self) -> JobInfo:
        client, store = self._app.connection.db.client, self._app.store
        enqueued, self._enqueued = self._enqueued, None
        if enqueued is not None and enqueued[0] is store and monotonic() < enqueued[2] + FRESH_S:
            record = await waiters.end_of(client, store, self.id, enqueued[1], is_behind=True)
            if record is not None and record["state"] == "done" and record.get("result") is not True:
                return JobInfo(record, store.codec, None, inline(record, "result"))
        return await self._read_and_wait()

    async def _read_and_wait(self) -> JobInfo:
        client, store = self._app.connection.db.client, self._app.store
        while True:
            tr = client.transaction()
            if (info := self._found(await store.info(tr, self.id))).state in FINISHED:
                return info
            record, version = None, await tr.get_read_version()
            left_s = -1 if info.expires_at is None else info.expires_at + EXPIRY_S - job_clock.wall()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(left_s if left_s > 0 else None):
                    record = await waiters.end_of(client, store, self.id, version)
            if record is not None and record.get("result") is not True:
                return JobInfo(record, store.codec, None, inline(record, "result"))

    async def _result(self, seconds: float | None) -> R:
        info = await self._info() if seconds is not None and seconds <= 0 else await self._wait(seconds)
        if info is None or info.state not in FINISHED:
            msg = f"job {self.id} has not finished within {seconds:g} s"
            if self._app.connection.db.client.cluster_version is None:
                msg += "; no node has answered yet"
            raise TimeoutError(msg)
        if info.state != "done":
            msg = f"job {self.id} of {info.task} {_why_no_result(info)}"
            raise JobFailedError(msg)
        return cast("R", info.result)

    async def _wait(self, seconds: float | None) -> JobInfo | None:
        outage = Outage(self._app.connection.db.client, "a job's result waits for the cluster: %s")
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while True:
                    try:
                        return await self._finished()
                    except KvorumError as problem:
                        if not outage.waits_out(problem):
                            raise
                        await asyncio.sleep(outage.pause_s(problem))
        return None

    def _apart_if_own(self) -> contextlib.AbstractContextManager[None]:
        """A job that cancels itself loses its transaction, so that cannot hold the cancellation."""
        return outside_transaction() if getattr(current.get(), "id", None) == self.id else contextlib.nullcontext()

    def info(self) -> JobInfo:
        """Return the job's current state, attempts, error, times and result. May raise JobNotFoundError."""
        return self._app.connection.run(self._info())

    async def ainfo(self) -> JobInfo:
        """Return the job's current state, attempts, error, times and result. Async version of `info`."""
        return await self._app.connection.arun(self._info())

    def result(self, timeout: Seconds | None = None) -> R:
        """
        Wait for the job to finish, and return the task's return value.

        The wait continues through outages. Inside a task, ``timeout`` is required.

        A task that gives no ``timeout`` gets RuntimeError, because the other job may be waiting for that task's slot.

        With ``timeout=0``, the call makes one read, and an outage raises as for any read.

        Any number of threads and coroutines may wait. In one process they share at most four watches for each database,
        and these watches share one connection.

        Raises:
            JobFailedError: The job is a dead letter, or was cancelled.
            JobNotFoundError: The job does not exist.
            TimeoutError: The job has not finished within ``timeout`` seconds.
        """
        return self._app.connection.run(on_loop(self._result(_patience(timeout))))

    async def aresult(self, timeout: Seconds | None = None) -> R:  # noqa: ASYNC109 - the twin of `result`
        """Wait for the job to finish, and return the task's return value. Async version of `result`."""
        return await self._app.connection.arun(self._result(_patience(timeout)))

    def cancel(self) -> bool:
        """
        Cancel the job unless it has finished, and return whether it was cancelled.

        A cancelled job gets no result, and the writes to its ``tr`` are not committed.
        """
        with self._apart_if_own():
            return _change(self._app, Store.cancel, job_id=self.id)

    async def acancel(self) -> bool:
        """Cancel the job unless it has finished, and return whether it was cancelled. Async version of `cancel`."""
        with self._apart_if_own():
            return await _achange(self._app, Store.cancel, job_id=self.id)

    def retry(self) -> bool:
        """
        Requeue a dead, cancelled or delayed job now, and return whether it was requeued.

        The job is not requeued while another job has its deduplication key.

        A job that waits for other jobs is not requeued either. Nor is a job whose predecessor is still dead, cancelled
        or gone.

        An expired job is requeued, and then no longer expires.
        """
        return _change(self._app, Store.retry, job_id=self.id)

    async def aretry(self) -> bool:
        """
        Requeue a dead, cancelled or delayed job now, and return whether it was requeued.

        Async version of `retry`.
        """
        return await _achange(self._app, Store.retry, job_id=self.id)

    def delete(self) -> bool:
        """
        Delete the finished job with its arguments and its result, and return whether it existed.

        Its followers keep their copies of the result until they are done.

        Raises:
            ValueError: The job has not finished. Or it is cancelled, and still keeps two jobs with its key in order.
        """
        while (existed := _change(self._app, Store.delete, job_id=self.id)) is None:
            pass
        return existed

    async def adelete(self) -> bool:
        """Delete the finished job, and return whether it existed. Async version of `delete`."""
        while (existed := await _achange(self._app, Store.delete, job_id=self.id)) is None:
            pass
        return existed


class TaskQueue:
    """A handle to a named queue of jobs, to inspect, pause or purge it. `Tasks.queue` returns one."""

    def __init__(self, app: _App, name: str) -> None:
        self.name = name
        self._app = app

    async def _purge(self, states: tuple[str, ...]) -> int:
        must_be_outside("purging or deleting a queue")
        return await purging.purge(self._app.connection.db.client, self._app.store, self.name, states)

    async def _delete(self) -> None:
        await _step(self._app, Store.must_be_empty, self.name)
        await self._purge(("done", "cancelled"))
        while await _step(self._app, purging.forget_totals, self.name):
            pass
        await _step(self._app, Store.forget, self.name)

    async def _jobs(self, state: str, limit: int) -> list[JobInfo]:
        if limit < 0:
            msg = f"limit must be 0 or more, not {limit}"
            raise ValueError(msg)
        return (await _step(self._app, Store.listing, self.name, state, limit or 1))[:limit]

    def stats(self) -> TaskQueueStats:
        """Return the number of the queue's jobs in each state."""
        return self._app.connection.run(_step(self._app, Store.stats, self.name))

    async def astats(self) -> TaskQueueStats:
        """Return the number of the queue's jobs in each state. Async version of `stats`."""
        return await self._app.connection.arun(_step(self._app, Store.stats, self.name))

    def jobs(self, state: str, limit: int = 100) -> list[JobInfo]:
        """
        Return up to ``limit`` of the queue's jobs in a state. These are the first jobs, or the latest finished.

        The call loads about 64 MiB of large arguments and results. It lists the remaining jobs too, but their
        ``arguments`` or ``result`` raises ValueError. Call `JobHandle.info` for those jobs.
        """
        return self._app.connection.run(self._jobs(state, limit))

    async def ajobs(self, state: str, limit: int = 100) -> list[JobInfo]:
        """Return up to ``limit`` of the queue's jobs in a state. Async version of `jobs`."""
        return await self._app.connection.arun(self._jobs(state, limit))

    def pause(self) -> None:
        """Pause the queue, so that workers claim no more of its jobs. Jobs already claimed continue."""
        _change(self._app, Store.pause, queue=self.name)

    async def apause(self) -> None:
        """Pause the queue, so that workers claim no more of its jobs. Async version of `pause`."""
        await _achange(self._app, Store.pause, queue=self.name)

    def resume(self) -> None:
        """Resume a paused queue, so that workers claim its jobs again."""
        _change(self._app, Store.pause, queue=self.name, paused=False)

    async def aresume(self) -> None:
        """Resume a paused queue, so that workers claim its jobs again. Async version of `resume`."""
        await _achange(self._app, Store.pause, queue=self.name, paused=False)

    def purge(self, *states: str) -> int:
        """
        Delete the queue's jobs in these states, and return their number.

        The default states are ``waiting`` and ``delayed``. Purging also works while the store is over its quota.

        The queue is paused while its waiting jobs are deleted, so that workers begin none of them. Jobs that are
        enqueued meanwhile may stay. If the purging process dies, the pause ends after ten seconds.

        With the default states, the queue's followers are deleted together with their predecessors. Running jobs
        continue, but their followers in this queue are deleted.
        """
        return self._app.connection.run(on_loop(self._purge(states)))

    async def apurge(self, *states: str) -> int:
        """Delete the queue's jobs in these states, and return their number. Async version of `purge`."""
        return await self._app.connection.arun(self._purge(states))

    def delete(self) -> None:
        """
        Delete the queue and its results, and remove it from lists and metrics.

        Raises:
            ValueError: The queue has unfinished jobs or dead letters.
        """
        self._app.connection.run(on_loop(self._delete()))

    async def adelete(self) -> None:
        """Delete the queue and its results, and remove it from lists and metrics. Async version of `delete`."""
        await self._app.connection.arun(self._delete())
