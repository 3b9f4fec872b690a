"""The event loop that ordinary code uses: one thread of this process, for all its databases."""

from __future__ import annotations

import asyncio
import concurrent.futures
import functools
import os
import select
import selectors
import sys
import threading
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base import beside_gevent, inline
from kvorum_client._base.interrupts import Outcome, pass_on, sheltered
from kvorum_client.database.opening import owned
from kvorum_idl.clock import steady

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine


WAITS_FOR_ITSELF: Final = (
    "this would wait for itself: inside a coroutine, use connect_async; in a finalizer, make only simple calls"
)
HAS_ENDED: Final = "the program has ended, and the client's thread with it: make this call earlier, as with atexit"

CANCEL_S: Final = 1.0
"""How long an interrupted thread waits for the loop, which the program's own code may have blocked."""


class _Loop(beside_gevent.RealLoop):
    def _write_to_self(self) -> None:
        """Wake the loop. asyncio swallows every OSError here, also the TimeoutError of a signal handler."""
        try:
            vars(self)["_csock"].send(b"\0")
        except OSError as error:
            pass_on(error)


class _Errand[T](Outcome[T]):
    """A coroutine that the loop runs for a thread."""

    def __init__(self, work: Coroutine[Any, Any, T]) -> None:
        super().__init__()
        self._work = work
        self._task: asyncio.Task[T] | None = None
        self._has_ended = False

    def begin(self) -> None:
        self._task = asyncio.create_task(self._work)
        self._task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Task[T]) -> None:
        self._task = None
        self._has_ended = True
        if task.cancelled():
            self.fail(concurrent.futures.CancelledError())
        elif (error := task.exception()) is not None:
            self.fail(error)  # raised here, it would form a cycle with the task, and keep a dropped watch alive
        else:
            self.settle(task.result)

    def give_up(self, loop: asyncio.AbstractEventLoop) -> None:
        """Cancel the work, and wait until it has heard of that, so that the next call finds its write abandoned."""
        if not self._has_ended:
            heard = threading.Lock()
            heard.acquire()
            loop.call_soon_threadsafe(self._cancel, loop, heard.release)
            heard.acquire(timeout=CANCEL_S)

    def _cancel(self, loop: asyncio.AbstractEventLoop, heard: Callable[[], None]) -> None:
        if self._task is None:
            self._work.close()
        else:
            self._task.cancel()
        loop.call_soon(heard)


class _Interrupted:
    """The host of a finalizer that the garbage collector runs in the thread of the loop."""

    selector: selectors.BaseSelector | None = None

    def __init__(self, loop: asyncio.AbstractEventLoop, spare: LoopThread) -> None:
        self.loop = loop
        self.spare: inline.Host | None = spare
        self.standby: inline.Host = spare

    def call[T](self, work: Coroutine[Any, Any, T]) -> T:
        work.close()
        raise RuntimeError(WAITS_FOR_ITSELF)


class LoopThread:
    """Runs coroutines for threads that wait for them, or for greenlets."""

    spare: inline.Host | None = None

    def __init__(self) -> None:
        if sys.is_finalizing():
            raise RuntimeError(HAS_ENDED)
        self.process = os.getpid()
        self._selector: selectors.BaseSelector | None = None
        if beside_gevent.is_patched():
            self.loop: asyncio.AbstractEventLoop = beside_gevent.RealLoop(beside_gevent.real_selector())
            beside_gevent.start_thread(self._run)
            return
        if hasattr(select, "poll"):
            self._selector = selectors.DefaultSelector()
        self.loop = steady(asyncio.new_event_loop()) if self._selector is None else _Loop(self._selector)
        threading.Thread(target=self._run, name="kvorum client", daemon=True).start()

    @property
    def selector(self) -> selectors.BaseSelector | None:
        """That of the loop, where it can lend its sockets to threads: not on Windows, nor once gevent has patched."""
        return None if beside_gevent.is_patched() else self._selector

    def _run(self) -> None:
        inline.here.runs = self
        asyncio.set_event_loop(self.loop)
        self.loop.run_forever()

    def here(self) -> LoopThread:
        """This one, or in a forked child that of the child."""
        return self if self.process == os.getpid() else loop_thread()

    @property
    def is_current(self) -> bool:
        """Whether the caller runs in this very thread, and so cannot wait for it."""
        return self.loop is asyncio._get_running_loop()  # noqa: SLF001 - documented, and None instead of an error

    def call[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run on the loop and return the result; whoever is interrupted while waiting cancels the work."""
        if self.process != os.getpid():
            work.close()
            msg = "this watch, transaction or iteration belongs to another process: begin a new one after the fork"
            raise RuntimeError(msg)
        if self.is_current or sys.is_finalizing():
            work.close()
            raise RuntimeError(WAITS_FOR_ITSELF if self.is_current else HAS_ENDED)
        if beside_gevent.is_patched():
            return beside_gevent.wait_for(self.loop, work)
        errand = _Errand(work)
        try:
            self.loop.call_soon_threadsafe(errand.begin)
            return errand.wait_long()
        except BaseException:
            errand.give_up(self.loop)
            raise

    def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Like `call`, but `inline` where that is possible."""
        if self.selector is None or self.process != os.getpid():
            return self.call(work)
        return inline.run(work, self._interrupted if self.loop is asyncio._get_running_loop() else self)  # noqa: SLF001 - `is_current`, which would cost every call

    @functools.cached_property
    def standby(self) -> LoopThread:
        """A second loop without code of the program: for finalizers, and for leases while this one is blocked."""
        made: LoopThread = vars(self).setdefault("standby", sheltered(LoopThread))  # two threads may ask at once
        return made

    @functools.cached_property
    def _interrupted(self) -> _Interrupted:
        return _Interrupted(self.loop, self.standby)


_lock = threading.Lock()
_thread: LoopThread | None = None


def loop_thread() -> LoopThread:
    """The loop of this process; after a fork the child gets one of its own."""
    thread = _thread
    return thread if thread is not None and thread.process == os.getpid() else sheltered(_start)


def _start() -> LoopThread:
    global _thread  # noqa: PLW0603 - one for the whole process is the point
    with _lock:
        if _thread is None or _thread.process != os.getpid():
            if _thread is not None:  # a server written in C, such as uWSGI, forks without telling Python
                owned.after_fork()
            _thread = LoopThread()
        return _thread


def _forget() -> None:
    """The lock may have been held by a thread that does not exist in the child."""
    global _lock, _thread
    _lock, _thread = threading.Lock(), None


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget)
