"""How little of its disk a node has claimed lately. The peers' reports may date from that moment."""

from __future__ import annotations

from math import inf
from typing import Final, NamedTuple

PERIOD_S: Final = 0.75
"""A peer looks at its disk four times a second, and reports a change with its next tick. So no report is this late."""


class Lows(NamedTuple):
    """The lowest claims of the present period and of the period before. Together they cover at least one period."""

    began: float = -inf
    present_bytes: float = inf
    previous_bytes: float = inf

    def after(self, now: float, claimed_bytes: float) -> Lows:
        """The lows after one more look at the disk."""
        if now - self.began >= PERIOD_S:
            return Lows(now, claimed_bytes, self.present_bytes)
        return self if claimed_bytes >= self.present_bytes else Lows(self.began, claimed_bytes, self.previous_bytes)

    @property
    def lowest_bytes(self) -> float:
        """The lowest claim of both periods."""
        return min(self.present_bytes, self.previous_bytes)
