"""The event loop that ordinary code uses: one thread of this process, for all its databases."""

from __future__ import annotations

import asyncio
import os
import select
import selectors
import threading
from typing import TYPE_CHECKING, Any, TypeVar

from kvorum_client import inline
from kvorum_client.database import beside_gevent, owned

if TYPE_CHECKING:
    from collections.abc import Coroutine

T = TypeVar("T")


class LoopThread:
    """Runs coroutines for threads that wait for them, or for greenlets."""

    def __init__(self) -> None:
        self.process = os.getpid()
        self._beside_gevent = beside_gevent.is_patched()
        self.selector: selectors.BaseSelector | None = None
        """That of the loop, where it can lend its sockets to threads: neither beside gevent nor on Windows."""
        if self._beside_gevent:
            self.loop: asyncio.AbstractEventLoop = beside_gevent.RealLoop()
            beside_gevent.start_thread(self._run)
            return
        if hasattr(select, "poll"):
            self.selector = selectors.DefaultSelector()
        self.loop = asyncio.new_event_loop() if self.selector is None else asyncio.SelectorEventLoop(self.selector)
        threading.Thread(target=self._run, name="kvorum client", daemon=True).start()

    def _run(self) -> None:
        asyncio.set_event_loop(self.loop)
        self.loop.run_forever()

    def here(self) -> LoopThread:
        """This one, or in a forked child that of the child."""
        return self if self.process == os.getpid() else loop_thread()

    def call(self, work: Coroutine[Any, Any, T]) -> T:
        """Run on the loop and return the result; whoever is interrupted while waiting cancels the work."""
        self._check(work)
        if self._beside_gevent:
            return beside_gevent.wait_for(self.loop, work)
        future = asyncio.run_coroutine_threadsafe(work, self.loop)
        try:
            return future.result()
        except BaseException:
            future.cancel()
            raise

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Like `call`, but `inline` where that is possible."""
        if self.selector is None:
            return self.call(work)
        self._check(work)
        return inline.run(work, self)

    def _check(self, work: Coroutine[Any, Any, Any]) -> None:
        if self.process != os.getpid():
            work.close()
            msg = "this watch, transaction or iteration belongs to another process: begin a new one after the fork"
            raise RuntimeError(msg)
        if self.loop is asyncio._get_running_loop():  # noqa: SLF001 - documented, and None instead of an error
            work.close()
            msg = "this would wait for itself: inside a coroutine, use connect_async"
            raise RuntimeError(msg)


_lock = threading.Lock()
_thread: LoopThread | None = None


def loop_thread() -> LoopThread:
    """The loop of this process; after a fork the child gets one of its own."""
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
