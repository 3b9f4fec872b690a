"""A cache in the store. It keeps a budget, and drops a write rather than fill the store."""

from __future__ import annotations

import logging
import math
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base.reserve import Reserved
from kvorum_client.backends._base.session_keys import SessionName
from kvorum_client.backends._caches.durable.budget import COUNTER, TINY_BYTES, Budget, priority_of
from kvorum_client.backends._caches.durable.ledger import note, size_of
from kvorum_client.backends._caches.durable.sweeper import Sweeper, Write
from kvorum_client.backends.values import VALUE_BYTES_MAX, Head, Name, Values, _Also, _batches
from kvorum_client.database import QuotaExceededError, TooLargeError
from kvorum_idl.clock import wall

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    from kvorum_client.backends._caches.durable.eviction import Strays
    from kvorum_client.database import AsyncTransaction

log: Final = logging.getLogger("kvorum")


def _rewrite(key: Name, head: Head | None = None) -> Write:
    """The write of `touch` or `increment`. Its head is known only after the commit."""
    if head is None:
        return Write(1, size_of(key[0], 0), math.inf, COUNTER)
    return Write(1, size_of(key[0], len(head.body)), head.until, COUNTER)


def _without_sessions(values: Mapping[Name, bytes]) -> dict[Name, bytes]:
    return {key: value for key, value in values.items() if not isinstance(key, SessionName)}


async def _try_in_reserve(commit: Callable[[], Awaitable[bool]]) -> bool | None:
    """Return what a commit of sessions returns; None if the store has no room, even in its reserve."""
    try:
        with Reserved("sessions"):
            return await commit()
    except QuotaExceededError, TooLargeError:
        return None


