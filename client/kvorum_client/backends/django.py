"""
Django's cache and sessions.

```python
CACHES = {"default": {"BACKEND": "kvorum_client.backends.django.KvorumCache", "LOCATION": "file:./app-data"}}
SESSION_ENGINE = "kvorum_client.backends.django"
```

Async methods run the blocking ones in Django's thread for that, because pickling a value may query the ORM.
"""

from __future__ import annotations

import dataclasses
import math
import pickle
import threading
from functools import cached_property, partial
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._former import keep_former_paths
from kvorum_client._sharing.relative_paths import forget_settings, note_setting
from kvorum_client.backends._base import subspaces
from kvorum_client.backends._base.session_keys import DJANGO_CACHE, SessionName
from kvorum_client.backends._base.settings import seconds, whole_number
from kvorum_client.backends._caches.choice import BlockingCache, CacheSetup, CacheStats, open_cache
from kvorum_client.backends._django import patterns, settings
from kvorum_client.backends._django.lock import CacheLock, LockError
from kvorum_client.backends._django.requests import run_guarded, run_in_request
from kvorum_client.backends._django.sessions import SessionStore
from kvorum_client.backends.breaker import OUTAGE
from kvorum_client.backends.connection import Connection, close_shared, open_urls
from kvorum_client.backends.extras import extra
from kvorum_client.backends.values import Name, Values, fitting
from kvorum_idl.clock import wall

with extra("django"):
    from asgiref.sync import sync_to_async
    from django.core.cache.backends.base import DEFAULT_TIMEOUT, MEMCACHE_MAX_KEY_LENGTH, BaseCache, default_key_func
    from django.core.signals import setting_changed

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

__all__ = ["KvorumCache", "LockError", "SessionStore"]

keep_former_paths()

_SESSION: Final = DJANGO_CACHE.pattern()


def _pickled(value: Any) -> bytes:
    return pickle.dumps(value, 5)  # not the newest protocol: replicas may run different Pythons


def _unpickled(value: bytes) -> Any:
    return pickle.loads(value)  # noqa: S301 - as all of Django's caches do; docs/python/django.md says whom that trusts


_CODEC: Final = SimpleNamespace(loads=_unpickled, dumps=_pickled)

_open_before: Final[list[set[str | None]]] = []
"""For each ``override_settings(CACHES=...)`` that is in force, the URLs that were open when it began."""


def _follow_settings(*, setting: str, value: Any, enter: bool, **_: Any) -> None:
    """The databases that a test has opened with its own ``CACHES`` end with them."""
    if setting != "CACHES":
        return
    forget_settings()
    if enter:
        _open_before.append(open_urls())
        return
    named = [cache.get("LOCATION") or None for cache in (value or {}).values()]
    for url in open_urls() - (_open_before.pop() if _open_before else set()):
        if url not in named:
            close_shared(url)


setting_changed.connect(_follow_settings)


