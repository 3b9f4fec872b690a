"""
All caches of a node, and how they share its memory. Times are milliseconds since 1970.

A cache that exceeds its own budget evicts its own entries. If all together exceed the node's limit, or all places are
taken, `subspaces` says which cache gives way.

A request with a test's date sees the entries as of that date. Only the node's own date deletes entries for everybody.
"""

from __future__ import annotations

import math
from itertools import islice
from operator import attrgetter
from typing import TYPE_CHECKING, Final

from kvorum.cache.cache import Cache
from kvorum.cache.requests import Kind, Reply
from kvorum.cache.series import Series
from kvorum.cache.subspaces import Subspace
from kvorum.cache.table import Pool, Table
from kvorum_idl.values import BEHIND_ALL

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from kvorum.cache.requests import Request
    from kvorum.core.errors import Refusal

CACHES_MAX: Final = 256
"""The places of a node. Each cache takes some kilobytes that no budget counts. One without a place stores nothing."""

IDLE_MS: Final = 3_600_000
"""A cache that nobody has used for this long has no share, and gives its place to a new cache."""

EVICTIONS_MAX: Final = 128
"""One step evicts or frees so many entries: about half a millisecond."""

SWEPT_KEYS: Final = 500
"""One step of the sweep looks at so many keys for expired entries: a quarter of a millisecond."""

_STORING: Final = frozenset({Kind.SET, Kind.ADD, Kind.INCREMENT_OR_ADD})
"""These kinds can make an entry, so they make their cache and set its budget."""

_due_of: Final = attrgetter("table.due")


