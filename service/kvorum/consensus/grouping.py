"""
When a leader appends the writes that wait: at once if it has little to do, in large groups under load.

Each group costs messages, a sync and a write to the store on every node, however small it is. Two rules make groups
larger, and neither applies to fewer than `GROUP_FROM` writes (docs/design.md#reads-and-writes):

1. While many entries are under way, the next ones wait until they are as many, or until some are applied.
2. After a large group, the leader waits a moment for the next writes of the clients that it has just answered.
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

SKIPPED_MAX: Final = 255
"""After a wait in vain, rule 2 skips one large group; after the next one three, then seven, and so on up to this."""


class Grouping:
    """See the module text."""

    def __init__(self, loop: asyncio.AbstractEventLoop, flush: Callable[[], None]) -> None:
        """``flush`` is called when a wait has run out, and must ask `holds_back` again."""
        self._loop = loop
        self._flush = flush
        self._timer: asyncio.TimerHandle | None = None
        self._expected = 0.0
        self._backoff = self._to_skip = 0

    def holds_back(self, waiting: int, under_way: int) -> bool:
        """Whether the writes that wait should wait for more; ``under_way`` entries are appended but not applied."""
        if self._timer is not None:
            if waiting < self._expected:
                return True
            self._timer.cancel()
            self._timer = None
            self._backoff //= 2
        return under_way >= GROUP_FROM and waiting < under_way

    def applied(self, entries: int, waiting: int) -> None:
        """The leader has applied a large group, whose clients are answered now."""
        if self._timer is not None:
            return  # a wait is never extended
        if self._to_skip:
            self._to_skip -= 1
            return
        self._expected = min((entries + waiting) * RETURNING_SHARE, GROUP_ENOUGH)
        self._timer = self._loop.call_later(LINGER_S, self._give_up)

    def _give_up(self) -> None:
        """The clients are far away, or have other things to do."""
        self._timer = None
        self._backoff = self._to_skip = min(2 * self._backoff + 1, SKIPPED_MAX)
        self._flush()
