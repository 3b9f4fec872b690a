"""
The three strategies of ``limits``, as keys. Times are those of the callers' wall clocks.

A key is deleted up to two seconds after its time, which is too late for "5/second". So times to live only tidy up here.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from kvorum_client.backends.values import TTL_MAX_S, fitting
from kvorum_idl.clock import wall

if TYPE_CHECKING:
    from kvorum_client.database import AsyncDatabase, AsyncTransaction

MICROSECONDS: Final = 1_000_000
NEWEST_HITS: Final = 16
"""A moving window with fewer takes one read; others take two, however many hits they hold."""


def _now() -> int:
    return int(wall() * MICROSECONDS)


def _ttl(seconds: float) -> float:
    return min(seconds, TTL_MAX_S)


class Windows:
    """The counts of all limits in one subspace; the arguments are those of ``limits.storage``."""

    def __init__(self, db: AsyncDatabase) -> None:
        self._db = db.with_codec("json")

    def _of(self, key: str) -> AsyncDatabase:
        return self._db / fitting(key)

    async def clear(self, key: str) -> None:
        """Forget one limit, whatever its strategy."""
        await self._of(key).clear()

    async def reset(self) -> None:
        """Forget all limits."""
        await self._db.clear()

    # --- fixed window: it begins with its first hit ---

    async def incr(self, key: str, expiry: int, amount: int) -> int:
        """Count, and return the count: one request, unless the keys of a window that is over are still there."""
        db = self._of(key)
        count_key, end_key = db.space.pack("count"), db.space.pack("end")
        while True:
            now = _now()
            async with db.client.transaction() as tr:
                tr.min(end_key, now + expiry * MICROSECONDS)
                tr.increment(end_key, 0)  # for its answer
                tr.expire(end_key, _ttl(expiry + 1))
                tr.increment(count_key, amount, ttl_s=_ttl(expiry))
            end, count = tr.incremented
            if now < end:
                return count
            if await self._begin_window(db, expiry, amount):
                return amount

    @staticmethod
    async def _begin_window(db: AsyncDatabase, expiry: int, amount: int) -> bool:
        """Replace a window that is over; False if somebody else was first."""

        async def begin(tr: AsyncTransaction) -> bool:
            # Every hit writes the end; only those who begin a window shall conflict.
            tr.client.add_read_conflict_key(tr.space.pack("turn"))
            if _now() < await tr.snapshot.get("end", 0):
                return False
            tr.delete("turn")
            tr.set("end", _now() + expiry * MICROSECONDS, ttl=_ttl(expiry + 1))
            tr.set("count", amount, ttl=_ttl(expiry))
            return True

        return await db.run(begin)

    async def fixed(self, key: str) -> tuple[int, float]:
        """The count of the present window, and its end."""
        count, end = await self._of(key).get_many(["count", "end"], 0)
        return (count, end / MICROSECONDS) if _now() < end else (0, wall())

    # --- moving window: each hit is a key, with the sums of all hits before it and up to it ---

    async def acquire_entry(self, key: str, limit: int, expiry: int, amount: int) -> bool:
        """Note a hit if it fits."""

        async def acquire(tr: AsyncTransaction) -> bool:
            _, count, last, total = await self._entries(tr, expiry)
            if count + amount > limit:
                return False
            now = _now()
            at = max(now, last + 1)
            tr.set(at, [total, total + amount], ttl=_ttl(expiry + (at - now) / MICROSECONDS))
            return True

        return await (self._of(key) / "hits").run(acquire)

    async def moving(self, key: str, expiry: int) -> tuple[float, int]:
        """The time of the oldest hit in the window, and the count."""
        first, count, _, _ = await (self._of(key) / "hits").run(lambda tr: self._entries(tr, expiry))
        return first / MICROSECONDS, count

    @staticmethod
    async def _entries(tr: AsyncTransaction, expiry: int) -> tuple[int, int, int, int]:
        """The window's first time and its count; the time of the last hit, and the sum up to it."""
        newest = await tr.items(limit=NEWEST_HITS, reverse=True)
        now = _now()  # after the read, which may have waited for its turn
        begin = now - expiry * MICROSECONDS + 1
        last, (_, total) = newest[0] if newest else (0, (0, 0))
        inside = [hit for hit in newest if hit[0] >= begin]
        if len(inside) == NEWEST_HITS:
            inside = await tr.snapshot.items(begin=begin, limit=1)
        first, (before, _) = inside[-1] if inside else (now, (total, total))
        return first, total - before, last, total

    # --- sliding window counter: a count for each multiple of the expiry ---

    async def acquire_sliding(self, key: str, limit: int, expiry: int, amount: int) -> bool:
        """Count a hit if it fits; a refusal usually writes nothing."""
        number, previous, current, left_s = await self._two_windows(key, expiry)
        room = limit - math.floor(previous * left_s / expiry)
        if current + amount > room:
            return False
        if await self._of(key).increment(number, amount, ttl=_ttl(2 * expiry)) <= room:
            return True
        await self._of(key).increment(number, -amount, ttl=_ttl(2 * expiry))  # others were faster
        return False

    async def sliding(self, key: str, expiry: int) -> tuple[int, float, int, float]:
        """The previous count and for how long it matters; then the same of the present one."""
        _, previous, current, left_s = await self._two_windows(key, expiry)
        return previous, left_s if previous else 0.0, current, left_s + expiry

    async def _two_windows(self, key: str, expiry: int) -> tuple[int, int, int, float]:
        number = int(wall() // expiry)
        previous, current = await self._of(key).get_many([number - 1, number], 0)
        return number, previous, current, max(0.0, (number + 1) * expiry - wall())