class KvorumCache(BaseCache):
    """A Django cache back end. ``LOCATION`` is a URL of `kvorum.connect`; by default the URL in KVORUM_URL."""

    def __init__(self, location: object, params: dict[str, Any]) -> None:
        super().__init__(params)
        self._url = settings.url_of(location)
        options = settings.options_of(params)
        self._limits = settings.limits_of(params, options)
        self._is_in_memory = settings.is_in_memory(options)
        self._opened: BlockingCache | None = None
        self._ignores_outages = settings.ignores_outages(options)
        self._reverse_key = settings.reverse_key_of(params)
        self.default_timeout = settings.timeout_of(params)
        self.version = settings.version_of(params)
        note_setting(self._url)

    @cached_property
    def _connection(self) -> Connection:
        """Opened by the first call: every command of manage.py makes the caches, also while an image is built."""
        settings.check_location(self._url)
        return Connection(self._url, pinned=False)

    @property
    def _entries(self) -> BlockingCache:
        cache, values = self._opened, self._connection.values(DJANGO_CACHE.subspace)
        if cache is None or cache.setup.values is not values or cache.setup.scope != str(self.key_prefix):
            cache = self._opened = open_cache(self._cache_setup(values), is_in_memory=self._is_in_memory)
        return cache

    def _cache_setup(self, values: Values) -> CacheSetup:
        run, ignored = (run_guarded, OUTAGE) if self._ignores_outages else (run_in_request, ())
        # With a KEY_FUNCTION, a stored key tells neither whose it is nor whether it is a session.
        strays = None if self.key_func is not default_key_func else (self.make_key(""), _SESSION)
        scope = str(self.key_prefix)
        return CacheSetup(
            values, self._limits, _CODEC, partial(run, self._connection), ignored, scope, _SESSION, strays
        )

    def _entries_with(self, prefix: str | None) -> BlockingCache:
        return self._entries if prefix is None else self._entries.reaching(str(prefix))

    def _key(self, key: Any, version: int | None) -> Name:
        name = (fitting(self.make_and_validate_key(key, version=version)),)
        return SessionName(name) if _SESSION.match(str(key)) else name

    def validate_key(self, key: Any) -> None:
        """Warn of a key that Memcached would refuse, as all of Django's caches do."""
        is_usual = type(key) is str and len(key) <= MEMCACHE_MAX_KEY_LENGTH and key.isprintable() and " " not in key
        if not is_usual:
            super().validate_key(key)

    def _until(self, timeout: Any) -> float:
        if timeout is not None and timeout is not DEFAULT_TIMEOUT:
            timeout = seconds("timeout", timeout)
        until = self.get_backend_timeout(timeout)
        return math.inf if until is None else until

    def get(self, key: Any, default: Any = None, version: int | None = None) -> Any:
        """The value of a key, or ``default``."""
        found = self._entries.get(self._key(key, version))
        return default if found is None else _unpickled(found)

    def get_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        """
        Return a dict of the keys that exist and their values.

        The durable cache reads one snapshot. The memory cache does so only for up to 250 keys and 1 MiB of values,
        and reads sessions separately.
        """
        keys = [*keys]
        found = self._entries.get_many([self._key(key, version) for key in keys])
        return {key: _unpickled(value) for key, value in zip(keys, found, strict=True) if value is not None}

    def has_key(self, key: Any, version: int | None = None) -> bool:
        """Return whether a key exists."""
        return self._entries.exists(self._key(key, version))

    def set(
        self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None, *, nx: bool = False
    ) -> bool | None:
        """Write a key. With ``nx`` this is `add`, and returns what that does."""
        if nx:
            return self.add(key, value, timeout, version)
        self._entries.set(self._key(key, version), _pickled(value), self._until(timeout))
        return None

    def set_many(
        self, data: Mapping[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[Any]:
        """Set several keys. Returns those that were dropped, or all if ``IGNORE_EXCEPTIONS`` hid an outage."""
        names = {key: self._key(key, version) for key in data}
        values = {names[key]: _pickled(value) for key, value in data.items()}
        dropped = self._entries.set_many(values, self._until(timeout))
        return [key for key in data if names[key] in dropped]

    def add(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        """Atomically set a key if it does not exist, and return whether it was set."""
        return self._entries.add(self._key(key, version), _pickled(value), self._until(timeout))

    def touch(self, key: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        """Set a new timeout for a key, and return whether the key exists."""
        until = self._until(timeout)
        if until <= wall():
            return self.delete(key, version)
        return self._entries.touch(self._key(key, version), until)

    def incr(self, key: Any, delta: Any = 1, version: int | None = None) -> Any:
        """
        Atomically add to a number, and return the sum.

        The key keeps its timeout; a missing key raises ValueError.
        """
        if isinstance(delta, str):
            delta = whole_number("delta", delta)
        if (total := self._entries.increment(self._key(key, version), delta)) is None:
            msg = f"Key '{key}' not found"
            raise ValueError(msg)
        return total

    def delete(self, key: Any, version: int | None = None) -> bool:
        """Delete a key, and return whether it existed."""
        return bool(self._entries.remove_many([self._key(key, version)]))

    def delete_many(self, keys: Iterable[Any], version: int | None = None) -> int | None:
        """Delete keys, and return how many existed. Without keys the result is None, as Django requires."""
        names = [self._key(key, version) for key in keys]
        return self._entries.remove_many(names) if names else None

    def clear(self) -> None:
        """Delete the keys of all caches at this URL, and nothing else: `SessionStore` keeps its sessions."""
        has_memory = self._is_in_memory or settings.has_memory_cache_at(self._url)
        open_cache(self._entries.setup, is_in_memory=has_memory).clear()  # a memory cache also clears the store

    def stats(self) -> CacheStats:
        """Return what this process has counted, without a request."""
        return dataclasses.replace(self._entries.stats)

    # These have the signatures and results of django-redis.

    def ttl(self, key: Any, version: int | None = None) -> int | None:
        """Return the seconds that a key has left: 0 if it is missing, and None if it has no timeout."""
        until = self._entries.deadline(self._key(key, version))
        if until is None:
            return 0
        return None if until == math.inf else round(until - wall())

    def _matching(self, pattern: str, version: int | None, prefix: str | None = None) -> list[str]:
        cache = self._entries_with(prefix)
        prefix = patterns.escaped(str(self.key_prefix if prefix is None else prefix))
        wanted = patterns.Pattern(self.key_func(pattern, prefix, self.version if version is None else version))
        return [name for name in cache.names(wanted.start) if wanted.matches(name)]

    def keys(self, search: str, version: int | None = None) -> list[str]:
        """Return the keys that match a pattern such as ``user:*``."""
        names = self._matching(search, version)
        if self._reverse_key is not None:
            return [self._reverse_key(name) for name in names]
        start = self.make_key("", version)
        return [name.removeprefix(start) for name in names]

    def delete_pattern(
        self,
        pattern: str,
        version: int | None = None,
        prefix: str | None = None,
        *,
        itersize: int | None = None,  # noqa: ARG002
    ) -> int:
        """Delete the keys that match a pattern, and return how many there were."""
        keys = self._matching(pattern, version, prefix)
        names: list[Name] = [(key,) for key in keys]
        names += [SessionName((key,)) for key in keys if _SESSION.search(key)]  # such a stored key can be either
        return self._entries_with(prefix).remove_many(names) or 0

    def lock(
        self,
        key: Any,
        version: int | None = None,
        timeout: float | None = None,
        sleep: float = 0.1,
        blocking: bool = True,  # noqa: FBT001, FBT002
        blocking_timeout: float | None = None,
        *,
        thread_local: bool = True,
    ) -> CacheLock:
        """Return a lock for ``with`` or ``acquire``. It is never evicted, and `clear` leaves it."""
        db = (self._connection.blocking / subspaces.DJANGO_LOCKS).with_codec("bytes")
        local = threading.local() if thread_local else SimpleNamespace()
        run = partial(run_in_request, self._connection)
        return CacheLock(db, self._key(key, version)[0], timeout, sleep, blocking, blocking_timeout, local, run)

    # Django's own versions of these go key by key, and its `aincr` is not atomic and resets the timeout.

    async def aincr(self, key: Any, delta: Any = 1, version: int | None = None) -> Any:
        """Atomically add to a number, and return the sum. Async version of `incr`."""
        return await sync_to_async(self.incr)(key, delta, version)

    async def ahas_key(self, key: Any, version: int | None = None) -> bool:
        """Return whether a key exists. Async version of `has_key`."""
        return await sync_to_async(self.has_key)(key, version)

    async def aget_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        """Return a dict of the keys that exist and their values. Async version of `get_many`."""
        return await sync_to_async(self.get_many)(keys, version)

    async def aset_many(
        self, data: Mapping[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[Any]:
        """Set several keys. Async version of `set_many`."""
        return await sync_to_async(self.set_many)(data, timeout, version)

    async def adelete_many(self, keys: Iterable[Any], version: int | None = None) -> int | None:
        """Delete keys, and return how many existed. Async version of `delete_many`."""
        return await sync_to_async(self.delete_many)(keys, version)
