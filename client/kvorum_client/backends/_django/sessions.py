"""Django's session engine. Its public name is ``kvorum_client.backends.django``."""

from __future__ import annotations

import math
from functools import partial
from typing import Any, Final

from kvorum_client._base.reserve import Reserved
from kvorum_client.backends._base.session_keys import DJANGO_ENGINE
from kvorum_client.backends._django.requests import run_in_request
from kvorum_client.backends.breaker import OUTAGE
from kvorum_client.backends.connection import Connection
from kvorum_client.backends.extras import extra
from kvorum_client.backends.values import Name, fitting
from kvorum_client.database import UnavailableError
from kvorum_idl.clock import monotonic, wall

with extra("django"):
    from django.conf import global_settings, settings
    from django.contrib.sessions.backends.base import CreateError, SessionBase, UpdateError
    from django.core import mail
    from django.core.cache import caches
    from django.core.exceptions import ImproperlyConfigured

_FAILS_FOR_S: Final = 5


def _place() -> tuple[Connection, str]:
    """The database of the sessions, and their prefix."""
    cache = caches[settings.SESSION_CACHE_ALIAS]
    connection = getattr(cache, "_connection", None)  # the module of KvorumCache imports this one
    if isinstance(connection, Connection):
        return connection, cache.key_prefix
    if _is_under_test():
        return Connection("memory:", pinned=False), cache.key_prefix
    msg = f"SESSION_CACHE_ALIAS must name a KvorumCache, but {settings.SESSION_CACHE_ALIAS!r} is {type(cache)}"
    msg += "; to do without a cluster, give a KvorumCache the LOCATION 'memory:' or 'file:./app-data'"
    raise ImproperlyConfigured(msg)


def _is_under_test() -> bool:
    """In production, sessions in one process's memory would log users out at random."""
    has_test_runner = hasattr(mail, "outbox")  # Django's runner and pytest-django make it
    is_overridden = getattr(settings, "default_settings", global_settings) is not global_settings
    return has_test_runner or is_overridden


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
        connection, prefix = _place()
        self._run = partial(run_in_request, connection)
        self._values = connection.values(DJANGO_ENGINE.subspace, prefix)

    def _key(self, session_key: str) -> Name:
        return (fitting(session_key),)

    def load(self) -> Any:
        """Return the session's data. An expired or missing session is empty, and gets a new key when it is saved."""
        if monotonic() < self._fails_until:  # Django's report of the first error asks four more times
            raise UnavailableError(self._failure)
        try:
            found = self._run(self._values.get(self._key(self.session_key))) if self.session_key else None
        except OUTAGE as problem:
            self._fails_until, self._failure = monotonic() + _FAILS_FOR_S, str(problem)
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
        until = wall() + self.get_expiry_age()
        with Reserved("sessions"):
            is_saved = self._run(self._values.set_if(key, data, until, exists=not must_create))
        if not is_saved:
            raise CreateError if must_create else UpdateError

    def delete(self, session_key: str | None = None) -> None:
        """Delete a session, by default this one."""
        if session_key := self.session_key if session_key is None else session_key:
            self._run(self._values.remove_many([self._key(session_key)]))

    @classmethod
    def clear_expired(cls) -> None:
        """Do nothing: the database deletes expired sessions by itself."""
