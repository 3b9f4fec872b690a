"""
Django's cache and sessions.

::

    CACHES = {"default": {"BACKEND": "kvorum_client.backends.django.KvorumCache", "LOCATION": "file:./app-data"}}
    SESSION_ENGINE = "kvorum_client.backends.django"

Async methods run the blocking ones in Django's thread for that, because pickling a value may query the ORM.
"""

from __future__ import annotations

import dataclasses
import fnmatch
import glob
import math
import pickle
import re
import threading
from functools import cached_property
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

from kvorum_client.backends._entries import CacheStats, Entries, budget
from kvorum_client.backends._lock import CacheLock, LockError
from kvorum_client.backends.breaker import OUTAGE, guarded
from kvorum_client.backends.connection import Connection, close_shared, open_urls
from kvorum_client.backends.extras import extra
from kvorum_client.backends.values import Head, Name, fitting
from kvorum_client.database import UnavailableError
from kvorum_client.toolkit import check_url
from kvorum_idl._clock import monotonic, wall

with extra("django"):
    from asgiref.sync import sync_to_async
    from django.conf import settings
    from django.contrib.sessions.backends.base import CreateError, SessionBase, UpdateError
    from django.core.cache import caches
    from django.core.cache.backends.base import DEFAULT_TIMEOUT, BaseCache, default_key_func
    from django.core.exceptions import ImproperlyConfigured
    from django.core.signals import setting_changed

if TYPE_CHECKING:
    from collections.abc import Coroutine, Iterable, Mapping

__all__ = ["KvorumCache", "LockError", "SessionStore"]

T = TypeVar("T")

_OPTIONS: Final = ("MAX_ENTRIES", "MAX_BYTES", "CULL_FREQUENCY", "IGNORE_EXCEPTIONS")
_SESSION: Final = re.compile(r"django\.contrib\.sessions\.cache(?!d_db)")
"""How Django's engine ``cache`` begins its keys."""


def _pickled(value: Any) -> bytes:
    return pickle.dumps(value, 5)  # not the newest protocol: replicas may run different Pythons


def _unpickled(value: bytes) -> Any:
    return pickle.loads(value)  # noqa: S301 - as all of Django's caches do; docs/python/django.md says whom that trusts


_open_before: Final[list[set[str | None]]] = []
"""For each ``override_settings(CACHES=...)`` that is in force, the URLs that were open when it began."""


def _follow_settings(*, setting: str, value: Any, enter: bool, **_: Any) -> None:
    """The databases that a test has opened with its own ``CACHES`` end with them."""
    if setting != "CACHES":
        return
    if enter:
        _open_before.append(open_urls())
        return
    named = [cache.get("LOCATION") or None for cache in (value or {}).values()]
    for url in open_urls() - (_open_before.pop() if _open_before else set()):
        if url not in named:
            close_shared(url)


setting_changed.connect(_follow_settings)


def _checked(given: Mapping[str, Any]) -> dict[str, Any]:
    """The options without empty ones, which a site may take from variables that are not set."""
    options = {name: value for name, value in given.items() if value != ""}
    if unknown := sorted(options.keys() - _OPTIONS):
        msg = f"remove {', '.join(unknown)} from the cache's OPTIONS: kvorum takes only {', '.join(_OPTIONS)}. "
        msg += "Timeouts and logins are part of LOCATION, as in ?timeout=2&token_file=/path"
        raise ImproperlyConfigured(msg)
    return options


