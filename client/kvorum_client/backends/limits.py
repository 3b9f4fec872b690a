"""
Storages for ``limits``, and so for Flask-Limiter and SlowAPI. Importing this module registers their schemes.

A URI is a URL of `connect`; write ``kvorum+`` before ``file:`` and ``memory:``, and ``async+`` before all for
``limits.aio``. ``kvorum+env:`` stands for KVORUM_URL. The keys lie below ``"limits"``.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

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

T = TypeVar("T")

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

    def _guarded(self, work: Coroutine[Any, Any, T]) -> Coroutine[Any, Any, T]:
        return guarded(self._connection.db.client, work)

    def _run(self, work: Coroutine[Any, Any, T]) -> T:
        return self._connection.run(self._guarded(work))

    async def _arun(self, work: Coroutine[Any, Any, T]) -> T:
        return await self._connection.arun(self._guarded(work))

    async def _answers(self) -> bool:
        try:
            await self._guarded(self._windows.fixed(""))  # unlike a ping, this needs the right to read
        except KvorumError:
            return False
        return True


class KvorumStorage(_Opened, storage.Storage, storage.MovingWindowSupport, storage.SlidingWindowCounterSupport):
    """For all strategies of ``limits.strategies``."""

    STORAGE_SCHEME = [*SCHEMES]  # noqa: RUF012 - as limits wants it

    def incr(self, key: str, expiry: int, amount: int = 1) -> int:
        """Count in a fixed window, and return the count."""
        return self._run(self._windows.incr(key, expiry, amount))

    def get(self, key: str) -> int:
        """The count of a fixed window."""
        return self._run(self._windows.fixed(key))[0]

    def get_expiry(self, key: str) -> float:
        """When a fixed window ends."""
        return self._run(self._windows.fixed(key))[1]

    def acquire_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        """Count in a moving window, if there is room."""
        return self._run(self._windows.acquire_entry(key, limit, expiry, amount))

    def get_moving_window(self, key: str, limit: int, expiry: int) -> tuple[float, int]:  # noqa: ARG002 - as in limits
        """The time of its oldest hit, and its count."""
        return self._run(self._windows.moving(key, expiry))

    def acquire_sliding_window_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        """Count in a sliding window, if there is room."""
        return self._run(self._windows.acquire_sliding(key, limit, expiry, amount))

    def get_sliding_window(self, key: str, expiry: int) -> tuple[int, float, int, float]:
        """Count and time left of the previous window, and of the present one."""
        return self._run(self._windows.sliding(key, expiry))

    def clear_sliding_window(self, key: str, expiry: int) -> None:  # noqa: ARG002 - as in limits
        """Forget a limit."""
        self.clear(key)

    def clear(self, key: str) -> None:
        """Forget a limit."""
        self._run(self._windows.clear(key))

    def reset(self) -> None:
        """Forget all limits."""
        self._run(self._windows.reset())

    def check(self) -> bool:
        """Whether the database answers."""
        return self._connection.run(self._answers())


class AsyncKvorumStorage(_Opened, aio.Storage, aio.MovingWindowSupport, aio.SlidingWindowCounterSupport):
    """The same as `KvorumStorage` for ``limits.aio.strategies``, on any event loop."""

    STORAGE_SCHEME = [f"async+{scheme}" for scheme in SCHEMES]  # noqa: RUF012 - as limits wants it

    async def incr(self, key: str, expiry: int, amount: int = 1) -> int:
        """Count in a fixed window, and return the count."""
        return await self._arun(self._windows.incr(key, expiry, amount))

    async def get(self, key: str) -> int:
        """The count of a fixed window."""
        return (await self._arun(self._windows.fixed(key)))[0]

    async def get_expiry(self, key: str) -> float:
        """When a fixed window ends."""
        return (await self._arun(self._windows.fixed(key)))[1]

    async def acquire_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        """Count in a moving window, if there is room."""
        return await self._arun(self._windows.acquire_entry(key, limit, expiry, amount))

    async def get_moving_window(self, key: str, limit: int, expiry: int) -> tuple[float, int]:  # noqa: ARG002 - as in limits
        """The time of its oldest hit, and its count."""
        return await self._arun(self._windows.moving(key, expiry))

    async def acquire_sliding_window_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        """Count in a sliding window, if there is room."""
        return await self._arun(self._windows.acquire_sliding(key, limit, expiry, amount))

    async def get_sliding_window(self, key: str, expiry: int) -> tuple[int, float, int, float]:
        """Count and time left of the previous window, and of the present one."""
        return await self._arun(self._windows.sliding(key, expiry))

    async def clear_sliding_window(self, key: str, expiry: int) -> None:  # noqa: ARG002 - as in limits
        """Forget a limit."""
        await self.clear(key)

    async def clear(self, key: str) -> None:
        """Forget a limit."""
        await self._arun(self._windows.clear(key))

    async def reset(self) -> None:
        """Forget all limits."""
        await self._arun(self._windows.reset())

    async def check(self) -> bool:
        """Whether the database answers."""
        return await self._connection.arun(self._answers())
