"""
A cache in the leader's memory, with the methods of `CacheEntries`.

The leader adds only to numbers in decimal digits. So the first increment of a pickled number replaces it with its
digits, and a read turns digits back into the form of the back end.
"""

from __future__ import annotations

import logging
import math
import re
import weakref
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._calls.cache_templates import requests_of
from kvorum_client.backends._caches.durable.sweeper import CacheStats
from kvorum_client.errors import KvorumError
from kvorum_idl.cache import KEYS_MAX, VALUE_BYTES_MAX
from kvorum_idl.clock import patched_wall_ms, wall
from kvorum_idl.values import COUNTER_LIMIT

if TYPE_CHECKING:
    from collections.abc import Awaitable, Iterator, Mapping, Sequence

    from kvorum_client.backends.values import Name
    from kvorum_client.database import AsyncDatabase

TTL_MS_MAX: Final = 3650 * 86_400_000
"""A longer timeout is none."""

_DIGITS: Final = re.compile(rb"0|-?[1-9][0-9]{0,18}")
_HASHED: Final = b"\xff"
"""Begins a key that is a hash. No text begins so in UTF-8."""
_NO_SUM: Final = frozenset({"NOT_A_COUNTER", "OVERFLOW"})

log: Final = logging.getLogger("kvorum")
_stats: Final[weakref.WeakKeyDictionary[Any, dict[bytes, CacheStats]]] = weakref.WeakKeyDictionary()
"""By client and cache. Frameworks make a back end for each thread or request."""


def _key(name: Name) -> bytes:
    (key,) = name
    return key.encode() if isinstance(key, str) else _HASHED + bytes(key)


def _ttl_ms(until: float) -> int | None:
    left_ms = (until - wall()) * 1000
    return None if left_ms > TTL_MS_MAX else max(1, round(left_ms))


def _is_counter(number: object) -> bool:
    return type(number) is int and -COUNTER_LIMIT <= number < COUNTER_LIMIT


def _batches(values: Mapping[Name, bytes]) -> Iterator[list[Name]]:
    """Parts that each fit into a request, without the values that are too large for one."""
    batch: list[Name] = []
    size = 0
    for name, value in values.items():
        if len(value) > VALUE_BYTES_MAX:
            continue
        if len(batch) == KEYS_MAX or size + len(value) > VALUE_BYTES_MAX:
            yield batch
            batch, size = [], 0
        batch.append(name)
        size += len(value)
    if batch:
        yield batch


