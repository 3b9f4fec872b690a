"""
What a cache may take of its store: how much it may hold, and which writes it may make. Nothing here makes a request.

Eviction alone cannot bound a cache, because an overwritten or evicted value stays in the store's history for the
retention. So a cache also limits its *recent* bytes: those that it has written in the last one or two retentions.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from kvorum_client.backends._base.store_space import Space

DEFAULT_SHARE: Final = 1 / 8
"""Of the capacity, for a cache without a budget in bytes."""
SHARE_MAX: Final = 1 / 2
SHARE_MIN: Final = 1 / 100
"""A cache keeps this share however full the store is."""
SHRINKS_FROM: Final = 0.5
SHRUNK_AT: Final = 0.75
"""While the store fills from `SHRINKS_FROM` to here, a cache shrinks to `SHARE_MIN`."""

FREE_SHARE_MIN: Final = 1 / 100
"""So much of the capacity always counts as free: only the store knows exactly when it is full."""
BUFFERED_BYTES_MAX: Final = 32 << 20
"""Of a cache's recent bytes, at most so many are still in the write buffer, and so missing from the store's size."""
BUFFERED_COPIES: Final = 4
"""Each buffered byte counts so often: the buffer holds it twice, and another cache may write as much."""


class Budget(NamedTuple):
    """The most that a cache may hold; infinite where there is no limit."""

    entries: float
    size: float
    is_cut: bool = False
    """Whether ``size`` is lower than usual, because the store is filling up."""


class Priority(NamedTuple):
    """When a kind of write is made. One of the two conditions is enough."""

    fullness_max: float
    """The store is at most so full with the write."""
    share_of_free: float
    """The cache's recent bytes are at most this part of the free space with the write."""


# A flood of one kind of write leaves room for the kinds above it.
COUNTER: Final = Priority(fullness_max=0.95, share_of_free=0.35)
"""A lock or a rate limit: a tiny value of `add`, `touch` or `increment`."""
TINY: Final = Priority(fullness_max=0.9, share_of_free=0.28)
SMALL: Final = Priority(fullness_max=0.8, share_of_free=0.2)
LARGE: Final = Priority(fullness_max=0.7, share_of_free=0.125)

TINY_BYTES: Final = 256
SMALL_BYTES: Final = 4096
"""Throttles `set` a list with the times of their requests. This holds about 450."""


def priority_of(length: int) -> Priority:
    """That of setting a value of this length."""
    if length <= TINY_BYTES:
        return TINY
    return SMALL if length <= SMALL_BYTES else LARGE


def free_in(space: Space) -> float:
    """The free space of which a cache takes its share."""
    return max(space.free, FREE_SHARE_MIN * space.capacity)


def has_room(space: Space, recent: float, size: int, priority: Priority) -> bool:
    """Whether a cache with ``recent`` bytes may write ``size`` more."""
    buffered = BUFFERED_COPIES * min(recent, BUFFERED_BYTES_MAX)
    is_roomy = space.stored + buffered + 2 * size <= priority.fullness_max * space.full_at
    is_within_share = recent + size <= priority.share_of_free * free_in(space)
    return is_roomy or is_within_share


def budget_in(space: Space, given: Budget) -> Budget:
    """The budget that is in force in a store."""
    if space.capacity == math.inf:
        return given
    usual = DEFAULT_SHARE * space.capacity
    if given.size < math.inf:
        usual = max(usual, min(given.size, SHARE_MAX * space.capacity))
    fullness = space.stored / space.full_at
    part = min(1, (SHRUNK_AT - fullness) / (SHRUNK_AT - SHRINKS_FROM))
    size = max(part * usual, SHARE_MIN * space.capacity)
    return Budget(given.entries, min(given.size, size), is_cut=size < min(given.size, usual))
