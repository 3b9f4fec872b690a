"""Counts hits in windows that the wall clock names, so that a hit is one increment, and no key has to be reset."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum_client.database import InvalidRequestError
from kvorum_client.recipes.checks import must_be_async
from kvorum_client.toolkit import KEY_TTL, Bridge, seconds_of
from kvorum_idl.clock import wall

if TYPE_CHECKING:
    from kvorum_client.database import AsyncDatabase, Database
    from kvorum_client.toolkit import Key, Seconds

FAMILY: Final = "kvorum.rates"
"""Column family of the counters, so that they are not among a program's keys."""

LIMIT_MAX: Final = 10**12
"""Leaves room in 64 bits for the hits that are refused."""


class Hit(NamedTuple):
    """The result of one hit on a rate limiter. It is truthy if the hit is allowed."""

    allowed: bool
    remaining: int
    """The number of hits still allowed in the current window."""
    retry_after: float
    """Seconds until the next window if the hit was refused; otherwise 0."""
    reset_after: float
    """Seconds until the next window."""

    def __bool__(self) -> bool:
        return self.allowed


class AsyncRateLimiter:
    """
    A fixed-window rate limiter: allows each key ``limit`` hits every ``per`` seconds, across all processes.

    ```python
    logins = kvorum.AsyncRateLimiter(db, "logins", 5, per=60)
    if not (hit := await logins.hit(address)):
        ...  # answer 429, with hit.retry_after
    ```

    Windows begin at multiples of ``per`` on the callers' clocks. So twice the limit can pass around a window's end.

    Args:
        db: The database that stores the counters.
        name: The name of the limiter, independent of any key with that name.
        limit: The number of hits allowed for each key in a window, from 1 to a trillion.
        per: The length of a window in seconds, from 0.1 s to ten years.
    """

    def __init__(self, db: AsyncDatabase, name: Key, limit: int, *, per: Seconds) -> None:
        self._client = must_be_async(db).client
        self._limit = _counted("limit", limit, LIMIT_MAX)
        self._per = float(seconds_of("per", per))
        if not KEY_TTL[0] <= self._per <= KEY_TTL[1]:
            msg = f"per is {per}; it must be {KEY_TTL[2]}"
            raise InvalidRequestError(msg)
        self._space = db.space / name / self._per

    def _window(self, key: Key) -> tuple[bytes, float]:
        """The counter of the present window, and the seconds that it has left."""
        number, passed = divmod(wall(), self._per)
        return (self._space / key).pack(int(number)), self._per - passed

    async def hit(self, key: Key = (), *, cost: int = 1) -> Hit:
        """
        Count ``cost`` hits against a key's limit if they fit, and return whether they are allowed, as a `Hit`.

        A hit takes one request. A refused cost above 1 is refunded with a second request, so that cheaper hits can
        still pass.
        """
        _counted("cost", cost, self._limit)
        counter, left_s = self._window(key)
        count = await self._client.increment(counter, cost, family=FAMILY, ttl_s=self._per)
        if count <= self._limit:
            return Hit(True, self._limit - count, 0.0, left_s)
        if cost > 1:  # also if nothing seems to be left: the count may hold costs that others are about to give back
            await self._client.increment(counter, -cost, family=FAMILY, ttl_s=self._per)
        return Hit(False, max(0, self._limit - (count - cost)), left_s, left_s)

    async def reset(self, key: Key = ()) -> None:
        """Reset a key's count in the current window to zero."""
        await self._client.delete(self._window(key)[0], family=FAMILY)


class RateLimiter:
    """
    A fixed-window rate limiter: allows each key ``limit`` hits every ``per`` seconds, across all processes.

    This is `AsyncRateLimiter` for code without asyncio. Threads may share it.
    """

    def __init__(self, db: Database, name: Key, limit: int, *, per: Seconds) -> None:
        self._bridge = Bridge(db)
        self._logic = AsyncRateLimiter(self._bridge.db, name, limit, per=per)

    def hit(self, key: Key = (), *, cost: int = 1) -> Hit:
        """Count ``cost`` hits against a key's limit if they fit, and return whether they are allowed, as a `Hit`."""
        return self._bridge.run(self._logic.hit(key, cost=cost))

    def reset(self, key: Key = ()) -> None:
        """Reset a key's count in the current window to zero."""
        self._bridge.run(self._logic.reset(key))


def _counted(name: str, number: int, largest: int) -> int:
    if type(number) is not int:
        msg = f"{name} must be int, not {type(number).__name__}"
        raise TypeError(msg)
    if not 1 <= number <= largest:
        msg = f"{name} is {number}; it must be 1 to {largest:,}"
        raise InvalidRequestError(msg)
    return number
