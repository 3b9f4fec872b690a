"""
What keeps a call safe from signal handlers, which run between any two steps of the main thread.

A handler may make calls itself, so a caller never holds a lock that another thread needs to answer one. It may raise
too, so an ``except`` in a caller's thread that could swallow its error begins with `pass_on` (DESIGN.md says which).
"""

from __future__ import annotations

import _thread
import sys
import threading
from typing import TYPE_CHECKING, Final

from kvorum_idl.interrupts import is_interrupt, pass_on

if TYPE_CHECKING:
    from collections.abc import Callable

__all__ = ["SIGNAL_S", "Outcome", "is_interrupt", "pass_on", "sheltered"]


SIGNAL_S: Final = 1.0
"""
How often a waiting main thread wakes, so that Python can run a signal's handler.

The kernel may give a signal to any thread. Python then only notes the signal, and does not wake the main thread.
"""
_NO_TIMEOUT: Final = -1


class Outcome[T]:
    """The result of another thread's work. Unlike a future, it has no lock with which the waiter could block it."""

    def __init__(self) -> None:
        self._result: list[T] = []
        self._error: list[BaseException] = []
        self._open = _thread.allocate_lock()
        self._open.acquire()

    def settle(self, work: Callable[[], T]) -> None:
        """Keep what a function returns or raises, and wake the waiter."""
        try:
            self._result.append(work())
        except BaseException as error:  # noqa: BLE001 - belongs to whoever waits
            self._error.append(error)
        self._open.release()

    def fail(self, error: BaseException) -> None:
        """Keep an error that was raised elsewhere, and wake the waiter."""
        self._error.append(error)
        self._open.release()

    def wait(self) -> T:
        """Return or raise it, once. It sets no timeout, which under gevent could outlive a handler's exception."""
        self._open.acquire()
        return self._take()

    def wait_long(self) -> T:
        """Like `wait`, for work that may never end: the main thread wakes every `SIGNAL_S`. Not for greenlets."""
        timeout_s = SIGNAL_S if _thread.get_ident() == threading.main_thread().ident else _NO_TIMEOUT
        while not self._open.acquire(timeout=timeout_s):
            pass
        return self._take()

    def _take(self) -> T:
        if self._error:
            raise self._error.pop()  # not kept: its traceback leads back here
        return self._result.pop()


def sheltered[T](work: Callable[[], T]) -> T:
    """Run a function that takes locks or imports modules in a new thread, where no handler can interrupt it."""
    outcome: Outcome[T] = Outcome()
    if sys.is_finalizing():  # no other thread runs any more
        return work()
    try:
        _thread.start_new_thread(outcome.settle, (work,))  # `threading` takes locks of its own
    except RuntimeError as error:  # the process may start no more threads
        pass_on(error)
        outcome.settle(work)
    return outcome.wait()
