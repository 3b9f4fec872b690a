"""The time limit that a task can catch: a signal interrupts a blocking task, and an async one is cancelled."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import threading
import time
import traceback
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final

from kvorum_client.tasks._attempt.stopwatch import SLOW_S, Stopwatch
from kvorum_client.toolkit import monotonic

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from types import FrameType

AGAIN_S: Final = 0.02
"""The time after which a signal that has raised nothing is sent again."""

_present: Final[ContextVar[SoftTimeout | None]] = ContextVar("the soft timeout of a job", default=None)
_on_loop: Final[set[SoftTimeout]] = set()


class SoftTimeoutError(Exception):
    """A task has run for its ``soft_timeout``. It is no TimeoutError, which code around sockets would swallow."""


def credit_others(seconds: float) -> None:
    """The async job of this context has blocked the loop for so long."""
    for each in _on_loop - {_present.get()}:
        each.credit(seconds)


def _is_counting_reads(frame: FrameType | None) -> bool:
    """An exception there would leave a read of ``tr`` open for ever, for the commit and for the hard timeout."""
    names = [each.f_code.co_qualname for each, _ in traceback.walk_stack(frame)]
    return names[:1] == ["Transaction._ask"] or "_Attempt._on_read" in names


class SoftTimeout(Stopwatch):
    """That of one attempt. It runs only during `call` or `acall`, so it never interrupts a hook or the commit."""

    def __init__(self, seconds: float, *, is_async: bool) -> None:
        super().__init__(seconds, monotonic if is_async else time.monotonic)

    def _left_s(self) -> float:
        return SLOW_S if (deadline := self.deadline) is None else deadline - self._clock()

    def _error(self) -> SoftTimeoutError:
        return SoftTimeoutError(f"the task ran for longer than its soft_timeout of {self.seconds:g} s")

    def call(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Only the main thread gets signals, and a worker's child calls its tasks there."""
        if threading.current_thread() is not threading.main_thread() or not hasattr(signal, "pthread_kill"):
            return function(*args, **kwargs)
        number = signal.SIGRTMAX - 2 if hasattr(signal, "SIGRTMAX") else signal.SIGUSR2
        thread, over, is_armed, is_due = threading.get_ident(), threading.Event(), False, False

        def interrupt(_: int, frame: FrameType | None) -> None:
            nonlocal is_armed
            if is_armed and is_due and not _is_counting_reads(frame):
                is_armed = False
                raise self._error()

        def watch() -> None:
            nonlocal is_due
            while (left_s := self._left_s()) > 0:
                if over.wait(left_s):
                    return
            is_due = True
            # A signal that comes just before a system call does not interrupt it.
            while not over.is_set():
                if is_armed:
                    signal.pthread_kill(thread, number)
                over.wait(AGAIN_S)

        timer = threading.Thread(target=watch, name="kvorum soft timeout", daemon=True)
        signal.signal(number, interrupt)  # it stays, since a late signal would end the process
        self.mark("start")
        timer.start()
        try:
            is_armed = True
            return function(*args, **kwargs)
        finally:
            is_armed = False
            over.set()
            timer.join()

    async def acall(self, function: Callable[..., Awaitable[Any]], /, *args: Any, **kwargs: Any) -> Any:
        """The task sees CancelledError; if it lets that out, the attempt fails with SoftTimeoutError."""
        loop, timeout = asyncio.get_running_loop(), asyncio.timeout(None)
        timer: asyncio.TimerHandle

        def watch() -> None:
            nonlocal timer
            if (left_s := self._left_s()) > 0:
                timer = loop.call_later(left_s, watch)
            else:
                timeout.reschedule(0)

        self.mark("start")
        timer = loop.call_later(self.seconds, watch)
        token = _present.set(self)
        _on_loop.add(self)
        try:
            async with timeout:
                return await function(*args, **kwargs)
        except TimeoutError as problem:
            if timeout.expired():
                raise self._error().with_traceback((problem.__cause__ or problem).__traceback__) from None
            raise
        finally:
            timer.cancel()
            _on_loop.discard(self)
            with contextlib.suppress(ValueError):  # closed by the garbage collector
                _present.reset(token)
