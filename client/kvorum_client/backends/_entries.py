"""A cache that gives way: its writers evict in turn, and drop their writes while the store is nearly full."""

from __future__ import annotations

import contextlib
import itertools
import logging
import math
import secrets
import weakref
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

from kvorum_client._toolkit import Inspector
from kvorum_client.backends._ledger import Ledger, note
from kvorum_client.backends.values import VALUE_BYTES_MAX, Head, Name, Values, _batches
from kvorum_client.database import KvorumError, QuotaExceededError, TooLargeError
from kvorum_client.toolkit import on_loop
from kvorum_idl._clock import monotonic, wall

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    from kvorum_client.database import AsyncTransaction

T = TypeVar("T")

SHRINKS_FROM, DROPS_FROM, EMPTY_FROM, DROPS_ALL_FROM = 0.5, 0.7, 0.75, 0.9  # shares of the store's capacity
BUFFERED_BYTES, COPIES = 32 << 20, 4  # a store's size lacks its write buffer, which several caches fill, each twice
ROW_BYTES: Final = 200  # what an entry counts beside its key and value
SPARED_BYTES: Final = 256  # a value of `add`, `touch` or `increment` up to this size may be a lock or a rate limit
SWEEP_WRITES, SWEEP_S, SWEEP_ROUNDS = 100, 10.0, 4

log: Final = logging.getLogger("kvorum")
_chance: Final = secrets.SystemRandom()


@dataclass
class CacheStats:
    """What this process has counted for a cache: keys found, not found, evicted, and not written."""

    hits: int = 0
    misses: int = 0
    evictions: int = 0
    dropped: int = 0


@dataclass
class _Gauge:
    """What a process knows of a cache. Frameworks make a back end for each thread or request."""

    stats: CacheStats = field(default_factory=CacheStats)
    used: float = 0
    capacity: float = math.inf
    refused_at: float = math.inf  # the capacity of a cluster that names none
    debt: float = field(default_factory=_chance.random)  # at 1 it sweeps; chance keeps processes apart
    sweeps_at: float = 0
    walked: Any = None  # at the quota, where the state cannot be written


_gauges: Final[weakref.WeakKeyDictionary[Any, dict[Any, _Gauge]]] = weakref.WeakKeyDictionary()


def budget(name: str, given: Any) -> float:
    """A limit from a setting; None is no limit."""
    if given is not None and not (str(given).removesuffix(".0").isdecimal() and float(given) > 0):
        msg = f"{name} must be a whole number above 0, or None for no limit, not {given!r}"
        raise ValueError(msg)
    return math.inf if given is None else float(given)


def _size(key: Name, length: int) -> int:
    return ROW_BYTES + len(key[0]) + length


