"""Flask-Caching's back end, and a cache of cachelib: ``CACHE_TYPE = "kvorum_client.backends.flask.KvorumCache"``."""

from __future__ import annotations

import contextlib
import dataclasses
import math
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._former import keep_former_paths
from kvorum_client.backends import _flask_settings
from kvorum_client.backends._base.session_keys import FLASK_CACHE, SessionName
from kvorum_client.backends._base.settings import flag, seconds, whole_number
from kvorum_client.backends._caches.choice import BlockingCache, CacheSetup, CacheStats, open_cache
from kvorum_client.backends.breaker import guarded
from kvorum_client.backends.connection import Connection, Source
from kvorum_client.backends.extras import extra
from kvorum_client.backends.values import Name, fitting
from kvorum_idl.clock import monotonic, wall

with extra("flask"):
    import flask
    from cachelib.serializers import BaseSerializer
    from flask_caching.backends.base import BaseCache

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

__all__ = ["KvorumCache"]

keep_former_paths()


_NO_TIMEOUT: Final = (None, 0, -1)  # Redis's back end takes -1 for 0
_PASSED: Final = -2
"""Stands for each time that has passed. Rounded up, such a time could become one of `_NO_TIMEOUT`."""
_SESSION: Final = FLASK_CACHE.pattern()
_PREFIXES_KEPT: Final = 1000
"""A function as ``key_prefix`` may give new prefixes without end."""
_BEGAN_AT: Final = "_kvorum_began_at"


def _note_start(_: object, **__: object) -> None:
    """Unlike ``request_started``, this comes before the session is opened."""
    setattr(flask.g, _BEGAN_AT, monotonic())


with contextlib.suppress(RuntimeError):  # before Flask 2.3, signals need an optional package
    flask.appcontext_pushed.connect(_note_start)


def _name(key: object) -> Name:
    """A number or a UUID is the same key as its text."""
    name = (fitting(key if isinstance(key, str) else f"{key}"),)
    return SessionName(name) if isinstance(key, str) and _SESSION.match(key) else name


def _run_in_request[T](connection: Connection, work: Coroutine[Any, Any, T]) -> T:
    """A request waits for an outage only once."""
    if flask.has_request_context():
        work = guarded(connection.db.client, work, since=flask.g.get(_BEGAN_AT, -math.inf))
    return connection.run(work)


def _in_seconds(setting: str, timeout: Any) -> Any:
    """Text and timedeltas, which not every release of cachelib reads, and times that have passed."""
    if not isinstance(timeout, str | timedelta | float):
        return timeout
    left_s = seconds(setting, timeout)
    if left_s < 0 and (isinstance(timeout, timedelta) or left_s not in _NO_TIMEOUT):
        return _PASSED
    return timeout if isinstance(timeout, float) else math.ceil(left_s)