class Entries:
    """The values of one cache. Sessions are never evicted, and may use a full store's reserve."""

    def __init__(
        self, values: Values, scope: str, limits: tuple[float, float], strays: Strays | None, codec: Any
    ) -> None:
        """``limits`` are entries and bytes. Each ``scope`` has a budget of its own."""
        self.values = values
        self._codec = codec
        self._book = ("ledger", scope)
        self._budget = Budget(*limits)
        self._sweeper = Sweeper(values, self._book, self._budget, strays)
        self._gauge = self._sweeper.gauge
        self.stats = self._gauge.stats

    # --- reading ------------------------------------------------------------------------------------------------------

    async def get_many(self, keys: Sequence[Name]) -> list[bytes | None]:
        """Values of one moment; None for each that is missing."""
        found = [await self.values.get(keys[0])] if len(keys) == 1 else await self.values.get_many(keys)
        self.stats.misses += found.count(None)
        self.stats.hits += len(found) - found.count(None)
        return found

    async def exists(self, key: Name) -> bool:
        """Whether there is such a value. It counts as neither a hit nor a miss."""
        return await self.values.exists(key)

    async def deadline(self, key: Name) -> float | None:
        """When a value ends: infinite if it has no timeout, and None if it is missing."""
        return await self.values.deadline(key)

    async def names(self, start: str) -> list[str]:
        """The text keys that begin with ``start``, in order. Values are not read, so some may have only just ended."""
        keys = self.values.db.keys("value", prefix=("value", start))
        return [key[1] async for key in keys]

    # --- writing ------------------------------------------------------------------------------------------------------

    async def set_many(self, values: Mapping[Name, bytes], until: float) -> set[Name]:
        """Write values; returns the keys of those that were dropped."""
        if until <= wall():
            await self.remove_many([*values])
            return set()
        evictable = _without_sessions(values)
        if not evictable:
            with Reserved("sessions"):
                await self.values.set_many(values, until)
            return set()
        dropped = {key for key, value in evictable.items() if not self._may_hold(key, value)}
        await self._drop([*dropped])
        for batch in _batches({key: value for key, value in values.items() if key not in dropped}):
            dropped |= await self._set_batch(batch, until)
        return dropped

    async def _set_batch(self, values: Mapping[Name, bytes], until: float) -> set[Name]:
        """Write values in one commit, or else only the sessions; returns the dropped keys."""
        evictable = _without_sessions(values)
        if evictable and await self._write(values, until):
            return set()
        sessions = {key: value for key, value in values.items() if key not in evictable}
        if sessions and await _try_in_reserve(partial(self._commit, sessions, until, exists=None, also=None)):
            return {*evictable}
        await self._drop([*sessions])
        return {*values}

    async def add(self, key: Name, value: bytes, until: float) -> bool:
        """Write a value if its key is missing; returns whether it did."""
        if isinstance(key, SessionName):
            with Reserved("sessions"):
                return await self.values.check_and_set(key, value, until, exists=False)
        return await self._write({key: value}, until, exists=False)

    async def _write(self, values: Mapping[Name, bytes], until: float, *, exists: bool | None = None) -> bool:
        """Write values in one commit, or one value if it ``exists`` or not; returns whether it did."""
        is_add = exists is False
        evictable = _without_sessions(values)
        longest = max(map(len, evictable.values()))
        is_spared = is_add and longest <= TINY_BYTES
        sizes = {key: size_of(key[0], len(value)) for key, value in evictable.items()}

        def note_all(tr: AsyncTransaction) -> None:
            book = tr / self._book
            for key, size in sizes.items():
                note(book, key[0], size, until, is_spared=is_spared)

        commit = partial(self._commit, values, until, exists=exists, also=note_all)
        write = Write(len(sizes), sum(sizes.values()), until, COUNTER if is_spared else priority_of(longest))
        may_hold = all(self._may_hold(key, value) for key, value in evictable.items())
        is_written = await self._try(commit, write) if may_hold else None
        if is_written is None:
            await self._drop([*evictable], is_add=is_add)
        elif is_written:
            await self._sweeper.pay_for(write)
        return bool(is_written)

    async def _commit(self, values: Mapping[Name, bytes], until: float, *, exists: bool | None, also: _Also) -> bool:
        if exists is None:
            await self.values.overwrite(values, until, also)
            return True
        ((key, value),) = values.items()
        return await self.values.check_and_set(key, value, until, also, exists=exists)

    async def touch(self, key: Name, until: float) -> bool:
        """Give a value another deadline; returns whether there is one."""
        if isinstance(key, SessionName):
            with Reserved("sessions"):
                return await self.values.touch(key, until)
        touched = None

        def note_touched(tr: AsyncTransaction, key: Name, head: Head) -> None:
            nonlocal touched
            touched = head
            self._note(tr, key, head)

        is_found = await self._try(lambda: self.values.touch(key, until, note_touched), _rewrite(key))
        if is_found is None:
            await self._drop([key])
        elif is_found:
            await self._sweeper.pay_for(_rewrite(key, touched))
        return bool(is_found)

    async def increment(self, key: Name, delta: Any, until: float | None = None) -> Any:
        """Add to a number, and return the sum. A missing key gives None, or with ``until`` begins at 0."""
        total: Any = None
        new: Head | None = None
        is_session = isinstance(key, SessionName)

        async def add_up(tr: AsyncTransaction, *, is_dropped: bool) -> bool:
            nonlocal total, new
            (old,) = await self.values.heads(tr, [key])
            found = await self.values.whole(tr, key, old)
            if old is not None and found is not None:
                number, end = self._codec.loads(found), old.until
            elif until is not None:
                number, end = 0, until
            else:
                return False
            total = number + delta
            if is_dropped:
                await self.values.discard(tr, [key])
            else:
                new = Head(False, end, self._codec.dumps(total))
                await self.values.replace(tr, key, old, new)
                if not is_session:
                    self._note(tr, key, new)
            return True

        run = self.values.db.run
        commit = partial(run, partial(add_up, is_dropped=False))
        is_added = await (_try_in_reserve(commit) if is_session else self._try(commit, _rewrite(key)))
        if is_added is None:
            is_added = await run(partial(add_up, is_dropped=True))
            self.stats.dropped += is_added
        elif is_added and not is_session:
            await self._sweeper.pay_for(_rewrite(key, new))
        return total if is_added else None

    def _may_hold(self, key: Name, value: bytes) -> bool:
        return len(value) <= VALUE_BYTES_MAX and size_of(key[0], len(value)) <= self._budget.size

    def _note(self, tr: AsyncTransaction, key: Name, head: Head) -> None:
        note(tr / self._book, key[0], size_of(key[0], head.size), head.until, is_spared=head.size <= TINY_BYTES)

    async def _try(self, commit: Callable[[], Awaitable[bool]], write: Write) -> bool | None:
        """Return what ``commit`` does, which is whether it has written; None if the store has no room for the write."""
        if not await self._sweeper.admits(write):
            return None
        try:
            return await commit()
        except TooLargeError:
            return None
        except QuotaExceededError:
            self._sweeper.note_refusal(write)
            return None

    # --- deleting -----------------------------------------------------------------------------------------------------

    async def remove_many(self, keys: Sequence[Name]) -> int:
        """Delete values; returns how many there were. At the quota their rows stay until they are the oldest."""

        def note_delete(tr: AsyncTransaction, key: Name) -> None:
            note(tr / self._book, key[0], 0, math.inf)

        try:
            count = await self.values.remove_many(keys, note_delete)
        except QuotaExceededError:
            return await self.values.remove_many(keys)
        await self._sweeper.pay_for_deletes(count)
        return count

    async def clear(self) -> None:
        """Delete all values of the subspace, also those of other scopes, and their ledgers."""
        await self.values.db.clear()

    async def _drop(self, keys: Sequence[Name], *, is_add: bool = False) -> None:
        """Count writes as dropped, and delete the older values of their keys. `add` outdates no value."""
        if not keys:
            return
        if not self.stats.dropped:
            log.warning("the cache drops writes that are too large for it, or for what is left of the store")
        self.stats.dropped += len(keys)
        if not is_add:
            await self.remove_many(keys)
