"""
When a leader appends the writes that wait: at once if it has little to do, in large groups under load.

Each group costs messages, a sync and a write to the store on every node, however small it is. Three rules make
groups larger, and none delays a client that writes alone (consensus/DESIGN.md#reads-and-writes):

1. While many entries are under way, the next ones wait until they are as many, or until some are applied.
2. After a large group, the leader waits a moment for the next writes of the clients that it has just answered.
3. Under a steady stream of writes, small groups keep a distance, for as long as the stream does not slow down by it.

While the store's compactions are behind (`upkeep`), a pause follows each group, by its bytes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

GROUP_FROM: Final = 16
"""Entries from which on a group counts as large."""

GROUP_ENOUGH: Final = 64
"""So many writes never wait for more by rule 2: a larger group would save little."""

RETURNING_SHARE: Final = 7 / 8
"""Share of the clients that rule 2 waits for; the slowest must not hold up all others."""

LINGER_S: Final = 0.003
"""The longest wait of rule 2. It includes the time in which the replies are sent."""

SPACING_S: Final = 0.005
"""The distance of rule 3."""

STREAM_FROM: Final = 750
"""Writes a second that find others waiting or under way, from which on rule 3 is tried."""

MEASURE_S: Final = 0.5
SPACED_S: Final = 15.0
"""Rule 3 measures the rate of writes without a distance for the one time, and then holds for at most the other."""

RATE_KEPT: Final = 0.92
"""With less than this share of that rate, rule 3 ends at once: the clients wait for their answers."""

PAUSE_MIN_S: Final = 0.05
"""Pauses for the store add up to this before one is made: it lasts until a tick, too long for a small write."""

PAUSE_MAX_S: Final = 1.0
"""The longest one: well below the time for which a write waits for a leader."""

SKIPPED_MAX: Final = 255
"""After a wait in vain, a rule skips one chance; after the next one three, then seven, and so on up to this."""


class _Backoff:
    """Makes a wait rare where it does not pay."""

    def __init__(self) -> None:
        self._length = self._to_skip = 0

    def skips(self) -> bool:
        """Whether this chance to wait is passed over."""
        skips = self._to_skip > 0
        self._to_skip -= skips
        return skips

    def paid(self) -> None:
        self._length //= 2

    def in_vain(self) -> None:
        self._length = self._to_skip = min(2 * self._length + 1, SKIPPED_MAX)


class Spacing:
    """Rule 3."""

    def __init__(self, loop: asyncio.AbstractEventLoop, clock: Callable[[], float], flush: Callable[[], None]) -> None:
        self._loop = loop
        self._flush = flush
        self._backoff = _Backoff()
        self.timer: asyncio.TimerHandle | None = None
        """While it runs, fewer than `GROUP_FROM` writes wait for it, and need not ask."""
        self._free_rate = 0.0
        """Writes a second before the distance was kept; 0 while it is not."""
        self._clock = clock
        self._since = clock()
        self._groups = self._writes = self._overlapping = 0

    def holds_back(self, waiting: int, under_way: int) -> bool:
        """If not, the writes that wait count as appended."""
        if self.timer is not None:
            if waiting < GROUP_FROM:
                return True
            self.timer.cancel()
            self.timer = None
        self._groups += 1
        self._writes += waiting
        self._overlapping += waiting - (not under_way)
        seconds = self._clock() - self._since
        if self._free_rate:
            self._judge(seconds)
        elif seconds >= MEASURE_S:
            is_stream = self._overlapping >= STREAM_FROM * seconds and self._writes < self._groups * GROUP_FROM
            self._begin(self._writes / seconds if is_stream and not self._backoff.skips() else 0.0)
        if self._free_rate and waiting < GROUP_FROM:
            self.timer = self._loop.call_later(SPACING_S, self._release)
        return False

    def _judge(self, seconds: float) -> None:
        expected = RATE_KEPT * self._free_rate * seconds
        # Writes that come at random times may be fewer by chance.
        if self._writes + 3 * expected**0.5 < expected:
            self._backoff.in_vain()
            self._begin(0.0)
        elif seconds >= SPACED_S:
            self._backoff = _Backoff()
            self._begin(0.0)

    def _begin(self, free_rate: float) -> None:
        self._free_rate, self._since = free_rate, self._clock()
        self._groups = self._writes = self._overlapping = 0

    def _release(self) -> None:
        self.timer = None
        self._flush()


class Grouping:
    """The rules for when a leader appends waiting writes: at once when idle, in large groups under load."""

    def __init__(self, loop: asyncio.AbstractEventLoop, clock: Callable[[], float], flush: Callable[[], None]) -> None:
        """``flush`` is called when a wait has run out, and must ask `holds_back` again."""
        self._loop = loop
        self._flush = flush
        self._timer: asyncio.TimerHandle | None = None
        self._expected = 0.0
        self._backoff = _Backoff()
        self.spacing = Spacing(loop, clock, flush)
        self._clock = clock
        self.pause_s_per_byte = 0.0
        self._paused_until = self.paced_s_total = 0.0

    def pause_after(self, appended_bytes: int) -> None:
        """Make the next writes wait for the store."""
        pause_s = min(appended_bytes * self.pause_s_per_byte, PAUSE_MAX_S)
        self._paused_until = max(self._clock(), self._paused_until) + pause_s
        self.paced_s_total += pause_s

    def holds_back(self, waiting: int, under_way: int) -> bool:
        """Whether the writes that wait should wait for more; ``under_way`` entries are appended but not applied."""
        if self.pause_s_per_byte and self._clock() < self._paused_until - PAUSE_MIN_S:
            return True
        if self._timer is not None:
            if waiting < self._expected:
                return True
            self._timer.cancel()
            self._timer = None
            self._backoff.paid()
        return (under_way >= GROUP_FROM and waiting < under_way) or self.spacing.holds_back(waiting, under_way)

    def applied(self, entries: int, waiting: int) -> None:
        """The leader has applied a large group, whose clients are answered now."""
        if self._timer is not None:
            return  # a wait is never extended
        if self._backoff.skips():
            return
        self._expected = min((entries + waiting) * RETURNING_SHARE, GROUP_ENOUGH)
        self._timer = self._loop.call_later(LINGER_S, self._give_up)

    def _give_up(self) -> None:
        """The clients are far away, or have other things to do."""
        self._timer = None
        self._backoff.in_vain()
        self._flush()
