"""Runs the coroutines of a recipe for a caller without asyncio; `toolkit` says what they may await."""

from __future__ import annotations

import asyncio
import inspect
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, cast

from kvorum_client._base.inline import here
from kvorum_client.database.blocking import Database
from kvorum_client.database.locks.blocking import Lock
from kvorum_client.database.transactions.aio import AsyncTransaction
from kvorum_client.database.transactions.blocking import OneAtATime, Transaction
from kvorum_client.database.transactions.running import call_running

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Coroutine, Iterator

    from kvorum_client.database.locks.aio import AsyncLock
    from kvorum_client.database.opening.loop_thread import LoopThread


type _Errand = tuple[Callable[[], Any], asyncio.Future[tuple[Any, BaseException | None]]]
"""A function for the caller's thread, and where its result or its exception goes."""


class _Errands(asyncio.Queue[_Errand | None]):
    is_abandoned = False
    """Whether the caller's thread has stopped answering."""


_errands: ContextVar[_Errands] = ContextVar("errands")


class Bridge:
    """Runs a recipe's coroutines on a blocking `Database`, for callers without asyncio. Also works after a fork."""

    def __init__(self, db: Database) -> None:
        given: object = db
        if not isinstance(given, Database):
            msg = f"this needs what connect gives (with connect_async, take the Async class), not {type(db).__name__}"
            raise TypeError(msg)
        self._blocking = db
        self.db = db.db
        """The `AsyncDatabase` for the recipe's coroutines."""

    @property
    def thread(self) -> LoopThread:
        """The background thread that runs kvorum's event loop in this process."""
        return self._blocking._thread  # noqa: SLF001 - of this package

    def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine that awaits no `handler`, and return its result. It runs in this thread where possible."""
        return self.thread.run(work)

    def call[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the background event loop, and return its result. An interrupt cancels the coroutine."""
        return self.thread.call(work)

    async def arun[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the background event loop, and await its result from any event loop."""
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, self.thread.loop))

    def iterate[T](self, items: AsyncIterator[T]) -> Iterator[T]:
        """Return a blocking iterator over an async one, which runs on the background loop. Not usable after a fork."""
        thread = self.thread

        async def following() -> list[T]:
            async for item in items:
                return [item]
            return []

        while found := thread.call(following()):
            yield found[0]

    def lock(self, lock: AsyncLock) -> Lock:
        """Wrap an `AsyncLock` as a blocking `Lock`."""
        return Lock(lock, self.thread)

    def drive[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine that awaits a `handler`, and return its result. It must not await one inside `on_loop`."""
        thread = self.thread
        if thread.selector is not None:
            return thread.run(work)
        return drive_on_loop(thread, work)  # beside gevent, and on Windows

    def handler[T](self, function: Callable[..., T]) -> Callable[..., Coroutine[Any, Any, T]]:
        """
        Wrap a blocking function for a coroutine to await.

        It runs in the thread of `drive`, with a blocking ``tr``.
        """

        def blocking(*arguments: Any) -> T:
            given = [
                Transaction(a, OneAtATime(self.thread)) if isinstance(a, AsyncTransaction) else a for a in arguments
            ]
            tr = next((each for each in given if isinstance(each, Transaction)), None)
            result = function(*given) if tr is None else call_running(tr, function, *given)
            if inspect.iscoroutine(result) or inspect.isgenerator(result):
                result.close()
                msg = f"{function!r} is async or a generator: pass an ordinary function, or use connect_async"
                raise TypeError(msg)
            return result

        async def awaited(*arguments: Any) -> T:
            host = here.host
            if host is None:
                return await _send(lambda: blocking(*arguments))
            try:
                here.host = None  # the function may run an event loop of its own
                return blocking(*arguments)
            finally:
                here.host = host

        return awaited


def drive_on_loop[T](thread: LoopThread, work: Coroutine[Any, Any, T]) -> T:
    """Like `Bridge.drive`, for a coroutine that needs a real task on the event loop."""
    task, errands = thread.call(_begin(work))
    try:
        while (errand := thread.call(errands.get())) is not None:
            function, answer = errand
            try:
                outcome: tuple[Any, BaseException | None] = function(), None
            except BaseException as problem:  # noqa: BLE001 - raised in the logic
                outcome = None, problem
            thread.loop.call_soon_threadsafe(answer.set_result, outcome)
    except BaseException:
        errands.is_abandoned = True
        thread.call(_cancel(task))
        raise
    result, raised = task.result()
    if raised is not None:
        raise raised
    return cast("T", result)


async def _outcome[T](work: Coroutine[Any, Any, T]) -> tuple[Any, BaseException | None]:
    """A task that ended with a handler's SystemExit would end its event loop."""
    try:
        return await work, None
    except BaseException as problem:  # noqa: BLE001 - raised in the caller's thread
        return None, problem


async def _begin[T](work: Coroutine[Any, Any, T]) -> tuple[asyncio.Task[Any], _Errands]:
    _errands.set(errands := _Errands())
    task = asyncio.create_task(_outcome(work))
    task.add_done_callback(lambda _: errands.put_nowait(None))
    return task, errands


async def _cancel(task: asyncio.Task[Any]) -> None:
    """Wait until it has given up what it holds: the program may close the database next."""
    task.cancel()
    await asyncio.wait((task,))


async def _send[T](function: Callable[[], T]) -> T:
    """Nothing can stop the function, so its outcome stands although the caller is cancelled meanwhile."""
    answer: asyncio.Future[tuple[T, BaseException | None]] = asyncio.get_running_loop().create_future()
    _errands.get().put_nowait((function, answer))
    while not answer.done():
        try:
            await asyncio.wait((answer,))
        except asyncio.CancelledError:
            if _errands.get().is_abandoned:
                raise
    result, problem = answer.result()
    if problem is not None:
        raise problem
    return result