class MemoryEntries:
    """The values of one cache."""

    def __init__(
        self, db: AsyncDatabase, scope: str | None, limits: tuple[float, float], codec: Any, prefix: str = ""
    ) -> None:
        """
        ``limits`` are entries and bytes. Each ``scope`` is a cache of its own, but `clear` empties all of the subspace.

        ``codec`` has the ``loads`` and ``dumps`` of the back end. Warnings name the ``scope``, or else the ``prefix``.
        """
        self.db = db
        self._scope = scope
        self._prefix = scope or prefix
        self._codec = codec
        self._name = db.space.prefix if scope is None else db.space.pack((scope,))
        max_entries, max_bytes = (None if limit >= COUNTER_LIMIT else int(limit) for limit in limits)
        self.requests = requests_of(self._name, max_bytes, max_entries)
        self.stats = _stats.setdefault(db.client, {}).setdefault(self._name, CacheStats())

    # --- reading ------------------------------------------------------------------------------------------------------

    def _read(self, method: str, **fields: object) -> Awaitable[Any]:
        fields["cache"], fields["now_ms"] = self._name, patched_wall_ms()
        return self.db.client.cache.read(method, fields)

    async def get_many(self, names: Sequence[Name]) -> list[bytes | None]:
        """The values; None for each that is missing."""
        values: list[bytes | None] = []
        while len(values) < len(names):
            keys = [*map(_key, names[len(values) : len(values) + KEYS_MAX])]
            reply = await self._read("cacheGet", keys=keys)
            values += [self.in_own_form(found.value) if found.found else None for found in reply.results]
        misses = values.count(None)
        self.stats.misses += misses
        self.stats.hits += len(values) - misses
        return values

    async def exists(self, name: Name) -> bool:
        """Whether there is such a value. It counts as neither a hit nor a miss."""
        return await self.deadline(name) is not None

    async def deadline(self, name: Name) -> float | None:
        """When a value ends: infinite if it has no timeout, and None if it is missing."""
        (found,) = (await self._read("cacheGet", keys=[_key(name)], keys_only=True)).results
        if not found.found:
            return None
        return math.inf if found.ttl_ms is None else wall() + float(found.ttl_ms) / 1000

    async def names(self, start: str) -> list[str]:
        """The text keys that begin with ``start``, in order."""
        prefix, cursor = start.encode(errors="surrogatepass"), None
        keys: set[bytes] = set()
        while True:
            page = await self._read("cacheKeys", prefix=prefix, cursor=cursor)
            keys.update(page.keys)
            if page.cursor is None:
                return sorted(key.decode() for key in keys if not key.startswith(_HASHED))
            cursor = page.cursor

    # --- writing ------------------------------------------------------------------------------------------------------

    async def _write(self, kind: str, names: Sequence[Name], **fields: object) -> Any:
        request = {**self.requests.fields, "type": kind, "keys": [*map(_key, names)], **fields}
        request["now_ms"] = patched_wall_ms()
        reply = await self.db.client.cache.write(request)
        self.stats.evictions += reply.evicted or 0
        return reply

    def count_dropped(self, count: int) -> None:
        """Count values that were not stored, and log the first."""
        if count and not self.stats.dropped:
            log.warning(
                "the memory cache drops a write: a value has more than %d bytes or exceeds the cache's budget, "
                "the node has too many caches, or the leader has changed during the write; the cache's prefix is %r",
                VALUE_BYTES_MAX,
                self._prefix,
            )
        self.stats.dropped += count

    async def set_many(self, values: Mapping[Name, bytes], until: float) -> set[Name]:
        """Write values; returns the keys of those that were dropped."""
        if until <= wall():
            await self.remove_many([*values])
            return set()
        dropped = {name for name, value in values.items() if len(value) > VALUE_BYTES_MAX}
        if dropped:
            await self.remove_many([*dropped])
        for batch in _batches(values):
            reply = await self._write("SET", batch, values=[values[name] for name in batch], ttl_ms=_ttl_ms(until))
            dropped.update(batch[position] for position in reply.dropped or ())
        self.count_dropped(len(dropped))
        return dropped

    async def add(self, name: Name, value: bytes, until: float) -> bool:
        """Write a value if its key is missing; returns whether it did."""
        if len(value) > VALUE_BYTES_MAX:
            self.count_dropped(1)
            return False
        reply = await self._write("ADD", [name], values=[value], ttl_ms=_ttl_ms(until))
        self.count_dropped(len(reply.dropped or ()))
        return bool(reply.changed)

    async def touch(self, name: Name, until: float) -> bool:
        """Give a value another deadline; returns whether there is one."""
        return bool((await self._write("TOUCH", [name], ttl_ms=_ttl_ms(until))).changed)

    async def remove_many(self, names: Sequence[Name]) -> int:
        """Delete values; returns how many there were."""
        count = 0
        for first in range(0, len(names), KEYS_MAX):
            count += (await self._write("DELETE", names[first : first + KEYS_MAX])).changed
        return count

    async def clear(self) -> None:
        """Delete all values of the subspace, also those of other scopes."""
        await self._write("CLEAR", [], cache=self.db.space.prefix)

    # --- numbers ------------------------------------------------------------------------------------------------------

    async def increment(self, name: Name, delta: Any, until: float | None = None, *, was_refused: bool = False) -> Any:
        """Add to a number, and return the sum. A missing key gives None, or with ``until`` begins at 0."""
        while True:
            if _is_counter(delta) and not was_refused:
                try:
                    return await self._add_at_the_leader(name, delta, until)
                except KvorumError as problem:
                    if problem.code not in _NO_SUM:
                        raise
            is_done, total = await self._add_here(name, delta, until)
            if is_done:
                return total
            was_refused = False

    async def _add_at_the_leader(self, name: Name, delta: int, until: float | None) -> int | None:
        if until is None:
            reply = await self._write("INCREMENT", [name], delta=delta)
        else:
            reply = await self._write("INCREMENT_OR_ADD", [name], delta=delta, ttl_ms=_ttl_ms(until))
        total: int | None = reply.number
        self.count_dropped(total is not None and not reply.changed)
        return total

    async def _add_here(self, name: Name, delta: Any, until: float | None) -> tuple[bool, Any]:
        """Replace the value with the sum, unless another program changes it first: whether that worked, and the sum."""
        (found,) = (await self._read("cacheGet", keys=[_key(name)], consistency="read_index")).results
        if found.value is None:
            if until is None:
                return True, None
            total = 0 + delta
            reply = await self._write("ADD", [name], values=[self._encoded(total)], ttl_ms=_ttl_ms(until))
        else:
            total = self._decoded(found.value) + delta
            reply = await self._write("REPLACE", [name], values=[self._encoded(total), found.value])
        self.count_dropped(len(reply.dropped or ()))
        return bool(reply.changed or reply.dropped), total

    def in_own_form(self, value: bytes) -> bytes:
        """A stored value as the back end's codec reads it."""
        own: bytes = self._codec.dumps(int(value)) if _DIGITS.fullmatch(value) else value
        return own

    def _encoded(self, number: Any) -> bytes:
        return b"%d" % number if _is_counter(number) else self._codec.dumps(number)

    def _decoded(self, value: bytes) -> Any:
        return int(value) if _DIGITS.fullmatch(value) else self._codec.loads(value)