class Caches:
    """All caches of a node, which share its memory and evict entries to stay within their limits."""

    def __init__(self, max_bytes: int, *, is_embedded: bool = False) -> None:
        """An embedded node belongs to its program: what a test has read as expired stays deleted there."""
        self.max_bytes = max_bytes
        self._is_embedded = is_embedded
        self._root = Subspace()
        self.by_name = self._root.caches
        self.series = Series()
        self.refused_writes = 0
        """Writes that stored nothing, because their cache got no place."""
        self.last_refused = b""
        """The name of the latest such cache."""
        self._pool = Pool(max_bytes)
        self._discarded: list[Table] = []
        """Tables that were cleared. Freeing them takes steps, and until then their bytes count."""
        self._sweep: Iterator[tuple[Cache, Table, int]] = iter(())
        self._nothing = Cache(self._pool, max_bytes=0)
        """Stands in for a cache that does not exist: it finds nothing, and drops every value."""

    @property
    def size(self) -> int:
        """What all entries count."""
        return self._pool.bytes

    def get(self, name: bytes, keys: Sequence[bytes], now: float) -> list[bytes | None]:
        """The values that `read` would give."""
        cache = self.by_name.get(name, self._nothing)
        cache.used_at = now
        return cache.get(keys, now)

    def read(self, request: Request, now: float) -> Reply:
        """Do a request that only reads."""
        cache = self.by_name.get(request.cache, self._nothing)
        cache.used_at = now
        if request.now_ms:
            now = request.now_ms
            if self._is_embedded and request.kind != Kind.KEYS:
                cache.delete_expired(request.keys, now)
        if request.kind == Kind.GET:
            return Reply(cache.get(request.keys, now))
        if request.kind == Kind.PEEK:
            return cache.peek(request.keys, now)
        prefix, cursor = request.keys
        return cache.keys(prefix, cursor, now)

    def write(self, request: Request, now: float) -> Reply | Refusal:
        """Do a write. `make_room` must follow."""
        if request.kind == Kind.CLEAR:
            self._clear(request.cache)
            return Reply()
        cache = self._open(request, now) if request.kind in _STORING else self.by_name.get(request.cache, self._nothing)
        cache.used_at, cache.test_date = now, request.now_ms
        return cache.write(request, request.now_ms or now)

    def _open(self, request: Request, now: float) -> Cache:
        cache = self.by_name.get(request.cache)
        if cache is None:
            if len(self.by_name) >= CACHES_MAX and not self._free_place_for(request.cache, now):
                self.refused_writes += 1
                self.last_refused = request.cache
                return self._nothing
            cache = Cache(self._pool, self.max_bytes)
            self._root.add(request.cache, cache)
            self.series.opened(request.cache)
        cache.max_bytes = min(request.max_bytes or self.max_bytes, self.max_bytes)
        cache.max_entries = request.max_entries or math.inf
        return cache

    def _free_place_for(self, newcomer: bytes, now: float) -> bool:
        """Forget a cache that is empty, idle, or beyond the share of its subspace; returns whether there was one."""
        for name, cache in self.by_name.items():
            if not cache.table.entries or now - cache.used_at > IDLE_MS:
                self._close(name)
                return True
        displaced = self._root.displaced_by(newcomer)
        if displaced is not None:
            self._close(displaced)
        return displaced is not None

    def _close(self, name: bytes) -> None:
        cache = self._root.remove(name)
        self.series.closed(name, cache)
        self._discard(cache)

    def _clear(self, name: bytes) -> None:
        for other, cache in self.by_name.items():
            if name <= other < name + BEHIND_ALL:
                self._discard(cache)

    def _discard(self, cache: Cache) -> None:
        if cache.table.entries:
            self._discarded.append(cache.table)
            cache.table = Table(self._pool)

    def forget(self) -> None:
        """Forget all caches."""
        for name in [*self.by_name]:
            self._close(name)
        self.series, self._sweep = Series(), iter(())

    # --- work in steps ---

    def make_room(self, name: bytes, now: float) -> tuple[bool, int]:
        """Take one step towards the budget of this cache and the node's limit: whether both hold, and the evictions."""
        cache = self.by_name.get(name, self._nothing)
        if cache.exceeds_budget:
            return False, self._evict_for_budget(cache, now)
        excess = self._pool.bytes - self.max_bytes
        if excess <= 0:
            if not self._pool.arena.exceeds_limit():
                return True, 0
            self._pool.shrink()
            return not self._pool.arena.exceeds_limit(), 0
        if self._discarded:
            self.free_discarded()
            return False, 0
        victim = self._next_to_evict(now)
        evicted = self._evict_down_to(victim, max(0, victim.table.bytes - excess), now)
        return False, evicted if victim is cache else 0

    def _next_to_evict(self, now: float) -> Cache:
        """The cache that evicts for the node's limit."""
        for cache in self.by_name.values():
            if now - cache.used_at > IDLE_MS and cache.table.entries:
                return cache
        return self._root.largest()

    @staticmethod
    def _evict_for_budget(cache: Cache, now: float) -> int:
        evicted = 0
        for _ in range(EVICTIONS_MAX):
            if not cache.exceeds_budget:
                break
            evicted += cache.evict(now)
        return evicted

    @staticmethod
    def _evict_down_to(cache: Cache, size: int, now: float) -> int:
        evicted = 0
        for _ in range(EVICTIONS_MAX):
            if cache.table.bytes <= size:
                break
            evicted += cache.evict(now)
        return evicted

    def free_discarded(self) -> bool:
        """Free a part of what was cleared, or memory that holds no entry; returns whether more may be left."""
        if self._pool.arena.unmap_one():
            return True
        if not self._discarded:
            return False
        table = self._discarded[-1]
        for _ in range(min(table.entries, EVICTIONS_MAX)):
            table.drop(table.oldest)
        if not table.entries:
            self._discarded.pop()
        return True

    def sweep(self, now: float) -> None:
        """Look at the next few entries of the caches in which one is due, and delete those that have expired."""
        looked_at = 0
        for cache, table, address in islice(self._sweep, SWEPT_KEYS):
            deadline = table.deadline_of(address)
            if deadline <= now and deadline <= (cache.test_date or now):
                table.drop(address)
            elif deadline < table.due:
                table.due = deadline
            looked_at += 1
        if looked_at < SWEPT_KEYS and min(map(_due_of, self.by_name.values()), default=math.inf) <= now:
            self._sweep = self._entries_to_sweep(now)

    def _entries_to_sweep(self, now: float) -> Iterator[tuple[Cache, Table, int]]:
        for cache in [*self.by_name.values()]:
            table, due = cache.table, cache.table.due
            if due > min(now, cache.test_date or now):
                continue
            table.due = math.inf
            for address in table.walk():
                yield cache, table, address
            if not table.is_walked:
                table.due = min(table.due, due)