class KvorumCache(BaseCache):
    """A Django cache back end. ``LOCATION`` is a URL of `kvorum.connect`; by default the URL in KVORUM_URL."""

    def __init__(self, location: object, params: dict[str, Any]) -> None:
        super().__init__(params)
        if not isinstance(location, str):
            msg = f"LOCATION must be one URL, such as 'kvorum://host1,host2/app' or 'file:./app-data', not {location!r}"
            raise ImproperlyConfigured(msg)
        options = _checked(params.get("OPTIONS", {}))
        try:
            entries = options.get("MAX_ENTRIES", params.get("max_entries")) and max(cast("Any", self)._max_entries, 0)  # noqa: SLF001 - as Django reads it
            self._limits = budget("MAX_ENTRIES", entries or None), budget("MAX_BYTES", options.get("MAX_BYTES"))
        except ValueError as problem:
            raise ImproperlyConfigured(problem) from None
        if isinstance(params.get("TIMEOUT"), float):
            self.default_timeout = params["TIMEOUT"]  # Django would make 0 of 0.5
        self._ignores_outages = bool(options.get("IGNORE_EXCEPTIONS"))
        self._url = location or None
        if location:
            self._check_url()

    def _check_url(self) -> None:
        try:
            check_url(self._url)
        except ValueError as problem:  # from `incr`, that would mean a missing key
            msg = f"the cache's LOCATION: {problem}"
            raise ImproperlyConfigured(msg) from None

    @cached_property
    def _connection(self) -> Connection:
        """Opened by the first call: every command of manage.py makes the caches, also while an image is built."""
        self._check_url()
        return Connection(self._url, pinned=False)

    @property
    def _entries(self) -> Entries:
        # With a KEY_FUNCTION, a stored key tells neither whose it is nor whether it is a session.
        strays = None if self.key_func is not default_key_func else (self.make_key(""), _SESSION)
        return Entries(self._connection.values("django-cache"), str(self.key_prefix), self._limits, strays)

    def _run(self, work: Coroutine[Any, Any, T], in_outage: T) -> T:
        """``in_outage`` is the result then, with ``IGNORE_EXCEPTIONS``."""
        if not self._ignores_outages:
            return self._connection.run(work)
        try:
            return self._connection.run(guarded(self._connection.db.client, work))
        except OUTAGE:
            return in_outage

    def _key(self, key: Any, version: int | None) -> Name:
        return (fitting(self.make_and_validate_key(key, version=version)),)

    def _until(self, timeout: Any) -> float:
        until = self.get_backend_timeout(timeout)
        return math.inf if until is None else until

    def get(self, key: Any, default: Any = None, version: int | None = None) -> Any:
        """The value of a key, or ``default``."""
        missing: list[bytes | None] = [None]
        (found,) = self._run(self._entries.get_many([self._key(key, version)]), missing)
        return default if found is None else _unpickled(found)

    def get_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        """Return a dict of the keys that exist and their values, from one snapshot."""
        keys = [*keys]
        missing: list[bytes | None] = [None] * len(keys)
        found = self._run(self._entries.get_many([self._key(key, version) for key in keys]), missing)
        return {key: _unpickled(value) for key, value in zip(keys, found, strict=True) if value is not None}

    def has_key(self, key: Any, version: int | None = None) -> bool:
        """Return whether a key exists."""
        return self._run(self._entries.values.exists(self._key(key, version)), in_outage=False)

    def set(
        self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None, *, nx: bool = False
    ) -> bool | None:
        """Write a key. With ``nx`` this is `add`, and returns what that does."""
        if nx:
            return self.add(key, value, timeout, version)
        self.set_many({key: value}, timeout, version)
        return None

    def set_many(
        self, data: Mapping[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[Any]:
        """Set several keys. Returns those that were dropped, or all if ``IGNORE_EXCEPTIONS`` hid an outage."""
        names = {key: self._key(key, version) for key in data}
        values = {names[key]: _pickled(value) for key, value in data.items()}
        is_kept = all(_SESSION.match(str(key)) for key in data)
        dropped = self._run(self._entries.set_many(values, self._until(timeout), is_kept=is_kept), {*values})
        return [key for key in data if names[key] in dropped]

    def add(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        """Atomically set a key if it does not exist, and return whether it was set."""
        values, is_kept = {self._key(key, version): _pickled(value)}, bool(_SESSION.match(str(key)))
        return self._run(
            self._entries.write(values, self._until(timeout), exists=False, is_kept=is_kept), in_outage=False
        )

    def touch(self, key: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        """Set a new timeout for a key, and return whether the key exists."""
        among = self._entries.values if _SESSION.match(str(key)) else self._entries
        return self._run(among.touch(self._key(key, version), self._until(timeout)), in_outage=False)

    def incr(self, key: Any, delta: Any = 1, version: int | None = None) -> Any:
        """
        Atomically add to a number, and return the sum.

        The key keeps its timeout; a missing key raises ValueError.
        """
        codec = SimpleNamespace(loads=_unpickled, dumps=_pickled)
        if (total := self._run(self._entries.increment(self._key(key, version), delta, codec), None)) is None:
            msg = f"Key '{key}' not found"
            raise ValueError(msg)
        return total

    def delete(self, key: Any, version: int | None = None) -> bool:
        """Delete a key, and return whether it existed."""
        return bool(self._run(self._entries.remove_many([self._key(key, version)]), 0))

    def delete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        """Delete keys."""
        self._run(self._entries.remove_many([self._key(key, version) for key in keys]), 0)

    def clear(self) -> None:
        """Delete the keys of all caches at this URL, and nothing else: `SessionStore` keeps its sessions."""
        self._run(self._entries.values.db.clear(), None)

    def stats(self) -> CacheStats:
        """Return what this process has counted, without a request."""
        return dataclasses.replace(self._entries.stats)

    # These have the signatures and results of django-redis.

    def ttl(self, key: Any, version: int | None = None) -> int | None:
        """Return the seconds that a key has left: 0 if it is missing, and None if it has no timeout."""
        values, name = self._entries.values, self._key(key, version)
        missing: list[Head | None] = [None]
        (head,) = self._run(values.db.run(lambda tr: values.heads(tr, [name])), missing)
        return 0 if head is None else None if head.until == math.inf else round(head.until - wall())

    async def _matching(self, pattern: str, version: int | None, prefix: str | None = None) -> list[str]:
        pattern = re.sub(r"\\(.)|\[\^", lambda found: glob.escape(found[1]) if found[1] else "[!", pattern)
        prefix = glob.escape(str(self.key_prefix if prefix is None else prefix))
        pattern = self.key_func(pattern, prefix, self.version if version is None else version)
        keys = self._entries.values.db.keys("value", prefix=("value", re.split(r"[*?[]", pattern)[0]))
        return [key[1] async for key in keys if fnmatch.fnmatchcase(key[1], pattern)]

    def keys(self, search: str, version: int | None = None) -> list[str]:
        """Return the keys that match a pattern such as ``user:*``."""
        start = self.make_key("", version)
        return [key.removeprefix(start) for key in self._run(self._matching(search, version), [])]

    def delete_pattern(
        self,
        pattern: str,
        version: int | None = None,
        prefix: str | None = None,
        *,
        itersize: int | None = None,  # noqa: ARG002
    ) -> int:
        """Delete the keys that match a pattern, and return how many there were."""
        keys = self._run(self._matching(pattern, version, prefix), [])
        return self._run(self._entries.remove_many([(key,) for key in keys]), 0)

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
        db = (self._connection.blocking / "django-locks").with_codec("bytes")
        local = threading.local() if thread_local else SimpleNamespace()
        return CacheLock(db, self._key(key, version)[0], timeout, sleep, blocking, blocking_timeout, local)

    # Django's own versions of these go key by key, and its `aincr` is not atomic and resets the timeout.

    async def aincr(self, key: Any, delta: Any = 1, version: int | None = None) -> Any:
        """Atomically add to a number, and return the sum. Async version of `incr`."""
        return await sync_to_async(self.incr)(key, delta, version)

    async def ahas_key(self, key: Any, version: int | None = None) -> bool:
        """Return whether a key exists. Async version of `has_key`."""
        return await sync_to_async(self.has_key)(key, version)

    async def aget_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        """Return a dict of the keys that exist and their values, from one snapshot. Async version of `get_many`."""
        return await sync_to_async(self.get_many)(keys, version)

    async def aset_many(
        self, data: Mapping[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[Any]:
        """Set several keys. Async version of `set_many`."""
        return await sync_to_async(self.set_many)(data, timeout, version)

    async def adelete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        """Delete keys. Async version of `delete_many`."""
        await sync_to_async(self.delete_many)(keys, version)


class SessionStore(SessionBase):
    """
    A Django session engine. It uses the database of the cache ``SESSION_CACHE_ALIAS``, apart from the cache's keys.

    Unlike with Django's cache sessions, the data is signed and not pickled. An outage raises an error instead of
    logging the user out. A request that overlaps a logout cannot bring the session back.
    """

    _session_key: str | None
    _fails_until, _failure = -math.inf, ""

    def __init__(self, session_key: str | None = None) -> None:
        super().__init__(session_key)
        cache = caches[settings.SESSION_CACHE_ALIAS]
        if not isinstance(cache, KvorumCache):
            msg = f"SESSION_CACHE_ALIAS must name a KvorumCache, but {settings.SESSION_CACHE_ALIAS!r} is {type(cache)}"
            msg += "; for tests, give a KvorumCache the LOCATION 'memory:'"
            raise ImproperlyConfigured(msg)
        connection = cache._connection  # noqa: SLF001 - of this module
        self._run = connection.run
        self._values = connection.values("django-sessions", cache.key_prefix)

    def _key(self, session_key: str) -> Name:
        return (fitting(session_key),)

    def load(self) -> Any:
        """Return the session's data. An expired or missing session is empty, and gets a new key when it is saved."""
        if monotonic() < self._fails_until:  # Django's report of the first error asks four more times
            raise UnavailableError(self._failure)
        try:
            found = self._run(self._values.get(self._key(self.session_key))) if self.session_key else None
        except OUTAGE as problem:
            self._fails_until, self._failure = monotonic() + 5, str(problem)
            raise
        if found is None:
            self._session_key = None
            return {}
        return self.decode(found.decode())

    def exists(self, session_key: str | None) -> bool:
        """Return whether a session with this key exists."""
        return self._run(self._values.exists(self._key(session_key))) if session_key else False

    def create(self) -> None:
        """Save the session under a new key."""
        while True:
            self._session_key = self._get_new_session_key()
            try:
                self.save(must_create=True)
            except CreateError:
                continue
            self.modified = True
            return

    def save(self, must_create: bool = False) -> None:  # noqa: FBT001, FBT002 - Django's signature
        """Save the session. Raises UpdateError if it was deleted, or CreateError if ``must_create`` finds it stored."""
        if self.session_key is None:
            self.create()
            return
        key = self._key(self.session_key)
        data = self.encode(self._get_session(no_load=must_create)).encode()
        if not self._run(self._values.set_if(key, data, wall() + self.get_expiry_age(), exists=not must_create)):
            raise CreateError if must_create else UpdateError

    def delete(self, session_key: str | None = None) -> None:
        """Delete a session, by default this one."""
        if session_key := self.session_key if session_key is None else session_key:
            self._run(self._values.remove_many([self._key(session_key)]))

    @classmethod
    def clear_expired(cls) -> None:
        """Do nothing: the database deletes expired sessions by itself."""