class KvorumCache(BaseCache):
    """
    ``threshold`` is the most entries, and 0 no limit. ``in_memory`` chooses the memory cache.

    Keys that begin with ``session:`` are always durable, and never evicted.
    """

    serializer: Any = BaseSerializer()

    def __init__(
        self,
        url: Source = None,
        key_prefix: str | Callable[[], str] = "",
        threshold: int = 0,
        max_bytes: int | str | None = None,
        *,
        in_memory: bool = False,
        **options: Any,
    ) -> None:
        _flask_settings.check(url, options)
        if "default_timeout" in options:
            options["default_timeout"] = _in_seconds("default_timeout", options["default_timeout"])
        super().__init__(**options)
        self.key_prefix, self._connection = key_prefix, Connection(url)
        self._is_in_memory = flag("in_memory", in_memory)
        self._limits = _flask_settings.limits_of(threshold, max_bytes)
        self._opened: dict[str, BlockingCache] = {}

    @classmethod
    def factory(cls, app: Any, config: dict[str, Any], args: list[Any], kwargs: dict[str, Any]) -> KvorumCache:  # noqa: ARG003
        """Make the cache from an application's settings."""
        _flask_settings.check_leftovers(config, is_url_given=bool(args or kwargs.get("url")))
        settings = {"url": "CACHE_KVORUM_URL", "key_prefix": "CACHE_KEY_PREFIX", "threshold": "CACHE_THRESHOLD"}
        return cls(*args, **{name: config[key] for name, key in settings.items() if config.get(key)} | kwargs)

    @property
    def _entries(self) -> BlockingCache:
        prefix = self.key_prefix() if callable(self.key_prefix) else self.key_prefix
        cache, values = self._opened.get(prefix), self._connection.values(FLASK_CACHE.subspace, prefix)
        if cache is None or cache.setup.values is not values or cache.setup.codec is not self.serializer:
            run = partial(_run_in_request, self._connection)
            setup = CacheSetup(values, self._limits, self.serializer, run, sessions=_SESSION, prefix=prefix)
            cache = open_cache(setup, is_in_memory=self._is_in_memory)
            if len(self._opened) >= _PREFIXES_KEPT:
                self._opened.clear()
            self._opened[prefix] = cache
        return cache

    def _until(self, timeout: Any) -> float:
        timeout = self._normalize_timeout(_in_seconds("timeout", timeout))
        return math.inf if timeout in _NO_TIMEOUT else wall() + timeout

    def get(self, key: Any) -> Any:
        """Return the value of a key, or None."""
        return self._loaded(self._entries.get(_name(key)))

    def _loaded(self, value: bytes | None) -> Any:
        return self.serializer.loads(value) if value else None  # empty: it could not be pickled

    def get_many(self, *keys: Any) -> list[Any]:
        """
        Return the values of keys.

        The durable cache reads one snapshot. The memory cache does so only for up to 250 keys and 1 MiB of values,
        and reads sessions separately.
        """
        found = self._entries.get_many([_name(key) for key in keys])
        return [self._loaded(value) for value in found]

    def has(self, key: Any) -> bool:
        """Return whether a key exists."""
        return self._entries.exists(_name(key))

    def set(self, key: Any, value: Any, timeout: Any = None) -> bool:
        """Write a key. Returns False if the write was dropped."""
        return self._entries.set(_name(key), self.serializer.dumps(value) or b"", self._until(timeout))

    def set_many(self, mapping: dict[Any, Any], timeout: Any = None) -> list[Any]:
        """Write keys, and return those that were not dropped."""
        values = {_name(key): self.serializer.dumps(value) or b"" for key, value in mapping.items()}
        dropped = self._entries.set_many(values, self._until(timeout))
        return [key for key in mapping if _name(key) not in dropped]

    def add(self, key: Any, value: Any, timeout: Any = None) -> bool:
        """Atomically set a key if it does not exist, and return whether it was set."""
        return self._entries.add(_name(key), self.serializer.dumps(value) or b"", self._until(timeout))

    def inc(self, key: Any, delta: Any = 1) -> Any:
        """Atomically add to a number, and return the sum. A missing key counts as 0, and gets no timeout."""
        if isinstance(delta, str):
            delta = whole_number("delta", delta)
        return self._entries.increment(_name(key), delta, math.inf)

    def dec(self, key: Any, delta: int = 1) -> Any:
        """The opposite of `inc`."""
        return self.inc(key, -delta)

    def delete(self, key: Any) -> bool:
        """Delete a key, and return whether it existed."""
        return bool(self._entries.remove_many([_name(key)]))

    def delete_many(self, *keys: Any) -> list[Any]:
        """Delete keys, and return them all."""
        self._entries.remove_many([_name(key) for key in keys])
        return [*keys]

    def clear(self) -> bool:
        """Delete all keys of this ``key_prefix``."""
        self._entries.clear()
        return True

    def stats(self) -> CacheStats:
        """Return what this process has counted, without a request."""
        return dataclasses.replace(self._entries.stats)
