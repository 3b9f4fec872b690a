"""
Tells a pool of workers from the requests of a web server, while both make the open writes grow.

A worker comes back for its next write. A request writes a few times, and leaves.
"""

from __future__ import annotations

import asyncio
import threading
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine


AWAY_S: Final = 2.0
"""A writer has left if it begins no other write for so long."""

LEAVING_SHARE: Final = 1 / 10
"""Writers come and go if more than this share of the writes is the last of its writer."""

MEMORY: Final = 0.8
"""Each review keeps this share of the earlier counts."""

_waiting_thread: Final[ContextVar[threading.Thread | None]] = ContextVar("kvorum's waiting thread", default=None)


def for_this_thread[T](call: Callable[[], Coroutine[Any, Any, T]]) -> Coroutine[Any, Any, T]:
    """Make this thread the writer of a call that it hands to the loop, where each call gets a new task."""
    thread = threading.current_thread()

    async def run() -> T:
        _waiting_thread.set(thread)
        return await call()

    return run()


def current_writer(loop: asyncio.AbstractEventLoop) -> object:
    """The thread or the task that waits for the present write."""
    return _waiting_thread.get() or asyncio.current_task(loop)


class Writers:
    """Counts the writers that come back, and those that leave."""

    def __init__(self) -> None:
        self._ended_at: dict[object, float] = {}
        """Of the writers that may still come back."""
        self._returned = self._left = 0.0

    @property
    def come_and_go(self) -> bool:
        """False while nothing is known."""
        return self._left > LEAVING_SHARE * (self._left + self._returned)

    def begins(self, writer: object) -> None:
        """A write begins."""
        if self._ended_at.pop(writer, None) is not None:
            self._returned += 1

    def ends(self, writer: object, now: float) -> None:
        """A write has ended, in whatever way."""
        self._ended_at[writer] = now

    def review(self, now: float) -> None:
        """Count the writers that have left."""
        away = {writer: at for writer, at in self._ended_at.items() if now - at < AWAY_S}
        self._left = MEMORY * self._left + len(self._ended_at) - len(away)
        self._returned *= MEMORY
        self._ended_at = away
