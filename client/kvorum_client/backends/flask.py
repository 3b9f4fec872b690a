"""Flask-Caching's back end, and a cache of cachelib: ``CACHE_TYPE = "kvorum_client.backends.flask.KvorumCache"``."""

from __future__ import annotations

import dataclasses
import math
import os
from typing import Any

from kvorum_client.backends._entries import CacheStats, Entries, budget
from kvorum_client.backends.connection import Connection, Source
from kvorum_client.backends.extras import extra
from kvorum_client.backends.values import fitting
from kvorum_idl._clock import wall

with extra("flask"):
    from cachelib.serializers import BaseSerializer
    from flask_caching.backends.base import BaseCache

__all__ = ["KvorumCache"]


class KvorumCache(BaseCache):
    """``threshold`` is the most entries, and 0 no limit. Keys that begin with ``session:`` are never evicted."""

    serializer: Any = BaseSerializer()

    def __init__(
        self, url: Source = None, key_prefix: str = "", threshold: int = 0, max_bytes: int | None = None, **options: Any
    ) -> None:
        if unknown := ", ".join(sorted(options.keys() - {"default_timeout", "ignore_delete_many_errors"})):
            msg = f"remove {unknown} from CACHE_OPTIONS: timeouts and logins are part of the URL, as in ?timeout=2"
            raise TypeError(msg)
        super().__init__(**options)
        self.key_prefix, self._connection = key_prefix, Connection(url)
        self._limits = budget("CACHE_THRESHOLD", threshold or None), budget("max_bytes", max_bytes)

    @classmethod
    def factory(cls, app: Any, config: dict[str, Any], args: list[Any], kwargs: dict[str, Any]) -> KvorumCache:  # noqa: ARG003
        """Make the cache from an application's settings."""
        has_url = args or kwargs.get("url") or config.get("CACHE_KVORUM_URL") or os.environ.get("KVORUM_URL")
        if not has_url and (config.get("CACHE_REDIS_URL") or config.get("CACHE_REDIS_HOST")):
            msg = "kvorum does not read the settings CACHE_REDIS_...: set CACHE_KVORUM_URL, as in kvorum://host/app"
            raise ValueError(msg)
        settings = {"url": "CACHE_KVORUM_URL", "key_prefix": "CACHE_KEY_PREFIX", "threshold": "CACHE_THRESHOLD"}
        return cls(*args, **{name: config[key] for name, key in settings.items() if config.get(key)} | kwargs)

    @property
    def _entries(self) -> Entries:
        return Entries(self._connection.values("flask-cache", self.key_prefix), "", self._limits, None)

    def _until(self, timeout: Any) -> float:
        return wall() + (self._normalize_timeout(timeout) or math.inf)

    def get(self, key: str) -> Any:
        """Return the value of a key, or None."""
        return self.get_many(key)[0]

    def get_many(self, *keys: str) -> list[Any]:
        """Return the values of keys, from one snapshot."""
        found = self._connection.run(self._entries.get_many([(fitting(key),) for key in keys]))
        return [self.serializer.loads(value) if value else None for value in found]  # empty: it could not be pickled

    def has(self, key: str) -> bool:
        """Return whether a key exists."""
        return self._connection.run(self._entries.values.exists((fitting(key),)))

    def set(self, key: str, value: Any, timeout: Any = None) -> bool:
        """Write a key. Returns False if the write was dropped."""
        return bool(self.set_many({key: value}, timeout))

    def set_many(self, mapping: dict[str, Any], timeout: Any = None) -> list[Any]:
        """Write keys, and return those that were not dropped."""
        values = {(fitting(key),): self.serializer.dumps(value) or b"" for key, value in mapping.items()}
        is_kept = all(key.startswith("session:") for key in mapping)
        dropped = self._connection.run(self._entries.set_many(values, self._until(timeout), is_kept=is_kept))
        return [key for key in mapping if (fitting(key),) not in dropped]

    def add(self, key: str, value: Any, timeout: Any = None) -> bool:
        """Atomically set a key if it does not exist, and return whether it was set."""
        values, is_kept = {(fitting(key),): self.serializer.dumps(value) or b""}, key.startswith("session:")
        return self._connection.run(self._entries.write(values, self._until(timeout), exists=False, is_kept=is_kept))

    def inc(self, key: str, delta: int = 1) -> Any:
        """Atomically add to a number, and return the sum. A missing key counts as 0, and gets the default timeout."""
        return self._connection.run(self._entries.increment((fitting(key),), delta, self.serializer, self._until(None)))

    def dec(self, key: str, delta: int = 1) -> Any:
        """The opposite of `inc`."""
        return self.inc(key, -delta)

    def delete(self, key: str) -> bool:
        """Delete a key, and return whether it existed."""
        return bool(self._connection.run(self._entries.remove_many([(fitting(key),)])))

    def delete_many(self, *keys: str) -> list[Any]:
        """Delete keys, and return them all."""
        self._connection.run(self._entries.remove_many([(fitting(key),) for key in keys]))
        return [*keys]

    def clear(self) -> bool:
        """Delete all keys of this ``key_prefix``."""
        self._connection.run(self._entries.values.db.clear())
        return True

    def stats(self) -> CacheStats:
        """Return what this process has counted, without a request."""
        return dataclasses.replace(self._entries.stats)
