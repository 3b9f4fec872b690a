"""Tells the others of time, mostly 10 to 50 times a second, but never before the messages of a pause were taken."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.observe.histogram import LatencyHistogram

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

TICK_S: Final = 0.02
"""How often the machine hears of time: a fifth of the default heartbeat."""

STALL_S: Final = 0.1
"""A tick this late means that the loop stood still: received messages are drained before any timer counts."""


class Ticker:
    """One timer for a whole node."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, clock: Callable[[], float], tick: Callable[[float], float]
    ) -> None:
        """``tick`` is called with the monotonic time, and returns the pause before the next call."""
        self._loop = loop
        self._clock = clock
        self._tell = tick
        self._last = clock()
        self._pause_s = TICK_S
        self._postponed = False
        self._stopped = False
        self._timer: asyncio.TimerHandle | None = None
        """None before the start, and during a tick."""
        self.lag = LatencyHistogram(0.001, 14)
        """How late the loop ran a tick."""
        self.late_s = 0.0
        """How late this one is."""

    def start(self) -> None:
        """Begin to tick."""
        self._last = self._clock()
        self._timer = self._loop.call_later(TICK_S, self._tick)

    def hurry(self, within_s: float) -> None:
        """Have the next tick come within this time."""
        pause_s = self._clock() + within_s - self._last
        if self._timer is not None and not self._postponed and pause_s < self._pause_s:
            self._timer.cancel()
            self._pause_s = pause_s
            self._timer = self._loop.call_later(within_s, self._tick)

    def stop(self) -> None:
        """Tick no more."""
        self._stopped = True

    def _tick(self) -> None:
        self._timer = None
        if self._stopped:
            return
        now = self._clock()
        lag = now - self._last - self._pause_s
        self._last = now
        self.lag.observe(max(0.0, lag))
        self.late_s = self.late_s + lag + self._pause_s if self._postponed else lag
        if lag > STALL_S and not self._postponed:
            # Safety: after a stall, messages are taken before any timer, or a pause elects (catalogue bug 78).
            # Once only: a loop whose every turn is that slow would otherwise never send a heartbeat.
            self._postponed = True
            self._loop.call_later(0.001, self._tick)
            return
        self._postponed = False
        self._pause_s = self._tell(now)
        self._timer = self._loop.call_later(self._pause_s, self._tick)
