"""The lock of Django's cache: a key with a token, outside of the cache's entries."""

from __future__ import annotations

import math
import secrets
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Self

from kvorum_client._base.reserve import Reserved
from kvorum_client.backends.values import _ttl_until
from kvorum_idl.clock import monotonic, wall

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from kvorum_client.database import AsyncDatabase, Database


class LockError(ValueError):
    """A cache's lock was not acquired in time, or is not held."""


def _given(*choices: float | None) -> float:
    return next(each for each in choices if each is not None)


@dataclass
class CacheLock:
    """The result of ``cache.lock``. It has the methods of redis-py's lock, and also ends after ``timeout`` seconds."""

    db: Database
    name: str | bytes
    timeout: float | None
    sleep: float
    blocking: bool
    blocking_timeout: float | None
    local: Any  # holds the token, for a thread or for all
    run: Callable[[Coroutine[Any, Any, Any]], Any]  # the cache's, so that a request waits for an outage only once

    @property
    def _keys(self) -> AsyncDatabase:
        return self.db.db

    def acquire(
        self,
        sleep: float | None = None,
        blocking: bool | None = None,  # noqa: FBT001 - redis-py's signature
        blocking_timeout: float | None = None,
        token: str | bytes | None = None,
    ) -> bool:
        """Take the lock, and return whether that worked. What is not given comes from ``cache.lock``."""
        sleep = _given(sleep, self.sleep)
        wait = _given(blocking_timeout, self.blocking_timeout, math.inf)
        end = monotonic() + (wait if _given(blocking, self.blocking) else -1)
        token = token.encode() if isinstance(token, str) else token or secrets.token_hex().encode()
        while not self._take(token):
            if monotonic() + sleep > end:
                return False
            time.sleep(sleep)
        self.local.token = token
        return True

    def _write(self, work: Coroutine[Any, Any, bool]) -> bool:
        """In a full store, a view needs its lock as it needs its session. So both have one part of the reserve."""
        with Reserved("sessions"):
            return bool(self.run(work))

    def _take(self, token: bytes) -> bool:
        """A transaction reads first, so a try at a held lock writes nothing."""
        ttl = _ttl_until(wall() + (self.timeout or math.inf))
        return self._write(self._keys.run(lambda tr: tr.set_if_absent(self.name, token, ttl=ttl)))

    def _replace(self, ttl: float | None) -> bool:
        """Give the lock another TTL, or with None release it."""
        token = getattr(self.local, "token", None)
        value, ttl = (None, None) if ttl is None else (token, _ttl_until(wall() + ttl))
        if token is None or not self._write(self._keys.compare_and_set(self.name, token, value, ttl=ttl)):
            msg = f"the lock {self.name!r} is not held here: it was not acquired, or has timed out"
            raise LockError(msg)
        return True

    def release(self) -> None:
        """Release the lock, or raise LockError if it is not held."""
        token = getattr(self.local, "token", None)
        self._replace(None)
        if self.local.token == token:  # another thread may hold a shared lock by now
            self.local.token = None

    def extend(self, additional_time: float, replace_ttl: bool = False) -> bool:  # noqa: FBT001, FBT002
        """Add seconds to the time that is left, or replace that time."""
        left = None if replace_ttl else self.run(self._keys.ttl(self.name))
        return self._replace(additional_time + (left or 0))

    def reacquire(self) -> bool:
        """Begin the timeout anew."""
        return self._replace(self.timeout or math.inf)

    def locked(self) -> bool:
        """Return whether anybody holds the lock."""
        return bool(self.run(self._keys.exists(self.name)))

    def owned(self) -> bool:
        """Return whether the lock is held here."""
        return bool(self.run(self._keys.get(self.name, b"")) == getattr(self.local, "token", None))

    def __enter__(self) -> Self:
        if not self.acquire():
            msg = f"the lock {self.name!r} was not free in time"
            raise LockError(msg)
        return self

    def __exit__(self, *_: object) -> None:
        self.release()
