"""
Storages for ``limits``, and so for Flask-Limiter and SlowAPI. Importing this module registers their schemes.

A URI is a URL of `connect`; write ``kvorum+`` before ``file:`` and ``memory:``, and ``async+`` before all for
``limits.aio``. ``kvorum+env:`` stands for KVORUM_URL. The keys lie below ``"limits"``.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, cast

from kvorum_client.backends.breaker import guarded
from kvorum_client.backends.connection import Connection
from kvorum_client.backends.extras import extra
from kvorum_client.backends.windows import Windows
from kvorum_client.database import KvorumError
from kvorum_client.toolkit import check_url

with extra("limits"):
    from limits import storage
    from limits.aio import storage as aio
    from limits.errors import ConfigurationError
    from limits.storage.base import TimestampedSlidingWindow

if TYPE_CHECKING:
    from collections.abc import Coroutine


SCHEMES: Final = ("kvorum", "kvorums", "kvorum+file", "kvorum+memory", "kvorum+env")


class _Opened(TimestampedSlidingWindow):
    """The database of a storage. It opens at the first call: storages are made on import, and before a fork."""

    base_exceptions = KvorumError

    def __init__(self, uri: str, wrap_exceptions: bool = False, **options: Any) -> None:  # noqa: FBT001, FBT002 - as in limits
        if options:
            msg = f"kvorum takes no storage options ({', '.join(options)}): put them into the URI, as in ?timeout=2"
            raise ConfigurationError(msg)
        url = uri.removeprefix("async+").removeprefix("kvorum+")
        source = None if url.rstrip("/") == "env:" else url
        check_url(source)
        self._connection = Connection(source)
        cast("Any", super()).__init__(uri, wrap_exceptions=wrap_exceptions)  # that of the storage

    @property
    def _windows(self) -> Windows:
        return Windows(self._connection.db / "limits")

    def _guarded[T](self, work: Coroutine[Any, Any, T]) -> Coroutine[Any, Any, T]:
        return guarded(self._connection.db.client, work)

    def _run[T](self, work: Coroutine[Any, Any, T]) -> T:
        return self._connection.run(self._guarded(work))

    async def _arun[T](self, work: Coroutine[Any, Any, T]) -> T:
        return await self._connection.arun(self._guarded(work))

    async def _answers(self) -> bool:
        try:
            await self._guarded(self._windows.fixed(""))  # unlike a ping, this needs the right to read
        except KvorumError:
            return False
        return True


class KvorumStorage(_Opened, storage.Storage, storage.MovingWindowSupport, storage.SlidingWindowCounterSupport):
    """A rate-limit storage for the ``limits`` library. It supports all strategies of ``limits.strategies``."""

    STORAGE_SCHEME = [*SCHEMES]  # noqa: RUF012 - as limits wants it

    def incr(self, key: str, expiry: int, amount: int = 1) -> int:
        """Add ``amount`` hits to a key's fixed window, and return the new count."""
        return self._run(self._windows.incr(key, expiry, amount))

    def get(self, key: str) -> int:
        """Return the number of hits in a key's fixed window."""
        return self._run(self._windows.fixed(key))[0]

    def get_expiry(self, key: str) -> float:
        """Return the Unix timestamp at which a key's fixed window ends."""
        return self._run(self._windows.fixed(key))[1]

    def acquire_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        """Add ``amount`` hits to a key's moving window if they fit the limit, and return whether they did."""
        return self._run(self._windows.acquire_entry(key, limit, expiry, amount))

    def get_moving_window(self, key: str, limit: int, expiry: int) -> tuple[float, int]:  # noqa: ARG002 - as in limits
        """Return the time of the oldest hit in a key's moving window, and the number of hits."""
        return self._run(self._windows.moving(key, expiry))

    def acquire_sliding_window_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        """Add ``amount`` hits to a key's sliding window if they fit the limit, and return whether they did."""
        return self._run(self._windows.acquire_sliding(key, limit, expiry, amount))

    def get_sliding_window(self, key: str, expiry: int) -> tuple[int, float, int, float]:
        """Return the hit count and the seconds left of the previous window, then those of the current window."""
        return self._run(self._windows.sliding(key, expiry))

    def clear_sliding_window(self, key: str, expiry: int) -> None:  # noqa: ARG002 - as in limits
        """Reset the rate limit of a key."""
        self.clear(key)

    def clear(self, key: str) -> None:
        """Reset the rate limit of a key."""
        self._run(self._windows.clear(key))

    def reset(self) -> None:
        """Reset the rate limits of all keys."""
        self._run(self._windows.reset())

    def check(self) -> bool:
        """Whether the database answers."""
        return self._connection.run(self._answers())


class AsyncKvorumStorage(_Opened, aio.Storage, aio.MovingWindowSupport, aio.SlidingWindowCounterSupport):
    """A rate-limit storage for all strategies of ``limits.aio.strategies``, usable on any event loop."""

    STORAGE_SCHEME = [f"async+{scheme}" for scheme in SCHEMES]  # noqa: RUF012 - as limits wants it

    async def incr(self, key: str, expiry: int, amount: int = 1) -> int:
        """Add ``amount`` hits to a key's fixed window, and return the new count."""
        return await self._arun(self._windows.incr(key, expiry, amount))

    async def get(self, key: str) -> int:
        """Return the number of hits in a key's fixed window."""
        return (await self._arun(self._windows.fixed(key)))[0]

    async def get_expiry(self, key: str) -> float:
        """Return the Unix timestamp at which a key's fixed window ends."""
        return (await self._arun(self._windows.fixed(key)))[1]

    async def acquire_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        """Add ``amount`` hits to a key's moving window if they fit the limit, and return whether they did."""
        return await self._arun(self._windows.acquire_entry(key, limit, expiry, amount))

    async def get_moving_window(self, key: str, limit: int, expiry: int) -> tuple[float, int]:  # noqa: ARG002 - as in limits
        """Return the time of the oldest hit in a key's moving window, and the number of hits."""
        return await self._arun(self._windows.moving(key, expiry))

    async def acquire_sliding_window_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        """Add ``amount`` hits to a key's sliding window if they fit the limit, and return whether they did."""
        return await self._arun(self._windows.acquire_sliding(key, limit, expiry, amount))

    async def get_sliding_window(self, key: str, expiry: int) -> tuple[int, float, int, float]:
        """Return the hit count and the seconds left of the previous window, then those of the current window."""
        return await self._arun(self._windows.sliding(key, expiry))

    async def clear_sliding_window(self, key: str, expiry: int) -> None:  # noqa: ARG002 - as in limits
        """Reset the rate limit of a key."""
        await self.clear(key)

    async def clear(self, key: str) -> None:
        """Reset the rate limit of a key."""
        await self._arun(self._windows.clear(key))

    async def reset(self) -> None:
        """Reset the rate limits of all keys."""
        await self._arun(self._windows.reset())

    async def check(self) -> bool:
        """Whether the database answers."""
        return await self._connection.arun(self._answers())
