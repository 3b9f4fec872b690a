"""
On the leader: the clock of the cluster, by which keys with a time to live end (consensus/DESIGN.md#expiry).

It runs while keys have deadlines, and EXPIRY entries carry it into the log. Every leadership has one of its own.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

from kvorum.core.expiry import CLOCK_AGE_MS, CLOCK_STEP_MS
from kvorum.core.limits import KEY_TTL_MS_MAX

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.statemachine.expiry.expiry import Lifetimes


class KeyClock:
    """The cluster's clock by which keys with a time to live expire, as one leadership keeps it."""

    def __init__(self, counted: Callable[[], float]) -> None:
        """``counted`` gives the seconds that count."""
        self._counted = counted
        self._base: float | None = None
        self._moved_at = -inf
        self._proposed_ms = self._proposed_stamp_ms = 0

    @property
    def runs(self) -> bool:
        """Whether time is being counted."""
        return self._base is not None

    @property
    def is_old(self) -> bool:
        """Whether the log should hear of it, although no key is due."""
        return self._counted() - self._moved_at >= CLOCK_AGE_MS / 1000

    def now_ms(self) -> int:
        """Return the time of this clock; 0 while it stands, which moves nothing."""
        return 0 if self._base is None else int((self._counted() - self._base) * 1000)

    def take_over(self, lifetimes: Lifetimes, wall_ms: int) -> None:
        """Go on where the log has it, plus the time from then until ``wall_ms``, if both are known."""
        self._start(lifetimes.clock_ms)
        if lifetimes.clock_at_ms:
            self.skip(wall_ms - lifetimes.clock_at_ms)

    def begin(self, lifetimes: Lifetimes, stamp_ms: int, *, exact: bool) -> None:
        """Run for keys that were written while it stood; ``exact``: from their write, for no other is on its way."""
        # Safety: an entry of this leadership may still be on its way, and writes after it count from it.
        since_ms = stamp_ms - max(lifetimes.clock_at_ms, self._proposed_stamp_ms) if lifetimes.clock_at_ms else 0
        self._start(
            max(lifetimes.clock_ms, self._proposed_ms) + max(0, since_ms if exact else min(since_ms, CLOCK_STEP_MS))
        )

    def _start(self, clock_ms: int) -> None:
        self._moved_at = self._counted()
        self._base = self._moved_at - clock_ms / 1000

    def stop(self) -> None:
        """No key has a deadline any more."""
        self._base = None

    def skip(self, passed_ms: int) -> None:
        """Count time that only wall clocks have seen; no key lives longer than the bound."""
        if self._base is not None:
            self._base -= min(max(passed_ms, 0), 2 * KEY_TTL_MS_MAX) / 1000

    def propose(self, stamp_ms: int) -> int:
        """Return the clock's time for an entry with this stamp, and note it as proposed."""
        self._moved_at = self._counted()
        self._proposed_ms, self._proposed_stamp_ms = max(self._proposed_ms, self.now_ms()), stamp_ms
        return self._proposed_ms
