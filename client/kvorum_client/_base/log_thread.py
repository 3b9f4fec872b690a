"""
Runs the program's log handlers for those who must not wait for a stalled log: the client's loop, and workers.

A record of the logger ``kvorum`` is made where it is logged, and handled here, in order and in its context.
"""

from __future__ import annotations

import atexit
import contextlib
import logging
import os
import sys
import threading
from _queue import Empty, SimpleQueue  # takes no lock in Python, and gevent leaves it alone
from contextvars import ContextVar, copy_context
from functools import partial
from typing import TYPE_CHECKING, Final

from kvorum_client._base import beside_gevent
from kvorum_client._base.inline import here
from kvorum_client._base.interrupts import sheltered
from kvorum_idl.clock import sleep

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

LINES_MAX: Final = 10_000
PATIENCE_S: Final = 0.5
"""How long a loop waits for its line, so that a test finds the line right afterwards. The shortest lease bears that."""
FLUSH_S: Final = 3.0
GATHER_S: Final = 0.02
"""Lines for which nobody waits are written in batches. To wake the thread for each would cost more than the line."""

_log: Final = logging.getLogger("kvorum")
_patience: Final[ContextVar[float | None]] = ContextVar("see patient", default=None)


class _Writer:
    def __init__(self) -> None:
        self._errands: SimpleQueue[Callable[[], object]] = SimpleQueue()
        self._lost = 0
        self._is_awaited = False
        self._is_stalled = False
        """Somebody has waited in vain, so nobody waits until all is written."""

    def start(self) -> None:
        if beside_gevent.is_patched():
            beside_gevent.start_thread(self._run)
        else:
            threading.Thread(target=self._run, name="kvorum log", daemon=True).start()
        atexit.register(lambda: flush() or give_up())

    def _run(self) -> None:
        while True:
            try:
                self._errands.get()()
            except BaseException:  # noqa: BLE001 - of the program's filter or handler
                with contextlib.suppress(Exception):
                    sys.excepthook(*sys.exc_info())
            if self._errands.empty():
                self._is_stalled = False
                if not self._is_awaited:
                    sleep(GATHER_S)

    def put(self, work: Callable[[], object], patience_s: float, *, may_drop: bool) -> None:
        if may_drop and self._errands.qsize() >= LINES_MAX:
            lost = self._lost = self._lost + 1
            if lost == 1:
                self._errands.put(self._tell_lost)
            return
        (context := copy_context()).run(_patience.set, None)
        self._is_awaited = patience_s > 0
        self._errands.put(partial(context.run, work))
        if patience_s and not self._is_stalled:
            self.wait(patience_s)

    def _tell_lost(self) -> None:
        lost, self._lost = self._lost, 0
        _say(f"the log has stalled, and {lost} lines were dropped")

    def drop_all(self) -> int:
        with contextlib.suppress(Empty):
            while True:
                self._errands.get_nowait()
                self._lost += 1
        return self._lost

    def wait(self, seconds: float) -> bool:
        written: SimpleQueue[bool] = SimpleQueue()
        self._errands.put(partial(written.put, True))
        with contextlib.suppress(Empty):
            return written.get(timeout=seconds)
        self._is_stalled = True
        return False


_writers: Final[dict[int, _Writer]] = {}
"""By process: a forked child has neither the thread nor the lines of its parent."""


def hand_over(work: Callable[[], object], *, may_drop: bool = True) -> bool:
    """Have the thread do something that logs. False if the caller has to do it."""
    if (patience_s := _patience.get()) is None and here.runs is None:
        return False
    process = os.getpid()
    if process not in _writers and _writers.setdefault(process, new := _Writer()) is new:
        try:
            sheltered(new.start)
        except RuntimeError:  # the process is ending, or has too many threads
            del _writers[process]
            return False
    _writers[process].put(work, PATIENCE_S if patience_s is None else patience_s, may_drop=may_drop)
    return True


@contextlib.contextmanager
def patient(seconds: float) -> Iterator[None]:
    """In this context, hand all lines over, and wait at most so long for one."""
    before = _patience.get()
    _patience.set(seconds)
    try:
        yield
    finally:
        _patience.set(before)  # no reset: a dropped coroutine ends in another context


def flush() -> bool:
    """Wait until all lines are written; False if that takes too long."""
    writer = _writers.get(os.getpid())
    return writer is None or writer.wait(FLUSH_S)


def give_up() -> int:
    """Drop the lines that wait, and return about how many. A thread that writes during Python's exit can abort it."""
    writer = _writers.pop(os.getpid(), None)
    return 0 if writer is None else writer.drop_all()


def say(text: str) -> None:
    """Log a warning that is never dropped. If the log's levels would hide it, write it to stderr."""
    if not hand_over(partial(_say, text), may_drop=False):
        _say(text)


def _say(text: str) -> None:
    handlers = _log.handlers + (logging.root.handlers if _log.propagate else [])
    logs = [each for each in handlers if each.level <= logging.WARNING and not isinstance(each, logging.NullHandler)]
    if logs and _log.isEnabledFor(logging.WARNING):
        _log.warning("%s", text)
    else:
        with contextlib.suppress(AttributeError, OSError, ValueError):  # there is none, or it is closed
            sys.stderr.write(f"kvorum: {text}\n")


_log.filters.insert(0, lambda record: not hand_over(partial(_log.handle, record)))
