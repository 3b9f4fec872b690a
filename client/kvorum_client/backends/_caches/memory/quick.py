"""The memory cache for blocking callers. The usual calls first try a way without a coroutine."""

from __future__ import annotations

from typing import TYPE_CHECKING, Self

from kvorum_client._toolkit import cache_calls
from kvorum_client.backends._base.session_keys import SessionName
from kvorum_client.backends._caches.interface import BlockingCache
from kvorum_client.backends._caches.memory.entries import MemoryEntries, _key, _ttl_ms
from kvorum_client.backends._caches.memory.tiers import Tiers
from kvorum_idl._clock import patched_wall_ms, wall

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum_client.backends._caches.interface import CacheEntries, CacheSetup
    from kvorum_client.backends.values import Name


class MemoryCache(BlockingCache):
    """A call that the quick way does not answer goes on as in `BlockingCache`."""

    def __init__(self, setup: CacheSetup, durable: Callable[[], CacheEntries]) -> None:
        """``durable`` makes the cache for the sessions."""
        memory = MemoryEntries(setup.values.db, setup.scope, setup.limits, setup.codec)
        super().__init__(setup, Tiers(memory, durable, setup.sessions) if setup.sessions else memory)
        self._memory, self._durable = memory, durable

    def reaching(self, scope: str) -> Self:
        """In memory, each scope is a cache of its own."""
        return type(self)(self.setup._replace(scope=scope), self._durable)

    def get(self, name: Name) -> bytes | None:
        """A value, or None."""
        if isinstance(name, SessionName) or patched_wall_ms():
            return super().get(name)
        memory = self._memory
        found = cache_calls(memory.db.client).try_get(memory.requests, _key(name))
        if not found:
            return super().get(name)
        if found[0] is None:
            self.stats.misses += 1
            return None
        self.stats.hits += 1
        return memory.in_own_form(found[0])

    def set(self, name: Name, value: bytes, until: float) -> bool:
        """Write a value; returns False if it was dropped."""
        if isinstance(name, SessionName) or patched_wall_ms() or until <= wall():
            return super().set(name, value, until)
        memory = self._memory
        counts = cache_calls(memory.db.client).try_set(memory.requests, _key(name), value, _ttl_ms(until), self._run)
        if not counts:
            return super().set(name, value, until)
        evicted, dropped = counts
        self.stats.evictions += evicted
        if dropped:
            memory.count_dropped(dropped)
        return not dropped
