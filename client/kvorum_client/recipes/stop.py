"""What ends a recipe that runs for good: a request to stop, which ends waits at once."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import signal
import traceback
from typing import TYPE_CHECKING

from kvorum_client.toolkit import current_task

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable


def watch_task() -> Callable[[], bool]:
    """Gives a test of whether the running task was cancelled or dropped since; a CancelledError may be another's."""
    if (task := current_task()) is None:
        return lambda: False
    before = task.cancelling()
    return lambda: task.cancelling() > before or asyncio.current_task(task.get_loop()) is not task


def _is_in_signal_handler() -> bool:
    """Whether the program's handler of SIGTERM or SIGINT, or one of this thread's event loop, has made the call."""
    of_loop = getattr(asyncio._get_running_loop(), "_signal_handlers", {}).values()  # noqa: SLF001 - None instead of an error
    handlers = map(signal.getsignal, (signal.SIGTERM, signal.SIGINT))
    codes = {getattr(getattr(each, "func", each), "__code__", None) for each in handlers}
    return any(
        frame.f_code in codes or (frame.f_code is asyncio.Handle._run.__code__ and frame.f_locals["self"] in of_loop)  # noqa: SLF001 - asyncio has no other way
        for frame, _ in traceback.walk_stack(inspect.currentframe())
    )


class Stop:
    """Any thread may `set` it, and so may a signal handler: it takes no lock."""

    def __init__(self) -> None:
        self.is_set = self.is_signalled = False
        self._waits: dict[asyncio.Timeout, asyncio.AbstractEventLoop] = {}

    def set(self) -> None:
        """End all waits, and those to come."""
        self.is_signalled |= _is_in_signal_handler()
        self.is_set = True
        for limit, loop in self._waits.copy().items():
            loop.call_soon_threadsafe(self._end, limit)

    def _end(self, limit: asyncio.Timeout) -> None:
        if limit in self._waits and not limit.expired():
            limit.reschedule(0)

    async def wait(self, seconds: float | None, work: Callable[[], Awaitable[object]] = asyncio.Future) -> None:
        """Wait, on the loop, until it is set, the time is over or the work has ended."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds) as limit:
                self._waits[limit] = asyncio.get_running_loop()
                try:
                    if not self.is_set:
                        await work()
                finally:
                    del self._waits[limit]
