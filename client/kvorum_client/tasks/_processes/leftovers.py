"""What a job with a limit has started in its child: threads, calls in thread pools, and subprocesses."""

from __future__ import annotations

import functools
import logging
import subprocess
import threading
import time
import weakref
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final

from kvorum_idl import clock

if TYPE_CHECKING:
    from collections.abc import Callable

THREADS_S: Final = 30.0
"""A thread that outlasts its task's own end by so long is taken for a library's, which serves the whole process."""
POLL_S: Final = 0.02

log: Final = logging.getLogger("kvorum")

_current: Final[ContextVar[Started | None]] = ContextVar("what the job has started", default=None)


class Started:
    """Gathers what is started in the present context, from now on."""

    def __init__(self) -> None:
        self.calls: set[Future[Any]] = set()
        self.threads: list[weakref.ref[threading.Thread]] = []
        self.processes: list[subprocess.Popen[Any]] = []
        _observe()
        _current.set(self)

    def _is_running(self, *, stopped: bool, threads: bool = True) -> bool:
        """A task that ends by itself may leave daemon threads and subprocesses on purpose."""
        alive = [thread for each in [*self.threads] if (thread := each()) and thread.is_alive()]
        if stopped:
            return bool(self.calls or alive) or any(each.poll() is None for each in self.processes)
        return bool(self.calls) or (threads and not all(thread.daemon for thread in alive))

    def report(self, tell: Callable[[str], None], *, stopped: bool) -> None:
        """At the job's end: if anything still runs, tell ``left`` now, and ``clear`` once it has ended."""

        def wait() -> None:
            end = clock.monotonic() + THREADS_S
            while self._is_running(stopped=stopped, threads=clock.monotonic() < end):
                time.sleep(POLL_S)
            tell("clear")
            if self._is_running(stopped=False):
                log.warning("a thread outlasts its job by %g s, and no longer counts against the limit", THREADS_S)

        _current.set(None)
        if self._is_running(stopped=stopped):
            tell("left")
            threading.Thread(target=wait, name="kvorum leftovers", daemon=True).start()


@functools.cache
def _observe() -> None:
    """Python has no hook that gives these objects, so their classes are wrapped, once and only in a child."""
    submit: Callable[..., Future[Any]] = ThreadPoolExecutor.submit
    start, spawn = threading.Thread.start, subprocess.Popen.__init__

    @functools.wraps(submit)
    def submitting(*args: Any, **kwargs: Any) -> Future[Any]:
        if (started := _current.get()) is None:
            return submit(*args, **kwargs)
        known = len(started.threads)
        started.calls.add(call := submit(*args, **kwargs))
        del started.threads[known:]  # the pool's own thread stays for later calls
        call.add_done_callback(started.calls.discard)
        return call

    @functools.wraps(start)
    def starting(thread: threading.Thread) -> None:
        start(thread)
        if (started := _current.get()) is not None:
            started.threads.append(weakref.ref(thread))

    @functools.wraps(spawn)
    def spawning(process: subprocess.Popen[Any], *args: Any, **kwargs: Any) -> None:
        spawn(process, *args, **kwargs)
        if (started := _current.get()) is not None:
            started.processes = [each for each in started.processes if each.returncode is None] + [process]

    ThreadPoolExecutor.submit = submitting  # type: ignore[method-assign]
    threading.Thread.start = starting  # type: ignore[method-assign, assignment]
    subprocess.Popen.__init__ = spawning  # type: ignore[method-assign, assignment]
