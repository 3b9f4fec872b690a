"""
Takes large messages from a few connections per turn of the event loop, however many clients send one.

An event loop reads from a ready socket again and again before it turns to the next one. So each client that sends
megabytes would hold up all others for milliseconds.

Clients that never finish their messages could also keep the node busy with receiving. So bytes of large messages are
taken from a token bucket, and given back when the message is complete. Only what stays unfinished has a limited rate.
"""

from __future__ import annotations

import math
from collections import deque
from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable

LARGE_BYTES: Final = 256 * 1024
"""An unfinished message that has or lacks more than this is large: what one read can bring."""

READERS_MAX: Final = 4
"""Connections that are read in one turn: about a megabyte, which takes well below a millisecond."""

UNFINISHED_BYTES_PER_S: Final = 32 * 1024 * 1024
"""Receiving so much takes less than a tenth of a processor."""

BURST_BYTES: Final = 16 * 1024 * 1024
"""Up to this the bucket fills with time: one message of the largest size never waits."""

CREDIT_BYTES_MAX: Final = 128 * 1024 * 1024
"""Up to this it fills with complete messages: many clients may finish together, and begin again together."""

PAUSE_S: Final = LARGE_BYTES / UNFINISHED_BYTES_PER_S
"""Between two turns while the bucket is empty."""


class Reader(Protocol):
    """What this needs of a connection."""

    def read_on(self) -> None:
        """Read on; nothing if it is closed."""
        ...


class Intake:
    """The throttle on large messages, which takes them from only a few connections per turn of the event loop."""

    def __init__(self, clock: Callable[[], float], later: Callable[[float, Callable[[], None]], object]) -> None:
        """Begin with nobody. ``clock`` gives monotonic seconds; ``later`` calls back after so many of them."""
        self._clock = clock
        self._later = later
        self._waiting: deque[Reader] = deque()
        self._booked = False
        self._credit: float = BURST_BYTES
        self._filled_at = clock()

    def wait(self, reader: Reader, size: int) -> None:
        """Have a connection that has read ``size`` bytes and stopped go on when it is its turn."""
        self._credit = max(self._credit - size, -LARGE_BYTES)
        self._waiting.append(reader)
        self._book(0.0)

    def completed(self, size: int) -> None:
        """A large message of so many bytes is complete."""
        self._credit = min(self._credit + size, CREDIT_BYTES_MAX)

    def _book(self, pause_s: float) -> None:
        if not self._booked:
            self._booked = True
            self._later(pause_s, self._turn)

    def _turn(self) -> None:
        self._booked = False
        now = self._clock()
        if self._credit < BURST_BYTES:
            self._credit = min(self._credit + (now - self._filled_at) * UNFINISHED_BYTES_PER_S, BURST_BYTES)
        self._filled_at = now
        readers = min(READERS_MAX, len(self._waiting), math.ceil(self._credit / LARGE_BYTES))
        for _ in range(readers):
            self._waiting.popleft().read_on()
        if self._waiting:
            self._book(0.0 if readers > 0 else PAUSE_S)
