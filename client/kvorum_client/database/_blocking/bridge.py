"""Runs the coroutines of a recipe for a caller without asyncio; `toolkit` says what they may await."""

from __future__ import annotations

import asyncio
import inspect
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar, cast

from kvorum_client._base.inline import here
from kvorum_client.database._aio.aio_transaction import AsyncTransaction
from kvorum_client.database._blocking.blocking import Database
from kvorum_client.database._blocking.blocking_leases import Lock
from kvorum_client.database._blocking.blocking_transaction import OneAtATime, Transaction

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Coroutine, Iterator

    from kvorum_client.database._aio.leases import AsyncLock
    from kvorum_client.database._blocking.loop_thread import LoopThread

T = TypeVar("T")

_Errand: TypeAlias = "tuple[Callable[[], Any], asyncio.Future[tuple[Any, BaseException | None]]]"
"""A function for the caller's thread, and where its result or its exception goes."""

_errands: ContextVar[asyncio.Queue[_Errand | None]] = ContextVar("errands")


class Bridge:
    """What the blocking face of a recipe has of its database. It goes on working in a forked child."""

    def __init__(self, db: Database) -> None:
        given: object = db
        if not isinstance(given, Database):
            msg = f"this needs what connect gives (with connect_async, take the Async class), not {type(db).__name__}"
            raise TypeError(msg)
        self._blocking = db
        self.db = db.db
        """For the logic."""

    @property
    def thread(self) -> LoopThread:
        """The loop of this process."""
        return self._blocking._thread  # noqa: SLF001 - of this package

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Run logic that calls no handler: in this thread, where that is possible."""
        return self.thread.run(work)

    def call(self, work: Coroutine[Any, Any, T]) -> T:
        """Run all of it on the loop; an interrupt cancels it."""
        return self.thread.call(work)

    async def arun(self, work: Coroutine[Any, Any, T]) -> T:
        """Like `call`, for a caller on any event loop."""
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, self.thread.loop))

    def iterate(self, items: AsyncIterator[T]) -> Iterator[T]:
        """Go through an async iterator on the loop; it stays with this process."""
        thread = self.thread

        async def following() -> list[T]:
            async for item in items:
                return [item]
            return []

        while found := thread.call(following()):
            yield found[0]

    def lock(self, lock: AsyncLock) -> Lock:
        """The same lock for code without asyncio."""
        return Lock(lock, self.thread)

    def drive(self, work: Coroutine[Any, Any, T]) -> T:
        """Like `run`, for logic that awaits a `handler`; it must not do that inside of `on_loop`."""
        thread = self.thread
        if thread.selector is not None:
            return thread.run(work)
        task, errands = thread.call(_begin(work))  # beside gevent, and on Windows
        try:
            while (errand := thread.call(errands.get())) is not None:
                function, answer = errand
                try:
                    outcome: tuple[Any, BaseException | None] = function(), None
                except BaseException as problem:  # noqa: BLE001 - raised in the logic
                    outcome = None, problem
                thread.loop.call_soon_threadsafe(_answer, answer, outcome)
        except BaseException:
            thread.call(_cancel(task))
            raise
        result, raised = task.result()
        if raised is not None:
            raise raised
        return cast("T", result)

    def handler(self, function: Callable[..., T]) -> Callable[..., Coroutine[Any, Any, T]]:
        """A program's function as logic awaits it. It runs in the thread of `drive`, with blocking transactions."""

        def blocking(*arguments: Any) -> T:
            result = function(
                *(Transaction(a, OneAtATime(self.thread)) if isinstance(a, AsyncTransaction) else a for a in arguments)
            )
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


async def _outcome(work: Coroutine[Any, Any, T]) -> tuple[Any, BaseException | None]:
    """A task that ended with a handler's SystemExit would end its event loop."""
    try:
        return await work, None
    except BaseException as problem:  # noqa: BLE001 - raised in the caller's thread
        return None, problem


async def _begin(work: Coroutine[Any, Any, T]) -> tuple[asyncio.Task[Any], asyncio.Queue[_Errand | None]]:
    errands: asyncio.Queue[_Errand | None] = asyncio.Queue()
    _errands.set(errands)
    task = asyncio.create_task(_outcome(work))
    task.add_done_callback(lambda _: errands.put_nowait(None))
    return task, errands


async def _cancel(task: asyncio.Task[Any]) -> None:
    """Wait until it has given up what it holds: the program may close the database next."""
    task.cancel()
    await asyncio.wait((task,))


async def _send(function: Callable[[], T]) -> T:
    answer: asyncio.Future[tuple[T, BaseException | None]] = asyncio.get_running_loop().create_future()
    _errands.get().put_nowait((function, answer))
    result, problem = await answer
    if problem is not None:
        raise problem
    return result


def _answer(answer: asyncio.Future[T], outcome: T) -> None:
    if not answer.done():
        answer.set_result(outcome)
