"""The lock of Django's cache: a key with a token, outside of the cache's entries."""

from __future__ import annotations

import math
import secrets
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Self

from kvorum_client.backends.values import _ttl_until
from kvorum_idl._clock import monotonic, wall

if TYPE_CHECKING:
    from kvorum_client.database import Database


class LockError(ValueError):
    """A cache's lock was not acquired in time, or is not held."""


def _given(*choices: float | None) -> float:
    return next(each for each in choices if each is not None)


@dataclass
class CacheLock:
    """It has the methods of redis-py's lock, and like that one it ends after ``timeout`` seconds."""

    db: Database
    name: str | bytes
    timeout: float | None
    sleep: float
    blocking: bool
    blocking_timeout: float | None
    local: Any  # holds the token, for a thread or for all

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
        while not self.db.set_if_absent(self.name, token, ttl=_ttl_until(wall() + (self.timeout or math.inf))):
            if monotonic() + sleep > end:
                return False
            time.sleep(sleep)
        self.local.token = token
        return True

    def _replace(self, ttl: float | None) -> bool:
        """Give the lock another TTL, or with None release it."""
        token = getattr(self.local, "token", None)
        value, ttl = (None, None) if ttl is None else (token, _ttl_until(wall() + ttl))
        if token is None or not self.db.compare_and_set(self.name, token, value, ttl=ttl):
            msg = f"the lock {self.name!r} is not held here: it was not acquired, or has timed out"
            raise LockError(msg)
        return True

    def release(self) -> None:
        """Release the lock, or raise LockError if it is not held."""
        self._replace(None)

    def extend(self, additional_time: float, replace_ttl: bool = False) -> bool:  # noqa: FBT001, FBT002
        """Add seconds to the time that is left, or replace that time."""
        return self._replace(additional_time + (0 if replace_ttl else self.db.ttl(self.name) or 0))

    def reacquire(self) -> bool:
        """Begin the timeout anew."""
        return self._replace(self.timeout or math.inf)

    def locked(self) -> bool:
        """Return whether anybody holds the lock."""
        return self.db.exists(self.name)

    def owned(self) -> bool:
        """Return whether the lock is held here."""
        return bool(self.db.get(self.name, b"") == getattr(self.local, "token", None))

    def __enter__(self) -> Self:
        if not self.acquire():
            msg = f"the lock {self.name!r} was not free in time"
            raise LockError(msg)
        return self

    def __exit__(self, *_: object) -> None:
        self.release()
