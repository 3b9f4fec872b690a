"""Which caches have series of metrics of their own. Prometheus keeps a series long after its cache is gone."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from kvorum.cache.subspaces import path_of

if TYPE_CHECKING:
    from kvorum.cache.cache import Cache

FIRST_NAMES: Final = 256
"""So many names get series, whatever their subspaces."""

SIBLINGS_MAX: Final = 16
"""A later name gets none if so many names with series differ from it only in the last element."""

NAMES_MAX: Final = 512


class Series:
    """The caches that have metric series of their own in one leadership. All other caches are summed up."""

    def __init__(self) -> None:
        self.names: set[bytes] = set()
        self.closed_counts: Counter[str] = Counter()
        """Of the closed caches without series: a sum of counters must not fall."""
        self._siblings: Counter[bytes] = Counter()

    def opened(self, name: bytes) -> None:
        """Give a new cache its series, if any are left."""
        if name in self.names or len(self.names) >= NAMES_MAX:
            return
        elements = [element for element in path_of(name) if element]
        parent = b"".join(elements[:-1])
        if len(self.names) < FIRST_NAMES or self._siblings[parent] < SIBLINGS_MAX:
            self.names.add(name)
            self._siblings[parent] += 1

    def closed(self, name: bytes, cache: Cache) -> None:
        """A cache has lost its place. Its name keeps the series."""
        if name not in self.names:
            self.closed_counts.update(hits=cache.hits, misses=cache.misses, evictions=cache.evictions)
