"""The time limit that a task can catch: a signal interrupts a blocking task, and an async one is cancelled."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import sys
import threading
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final

from kvorum_client.tasks._attempt.stopwatch import SLOW_S, Stopwatch
from kvorum_client.toolkit import monotonic
from kvorum_idl import clock

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator
    from types import FrameType

    from kvorum_client.tasks._attempt.stopwatch import Mark
    from kvorum_client.tasks._stored.records import JobInfo

AGAIN_S: Final = 0.02
"""The time after which a signal that has raised nothing is sent again."""

SIGNAL: Final = signal.SIGRTMAX - 2 if hasattr(signal, "SIGRTMAX") else getattr(signal, "SIGUSR2", 0)

_present: Final[ContextVar[SoftTimeout | None]] = ContextVar("the soft timeout of a job", default=None)
_on_loop: Final[set[SoftTimeout]] = set()


class SoftTimeoutError(Exception):
    """
    Raised inside a task that has exceeded its ``soft_timeout``.

    It is not a TimeoutError, because networking code would swallow that.
    """


def credit_others(seconds: float) -> None:
    """The async job of this context has blocked the loop for so long."""
    for each in _on_loop - {_present.get()}:
        each.credit(seconds)


class SoftTimeout(Stopwatch):
    """That of one attempt. It runs only during `call` or `acall`, so it never interrupts a hook or the commit."""

    def __init__(self, seconds: float, job: JobInfo, *, is_async: bool) -> None:
        super().__init__(seconds, monotonic if is_async else clock.monotonic)
        self._job = job
        self._is_armed = False
        """The task runs, and has not been interrupted yet."""
        self._is_due = False
        self._thread = 0
        self._is_reading = False
        """That thread is inside a read of the task's transaction."""

    def _left_s(self) -> float:
        return SLOW_S if (deadline := self.deadline) is None else deadline - self._clock()

    def _error(self) -> SoftTimeoutError:
        return SoftTimeoutError(f"the task ran for longer than its soft_timeout of {self.seconds:g} s")

    def mark(self, mark: Mark) -> None:
        """A loop of reads is nearly always inside of one, so a signal from the timer would rarely come between two."""
        is_own = threading.get_ident() == self._thread
        if is_own and mark == "wait":
            self._is_reading = True
        super().mark(mark)
        if is_own and mark == "resume":
            self._is_reading = False
            self._signal()

    def _signal(self) -> None:
        if self._is_armed and self._is_due:
            signal.pthread_kill(self._thread, SIGNAL)

    def _interrupt(self, _number: int, _frame: FrameType | None) -> None:
        """Raise the soft timeout, but not in a transaction's read: one that never ended would stop the hard timeout."""
        if self._is_armed and self._is_due and not self._is_reading:
            self._is_armed, self._job.soft_timed_out = False, True
            raise self._error()

    @contextlib.contextmanager
    def _rearmed_if_dropped(self) -> Iterator[None]:
        """Python drops an error that is raised in a finalizer, and those can run at any point of a task."""
        previous = sys.unraisablehook

        def hear(dropped: sys.UnraisableHookArgs) -> None:
            if dropped.exc_type is SoftTimeoutError:
                self._is_armed = True
            else:
                previous(dropped)

        sys.unraisablehook = hear
        try:
            yield
        finally:
            if sys.unraisablehook is hear:
                sys.unraisablehook = previous

    def call(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Only the main thread gets signals, and a worker's child calls its tasks there."""
        if threading.current_thread() is not threading.main_thread() or not hasattr(signal, "pthread_kill"):
            return function(*args, **kwargs)
        self._thread, over, self._is_due = threading.get_ident(), threading.Event(), False

        def watch() -> None:
            while (left_s := self._left_s()) > 0:
                if over.wait(left_s):
                    return
            self._is_due = True
            # A signal that comes just before a system call does not interrupt it.
            while not over.is_set():
                self._signal()
                over.wait(AGAIN_S)

        timer = threading.Thread(target=watch, name="kvorum soft timeout", daemon=True)
        signal.signal(SIGNAL, self._interrupt)  # it stays, since a late signal would end the process
        self.mark("start")
        timer.start()
        with self._rearmed_if_dropped():
            try:
                self._is_armed, self._job.soft_timed_out = True, False
                return function(*args, **kwargs)
            finally:
                self._is_armed = False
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
                self._job.soft_timed_out = True
                timeout.reschedule(0)

        self.mark("start")
        self._job.soft_timed_out = False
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