class Entries:
    """The values of one cache. Those written as ``is_kept``, which are sessions, are never evicted or dropped."""

    def __init__(self, values: Values, scope: str, limits: tuple[float, float], strays: tuple[str, Any] | None) -> None:
        """``limits`` are entries and bytes. ``strays``: how its keys begin, and the pattern of its sessions."""
        self.values, self._book, self._limits, self._strays = values, ("ledger", scope), limits, strays
        gauges, name = _gauges.setdefault(values.db.client, {}), (values.db.space.prefix, scope, limits)
        self._gauge = gauges.get(name) or gauges.setdefault(name, _Gauge())
        self.stats = self._gauge.stats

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

    async def clear(self) -> None:
        """Delete all values of the subspace, also those of other scopes, and their ledgers."""
        await self.values.db.clear()

    async def set_many(self, values: Mapping[Name, bytes], until: float, *, is_kept: bool = False) -> set[Name]:
        """Write values; returns the keys of those that were dropped."""
        if until <= wall():
            await self.remove_many([*values])
            return set()
        dropped = {key for key, value in values.items() if not (is_kept or self._may_hold(key, value))}
        await self._drop([*dropped])
        for batch in _batches({key: values[key] for key in values if key not in dropped}):
            dropped.update(() if await self.write(batch, until, is_kept=is_kept) else batch)
        return dropped

    async def write(
        self, values: Mapping[Name, bytes], until: float, *, exists: bool | None = None, is_kept: bool = False
    ) -> bool:
        """Write values in one commit, or one value if it ``exists`` or not; returns whether it did."""
        is_spared = exists is False and sum(map(len, values.values())) <= SPARED_BYTES

        async def choose(tr: AsyncTransaction) -> list[Name]:
            if exists is not None and ((await self.values.heads(tr, [*values]))[0] is not None) != exists:
                return []
            for key, value in () if is_kept else values.items():
                note(tr / self._book, key[0], _size(key, len(value)), until, is_spared=is_spared)
            return [*values]

        if is_kept:
            return bool(await self.values.write(values, until, choose))
        size = sum(_size(key, len(value)) for key, value in values.items())
        fits = all(itertools.starmap(self._may_hold, values.items()))
        write = lambda: self.values.write(values, until, choose)  # noqa: E731
        written = await self._attempt(write, len(values), size, is_spared=is_spared) if fits else None
        if written is None and exists is False:  # a value that is there is not older than this write
            self.stats.dropped += 1
        elif written is None:
            await self._drop([*values])
        return bool(written)

    async def touch(self, key: Name, until: float, *, is_kept: bool = False) -> bool:
        """Give a value another deadline; returns whether there is one."""
        if is_kept:
            return await self.values.touch(key, until)
        if (
            found := await self._attempt(lambda: self.values.touch(key, until, self._note), 1, 0, is_spared=True)
        ) is None:
            await self._drop([key])
        return bool(found)

    async def increment(self, key: Name, delta: Any, codec: Any, until: float | None = None) -> Any:
        """Add to a number, and return the sum. A missing key gives None, or with ``until`` begins at 0."""

        async def added(tr: AsyncTransaction, *, is_dropped: bool = False) -> list[Any]:
            (head,) = await self.values.heads(tr, [key])
            found = await self.values.whole(tr, key, head)
            if (end := until if head is None or found is None else head.until) is None:
                return [None]
            total = (0 if found is None else codec.loads(found)) + delta
            if is_dropped:
                self.stats.dropped += 1
                await self.values.discard(tr, [key])
            else:
                await self.values.put(tr, {key: (head := Head(False, end, codec.dumps(total)))})
                self._note(tr, key, head)
            return [total]

        done = await self._attempt(lambda: self.values.db.run(added), 1, ROW_BYTES, is_spared=True)
        (total,) = done if done is not None else await self.values.db.run(partial(added, is_dropped=True))
        return total

    async def remove_many(self, keys: Sequence[Name]) -> int:
        """Delete values; returns how many there were. At the quota their rows stay until they are the oldest."""
        try:
            count = await self.values.remove_many(keys, lambda tr, key: note(tr / self._book, key[0], 0, math.inf))
        except QuotaExceededError:
            return await self.values.remove_many(keys)
        await self._pay(count / SWEEP_WRITES)
        return count

    def _may_hold(self, key: Name, value: bytes) -> bool:
        return len(value) <= VALUE_BYTES_MAX and _size(key, len(value)) <= self._limits[1]

    async def _drop(self, keys: Sequence[Name]) -> None:
        if keys and not self.stats.dropped:
            log.warning("the cache drops writes that are too large for it, or for what is left of the store")
        self.stats.dropped += len(keys)
        await self.remove_many(keys)

    async def _attempt(self, write: Callable[[], Awaitable[T]], count: int, size: int, *, is_spared: bool) -> T | None:
        """Make a write if the store has room for it, or return None."""
        gauge, (max_entries, max_bytes) = self._gauge, self._limits
        if monotonic() >= gauge.sweeps_at:
            await self._sweep()
        if gauge.used + 2 * size > gauge.capacity * (DROPS_ALL_FROM if is_spared else DROPS_FROM):
            gauge.sweeps_at = min(gauge.sweeps_at, monotonic() + 1)
            return None
        try:
            done = await write()
        except TooLargeError:
            return None
        except QuotaExceededError:
            gauge.capacity = gauge.refused_at = gauge.used + 2 * size
            gauge.sweeps_at = min(gauge.sweeps_at, monotonic() + 1)
            return None
        gauge.used += COPIES * size
        await self._pay(
            max(count / min(SWEEP_WRITES, max_entries / 10), size / min(max_bytes / 10, gauge.capacity / 200))
        )
        return done

    async def _pay(self, debt: float) -> None:
        self._gauge.debt += debt
        if self._gauge.debt >= 1:
            self._gauge.debt = _chance.uniform(0, 0.5)
            with contextlib.suppress(KvorumError):  # the write is done; the next one meets the error
                await self._sweep()

    async def _sweep(self) -> None:
        gauge, (max_entries, max_bytes) = self._gauge, self._limits
        gauge.sweeps_at = monotonic() + SWEEP_S
        stored, named, oldest_version = await on_loop(Inspector(self.values.db.client).usage())
        gauge.refused_at = math.inf if stored > gauge.refused_at / DROPS_FROM else gauge.refused_at  # a larger volume
        gauge.capacity = capacity = named or gauge.refused_at
        if capacity < math.inf:
            share = min(1, max(0, (EMPTY_FROM - stored / capacity) / (EMPTY_FROM - SHRINKS_FROM)))
            most = max(capacity / 8, min(max_bytes, capacity / 2) if max_bytes < math.inf else 0)
            max_bytes = min(max_bytes, max(share * most, capacity / 100))  # the rest is for locks and counters

        async def swept(tr: AsyncTransaction) -> tuple[int, bool]:
            if next(attempts):  # another process was faster
                return 0, False
            ledger = Ledger(tr / self._book, await (tr / self._book).get("state"))
            is_counted = await ledger.count_new(version := await tr.client.get_read_version())
            retained = ledger.retained_bytes(version, oldest_version)
            gauge.used = stored + COPIES * min(retained, BUFFERED_BYTES)
            evicted = await self._evict(tr, await ledger.take_oldest(max_entries, max_bytes)) if is_counted else 0
            for key, head in await self._walk(tr, ledger) if is_counted else ():
                self._note(tr, key, head)
            ledger.save()
            return evicted, not is_counted or (evicted > 0 and ledger.exceeds(max_entries, max_bytes))

        async def at_quota(tr: AsyncTransaction) -> int:
            (tr / self._book).delete("state")  # only deletes pass
            ledger = Ledger(tr / self._book, None)
            ledger.walked = gauge.walked
            names = [key[0] for key, head in await self._walk(tr, ledger) if head.size > SPARED_BYTES]
            gauge.walked = ledger.walked
            return await self._evict(tr, [*{*names, *await ledger.take_oldest(-1, -1)}])

        for _ in range(SWEEP_ROUNDS):
            attempts = itertools.count()
            try:
                evicted, has_more = await self.values.db.run(swept)
            except QuotaExceededError:
                evicted, has_more = await self.values.db.run(at_quota), False
            self.stats.evictions += evicted
            if not has_more:
                return
        gauge.debt = 1

    async def _evict(self, tr: AsyncTransaction, names: Sequence[str | bytes]) -> int:
        for name in names:  # it may just have been written again
            tr.client.add_read_conflict_key(tr.space.pack(("value", name)))
        await self.values.discard(tr, [(name,) for name in names])
        return len(names)

    async def _walk(self, tr: AsyncTransaction, ledger: Ledger) -> list[tuple[Name, Head]]:
        """The next few entries that lack a row, as those of releases before 0.7.0 do."""
        if self._strays is None or 0 < ledger.walks_at - wall() <= SWEEP_S:
            return []
        start, session = self._strays
        keys = await ledger.next_keys(tr, start)
        rows = await (tr / self._book).get_many([("entry", key[1]) for key in keys])
        strays = [key[1:] for key, row in zip(keys, rows, strict=True) if not (row or session.search(key[1]))]
        ledger.walks_at = 0 if strays else wall() + SWEEP_S
        return [(key, head) for key, head in zip(strays, await self.values.heads(tr, strays), strict=True) if head]

    def _note(self, tr: AsyncTransaction, key: Name, head: Head) -> None:
        note(tr / self._book, key[0], _size(key, head.size), head.until, is_spared=head.size <= SPARED_BYTES)
