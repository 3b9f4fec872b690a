"""The event loop of one simulated process: its callbacks end with it, and wait while it is paused or blocked."""

from __future__ import annotations

import asyncio
import types
from typing import TYPE_CHECKING, Any, TypeVarTuple

from kvorum_sim.loop import BareLoop

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Generator
    from contextvars import Context

    from kvorum_sim.loop import VirtualLoop

Ts = TypeVarTuple("Ts")


def _wake(waiting: asyncio.Future[None]) -> None:
    if not waiting.cancelled():  # as it is if the task's timeout has run out during the pause
        waiting.set_result(None)


def _unless_cancelled(handle: asyncio.Handle, callback: Callable[..., object], args: tuple[object, ...]) -> None:
    """Run a callback that was held. As in asyncio, its handle can be cancelled until the callback has begun."""
    if not handle.cancelled():
        callback(*args)


class ProcessLoop(BareLoop):
    """Runs the callbacks and tasks of one process on the virtual loop."""

    def __init__(self, loop: VirtualLoop) -> None:
        self._loop = loop
        self.time = loop.time  # type: ignore[method-assign]
        self.alive = True
        self.ends_process: Callable[[Exception], bool] = lambda _: False
        """Hears of each error that nobody has caught. If the error does not end the process, it ends the run."""
        self.paused = False
        self.resumed_at = 0.0
        self.blocked = False
        self.blocked_until = 0.0
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self._held: list[tuple[Callable[..., object], tuple[object, ...]]] = []

    def call_soon(
        self, callback: Callable[[*Ts], object], *args: *Ts, context: Context | None = None
    ) -> asyncio.Handle:
        """As asyncio's."""
        return self._loop.call_soon(self._run, callback, args, context=context)

    def call_later(
        self, delay: float, callback: Callable[[*Ts], object], *args: *Ts, context: Context | None = None
    ) -> asyncio.TimerHandle:
        """As asyncio's."""
        return self._loop.schedule(self._loop.now + delay, self._run, (callback, args), context)

    def call_at(
        self, when: float, callback: Callable[[*Ts], object], *args: *Ts, context: Context | None = None
    ) -> asyncio.TimerHandle:
        """As asyncio's."""
        return self._loop.schedule(when, self._run, (callback, args), context)

    def create_future(self) -> asyncio.Future[Any]:
        """As asyncio's."""
        return self._loop.create_future()

    def create_task[T](  # type: ignore[override]
        self, coro: Coroutine[Any, Any, T], *, name: str | None = None, context: Context | None = None
    ) -> asyncio.Task[T]:
        """Create a task that ends with the process and waits while it is paused."""

        async def run() -> T:  # from Python 3.12 on, a task takes no generator
            try:
                return await self._steps(coro)
            except Exception as error:
                if self.ends_process(error):
                    raise asyncio.CancelledError from error
                raise

        task = self._loop.create_task(run(), name=name, context=context)
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)
        return task

    def end_tasks(self) -> None:
        """The process has crashed: end its tasks."""
        for task in list(self._tasks):
            task.cancel()

    def _waits(self) -> bool:
        return (self.paused or self.blocked) and self.alive

    @types.coroutine
    def _steps[T](self, coro: Coroutine[Any, Any, T]) -> Generator[Any, None, T]:
        error: BaseException | None = None
        while True:
            try:
                while self._waits():
                    waiting = self._loop.create_future()
                    self._held.append((_wake, (waiting,)))
                    yield from waiting
                if not self.alive:
                    error = error or asyncio.CancelledError()
            except asyncio.CancelledError as cancelled:
                error = cancelled
            try:
                waited = coro.send(None) if error is None else coro.throw(error)
            except StopIteration as stop:
                return stop.value  # type: ignore[no-any-return]
            error = None
            try:
                yield waited
            except GeneratorExit:
                raise
            except BaseException as thrown:  # noqa: BLE001 - handed on to the coroutine
                error = thrown

    def get_debug(self) -> bool:
        """Off."""
        return False

    def resume(self) -> None:
        """End a pause and run what is due."""
        self.paused = False
        self._release()

    def block(self, seconds: float) -> None:
        """Run no further callback for this long, as after a slow system call. Unlike a pause, this cuts no link."""
        self.blocked_until = max(self.blocked_until, self._loop.now) + seconds
        self.blocked = True
        self._loop.call_at(self.blocked_until, self._unblock, self.blocked_until)

    def _unblock(self, due: float) -> None:
        if due == self.blocked_until:
            self.blocked = False
            self._release()

    def _release(self) -> None:
        self.resumed_at = self._loop.time()
        held, self._held = self._held, []
        for callback, args in held:
            self._loop.call_soon(self._run, callback, args)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """As asyncio's."""
        if not self.ends_process(context["exception"]):
            self._loop.call_exception_handler(context)

    def call_now(self, callback: Callable[..., object], *args: object) -> None:
        """Run code of this process. What the code raises may end the process."""
        try:
            callback(*args)
        except Exception as error:
            if not self.ends_process(error):
                raise

    def now_or_held(self, callback: Callable[..., object], *args: object) -> None:
        """Run a callback now, or when the pause is over."""
        if self.paused or self.blocked:
            self._held.append((callback, args))
        elif self.alive:
            self.call_now(callback, *args)

    def _run(self, callback: Callable[..., object], args: tuple[object, ...]) -> None:
        if self.paused or self.blocked:
            self._held.append((_unless_cancelled, (self._loop.current, callback, args)))
        elif self.alive:
            self.call_now(callback, *args)
