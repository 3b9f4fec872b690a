"""What ends a recipe that runs for good: a request to stop, which ends waits at once."""

from __future__ import annotations

import asyncio
import contextlib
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


class Stop:
    """Any thread may `set` it, and so may a signal handler: it takes no lock."""

    def __init__(self) -> None:
        self.is_set = False
        self._waits: dict[asyncio.Timeout, asyncio.AbstractEventLoop] = {}

    def set(self) -> None:
        """End all waits, and those to come."""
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
