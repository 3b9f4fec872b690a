"""The one place that chooses between the two caches."""

from __future__ import annotations

from functools import partial

from kvorum_client.backends._caches.durable.entries import Entries
from kvorum_client.backends._caches.durable.sweeper import CacheStats
from kvorum_client.backends._caches.interface import BlockingCache, CacheSetup
from kvorum_client.backends._caches.memory.quick import MemoryCache

__all__ = ["BlockingCache", "CacheSetup", "CacheStats", "open_cache"]


def open_cache(setup: CacheSetup, *, is_in_memory: bool) -> BlockingCache:
    """Make a cache, without a request."""
    durable = partial(Entries, setup.values, setup.scope or "", setup.limits, setup.strays, setup.codec)
    return MemoryCache(setup, durable) if is_in_memory else BlockingCache(setup, durable())
