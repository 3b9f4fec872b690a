"""
Counts the connections whose commits conflict on the same key, so that their clients know how far to back off.

A client cannot tell that by itself: it loses as often against one quick rival as against a hundred.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from typing import TYPE_CHECKING, Final

from kvorum.core.operations import DEFAULT_FAMILY

if TYPE_CHECKING:
    from kvorum.core.operations import AtomicCommit

WINDOW_S: Final = 2.0
"""How long a conflict counts."""

READS_MAX: Final = 32
"""The keys, the ranges and the writes of one commit that are looked at."""

ENTRIES_MAX: Final = 50_000
"""Pairs of a key and a connection that are remembered."""

FORGET_MAX: Final = 1000
"""Pairs that one conflict forgets one by one. So after a burst, a few conflicts still count some older ones."""


class Contenders:
    """The recent conflicts that one node has answered."""

    def __init__(self) -> None:
        self._lost_at: OrderedDict[tuple[int, int], float] = OrderedDict()
        """By the hash of a key, and the connection; the oldest first."""
        self._counts: Counter[int] = Counter()

    def count(self, keys: list[int], connection: int, now: float) -> int:
        """Note a conflict of a commit with these `contended` keys; return how many connections want the hottest."""
        lost_at, counts = self._lost_at, self._counts
        if lost_at and next(reversed(lost_at.values())) < now - WINDOW_S:
            lost_at.clear()
            counts.clear()
        for _ in range(min(len(lost_at), FORGET_MAX)):
            if len(lost_at) <= ENTRIES_MAX and next(iter(lost_at.values())) >= now - WINDOW_S:
                break
            (key, _), _ = lost_at.popitem(last=False)
            counts[key] -= 1
            if not counts[key]:
                del counts[key]
        for key in keys:
            counts[key] += lost_at.pop((key, connection), None) is None
            lost_at[key, connection] = now
        return max((counts[key] for key in keys), default=1)


def contended(commit: AtomicCommit) -> list[int]:
    """Hashes of the keys that it reads and writes, and of the begins of such ranges. Mere readers are no rivals."""
    if not (commit.conflict_keys or commit.conflict_ranges):
        return []
    written = {(family, key) for _, family, key, _ in commit.mutations[:READS_MAX]}
    keys = written.intersection((DEFAULT_FAMILY, key) for key in commit.conflict_keys[:READS_MAX])
    for family, begin, end in commit.conflict_ranges[:READS_MAX]:
        if any(at == family and begin <= key < end for at, key in written):
            keys.add((family, begin))
    return [*map(hash, keys)]
