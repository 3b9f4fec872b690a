"""The messages that wait in a process for one receiver, which may run on any event loop."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections import defaultdict, deque
from typing import Final

from kvorum_idl.clock import monotonic

BURST_MAX: Final = 1000
"""Messages that arrive together, as after a failover, count as one. So many may exceed the capacity."""


class Inbox:
    """Only `get` takes a message out, and returns it at once: so a cancelled call loses none."""

    def __init__(self, capacity: int, expiry: float) -> None:
        self._capacity, self.expiry, self._burst, self._was_read = capacity, expiry, 0, False
        self.lock, self.used_at = threading.Lock(), monotonic()
        self.messages: deque[tuple[float, bytes]] = deque()
        self.waiters: list[asyncio.Future[None]] = []

    def room(self, coming: int = 1) -> int:
        """Drop what has expired, and say how many messages fit."""
        with self.lock:
            self._expire()
            self._burst = min((self._burst if self.messages else 0) + (coming - 1) * self._was_read, BURST_MAX)
            return max(self._capacity + self._burst - len(self.messages), 0)

    def is_idle_since(self, moment: float) -> bool:
        """Whether nobody has asked for a message since then."""
        return self.used_at < moment and not self.waiters

    def _expire(self) -> None:
        while self.messages and self.messages[0][0] < monotonic():
            self.messages.popleft()

    async def get(self) -> bytes:
        """Wait for the next message."""
        while True:
            with self.lock:
                self._expire()
                self._was_read, self.used_at = True, monotonic()
                if self.messages:
                    return self.messages.popleft()[1]
                self.waiters.append(waiter := asyncio.get_running_loop().create_future())
            try:
                await waiter
            finally:
                self.used_at = monotonic()
                self.waiters.remove(waiter)

    @staticmethod
    def fill(mail: dict[Inbox, list[bytes]]) -> int:
        """Add messages, and wake each event loop once. Returns how many did not fit."""
        waiters, dropped = defaultdict(list), 0
        for inbox, messages in mail.items():
            fitting, until = messages[: inbox.room(len(messages))], monotonic() + inbox.expiry
            dropped += len(messages) - len(fitting)
            with inbox.lock:
                inbox.messages += [(until, message) for message in fitting]
                for waiter in [*inbox.waiters]:
                    waiters[waiter.get_loop()].append(waiter)
        for loop, futures in waiters.items():
            with contextlib.suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(_wake, futures)
        return dropped


def _wake(waiters: list[asyncio.Future[None]]) -> None:
    for waiter in waiters:
        if not waiter.done():
            waiter.set_result(None)
