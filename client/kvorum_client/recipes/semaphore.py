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
    Lets a number of programs do something at a time, in the order in which they ask. Tasks may share it.

    ::

        exports = kvorum.AsyncSemaphore(db, "exports", 3)
        async with exports.permit():
            ...  # cancelled if the permit is lost

    Args:
        db: Where it is.
        name: Which semaphore; it has nothing to do with keys or locks of that name.
        permits: How many, 1 to 1,000. Each program goes by its own number, so give all of them the same.
        ttl: Seconds after which the permit of a dead holder comes back.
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
        """One permit: it is taken, fenced and given back as a lock is; ``timeout`` is as for `AsyncDatabase.lock`."""
        return self._new_lock(timeout=timeout)

    async def holders(self) -> list[LockHolder]:
        """Who has a permit now, the oldest first."""
        return await self._spare.holders()


class Semaphore:
    """The same as `AsyncSemaphore` for code without asyncio. Threads may share it."""

    def __init__(self, db: Database, name: Key, permits: int, *, ttl: Seconds = 10.0) -> None:
        self._bridge = Bridge(db)
        self._logic = AsyncSemaphore(self._bridge.db, name, permits, ttl=ttl)

    def permit(self, *, timeout: Seconds | None = None) -> Lock:
        """One permit: it is taken, fenced and given back as a lock is; ``timeout`` is as for `Database.lock`."""
        return self._bridge.lock(self._logic.permit(timeout=timeout))

    def holders(self) -> list[LockHolder]:
        """Who has a permit now, the oldest first."""
        return self._bridge.run(self._logic.holders())
