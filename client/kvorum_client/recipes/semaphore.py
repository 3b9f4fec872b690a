"""A lock that several programs hold at a time: the first so many of its queue."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from kvorum_client.database import AsyncLock, InvalidRequestError, Lock, LockHolder
from kvorum_client.recipes.checks import must_be_async
from kvorum_client.toolkit import SEMAPHORE, Bridge, new_lock

if TYPE_CHECKING:
    from kvorum_client.database import AsyncDatabase, Database
    from kvorum_client.toolkit import Key, Seconds

PERMITS_MAX: Final = 1000
"""Whoever asks for a permit reads as many places."""


class AsyncSemaphore:
    """
    A distributed semaphore, which grants its permits in the order of the requests. asyncio tasks may share it.

    ```python
    exports = kvorum.AsyncSemaphore(db, "exports", 3)
    async with exports.permit():
        ...  # cancelled if the permit is lost
    ```

    Args:
        db: The database that stores the semaphore.
        name: The name of the semaphore, independent of any key or lock with that name.
        permits: The number of permits, from 1 to 1,000. It is not stored, so pass the same number in all processes.
        ttl: Seconds after which the permit of a dead holder is released.
    """

    def __init__(self, db: AsyncDatabase, name: Key, permits: int, *, ttl: Seconds = 10.0) -> None:
        if type(permits) is not int:
            msg = f"permits must be int, not {type(permits).__name__}"
            raise TypeError(msg)
        if not 1 <= permits <= PERMITS_MAX:
            msg = f"permits is {permits}; it must be 1 to {PERMITS_MAX:,}"
            raise InvalidRequestError(msg)
        self._new_lock = partial(new_lock, must_be_async(db), name, SEMAPHORE, ttl=ttl, permits=permits)
        self._spare = self._new_lock()
        """Never taken. Making it refuses a bad name or ttl here."""

    def permit(self, *, timeout: Seconds | None = None) -> AsyncLock:
        """Return a permit, to acquire, confirm and release like a lock. ``timeout`` is as for `AsyncDatabase.lock`."""
        return self._new_lock(timeout=timeout)

    async def holders(self) -> list[LockHolder]:
        """Return the current holders of permits, oldest first."""
        return await self._spare.holders()


class Semaphore:
    """A distributed semaphore for code without asyncio. Threads may share it. See `AsyncSemaphore` for arguments."""

    def __init__(self, db: Database, name: Key, permits: int, *, ttl: Seconds = 10.0) -> None:
        self._bridge = Bridge(db)
        self._logic = AsyncSemaphore(self._bridge.db, name, permits, ttl=ttl)

    def permit(self, *, timeout: Seconds | None = None) -> Lock:
        """Return a permit, to acquire, confirm and release like a lock. ``timeout`` is as for `Database.lock`."""
        return self._bridge.lock(self._logic.permit(timeout=timeout))

    def holders(self) -> list[LockHolder]:
        """Return the current holders of permits, oldest first."""
        return self._bridge.run(self._logic.holders())
