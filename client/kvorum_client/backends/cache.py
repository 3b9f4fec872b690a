"""A cache for any program: ``Cache("kvorum://host/app", max_bytes=100_000_000)``."""

from __future__ import annotations

import dataclasses
import math
import pickle
from typing import TYPE_CHECKING, Any

from kvorum_client._former import keep_former_paths
from kvorum_client.backends._base import subspaces
from kvorum_client.backends._base.settings import budget, byte_budget, flag
from kvorum_client.backends._caches.choice import BlockingCache, CacheSetup, CacheStats, open_cache
from kvorum_client.backends.connection import Connection
from kvorum_client.backends.values import fitting
from kvorum_client.toolkit import Seconds, ttl_of
from kvorum_idl.clock import wall

if TYPE_CHECKING:
    from kvorum_client.database import Database

__all__ = ["Cache", "CacheStats"]

keep_former_paths()


class Cache:
    """
    Pickled values under text keys. All processes that give the same database and ``name`` share it.

    With ``in_memory`` the entries are in the leader's memory: calls are faster, and a new leader begins without them.
    """

    def __init__(
        self,
        db: str | Database | None = None,
        name: str = "default",
        *,
        max_bytes: int | str | None = None,
        max_entries: int | None = None,
        in_memory: bool = False,
    ) -> None:
        self._connection, self._name = Connection(db), name
        if not isinstance(max_bytes, str):
            budget("max_bytes", max_bytes)  # refuses True, which the frameworks take as 1
        self._limits = budget("max_entries", max_entries), byte_budget("max_bytes", max_bytes)
        self._is_in_memory = flag("in_memory", in_memory)
        self._opened: BlockingCache | None = None

    @property
    def _entries(self) -> BlockingCache:
        cache, values = self._opened, self._connection.values(subspaces.CACHE, self._name)
        if cache is None or cache.setup.values is not values:  # tests exchange the database
            setup = CacheSetup(values, self._limits, pickle, self._connection.run, prefix=self._name)
            cache = self._opened = open_cache(setup, is_in_memory=self._is_in_memory)
        return cache

    def get(self, key: str, default: Any = None) -> Any:
        """Return the value of a key, or ``default``."""
        found = self._entries.get((fitting(key),))
        return default if found is None else pickle.loads(found)  # noqa: S301 - docs/python/cache.md says whom that trusts

    def set(self, key: str, value: Any, *, ttl: Seconds | None = None) -> bool:
        """Write a key. Returns False if the write was dropped; the key is then missing."""
        until = math.inf if ttl is None else wall() + ttl_of(ttl)
        return self._entries.set((fitting(key),), pickle.dumps(value, 5), until)

    def delete(self, key: str) -> bool:
        """Delete a key, and return whether it existed."""
        return bool(self._entries.remove_many([(fitting(key),)]))

    def clear(self) -> None:
        """Delete all keys of this cache."""
        self._entries.clear()

    def stats(self) -> CacheStats:
        """Return what this process has counted, without a request."""
        return dataclasses.replace(self._entries.stats)
