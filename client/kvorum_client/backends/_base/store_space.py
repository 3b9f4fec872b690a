"""How much a store can still take, guessed from what a node says of itself. Caches and topics keep within a part."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping

HEADROOM_SHARE: Final = 0.3
"""A node refuses writes when a quarter of its volume is left. It does not tell the size of its log, so this is more."""
HEADROOM_BYTES_MAX: Final = 1 << 30
CAPACITY_SHARE: Final = 0.5
"""Without a quota, so much of the volume counts as the store's capacity. The rest is for the log and the headroom."""


class Space(NamedTuple):
    """A store's bytes. Without a known limit, ``free`` and ``capacity`` are infinite."""

    stored: float
    """The size of the files. It lacks what is still in the write buffer."""
    free: float
    """By how much the files can grow until writes are refused."""
    capacity: float
    """What the default budgets are parts of."""

    @property
    def full_at(self) -> float:
        """The size at which the store refuses writes."""
        return self.stored + self.free


UNKNOWN: Final = Space(stored=0, free=math.inf, capacity=math.inf)


def guess_space(figures: Mapping[str, Any], refused_at: float = math.inf) -> Space:
    """
    The space of a store, from a node's overview.

    A closed cluster tells no sizes without a login. The limit is then ``refused_at``: the size at which the store has
    refused a write.
    """
    stored = figures.get("bytes", 0)
    quota = figures.get("quota_bytes") or math.inf
    volume = stored + figures["free_bytes"] if "free_bytes" in figures else 0
    if volume:
        headroom = min(HEADROOM_SHARE * volume, HEADROOM_BYTES_MAX)
        full_at = min(quota, volume - headroom)
        capacity = quota if quota <= volume else CAPACITY_SHARE * volume
    else:
        full_at = capacity = quota if quota < math.inf else refused_at
    return Space(stored, max(full_at - stored, 0), capacity)
