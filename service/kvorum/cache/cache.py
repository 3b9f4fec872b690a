"""One cache: what each kind of request does to its entries. Times are milliseconds since 1970."""

from __future__ import annotations

import math
import re
from typing import TYPE_CHECKING, Final

from kvorum.cache.index import HASH_BITS, POSITIONS
from kvorum.cache.requests import Kind, Reply
from kvorum.cache.table import Pool, Table, size_of
from kvorum.core.errors import ErrorCode, Refusal
from kvorum_idl.cache import VALUE_BYTES_MAX
from kvorum_idl.values import COUNTER_LIMIT

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum.cache.requests import Request

REPLY_BYTES: Final = VALUE_BYTES_MAX
"""A reply takes no further value beyond this size."""

SEARCHED_KEYS: Final = 1000
"""One page of keys takes no further bucket after it has looked at so many keys and buckets."""

LISTED_BYTES: Final = 256 * 1024
"""One page takes no further bucket after its keys have reached this size."""

CURSOR_BYTES: Final = HASH_BITS // 8
"""A cursor is a position in the index."""

_DECIMAL: Final = re.compile(rb"-?[0-9]{1,19}")
_NOT_A_NUMBER: Final = Refusal(ErrorCode.NOT_A_COUNTER, "the value is no whole number in decimal digits")
_OVERFLOW: Final = Refusal(ErrorCode.OVERFLOW, "the sum does not fit into 64 bits")
_UNCHANGED: Final = Reply()


class Cache:
    """One cache: its entries, its budget, and what it has counted in this leadership."""

    def __init__(self, pool: Pool, max_bytes: int) -> None:
        self.table = Table(pool)
        self.max_bytes = max_bytes
        self.max_entries = math.inf
        self.used_at = 0.0
        self.test_date = 0
        """The `Request.now_ms` of its latest write. The sweep spares what is alive at that date."""
        self.hits = self.misses = self.evictions = 0

    @property
    def exceeds_budget(self) -> bool:
        """Whether it has to evict."""
        return self.table.bytes > self.max_bytes or self.table.entries > self.max_entries

    def evict(self, now: float) -> bool:
        """Delete the least recently used entry; returns False if that had expired anyway."""
        address = self.table.oldest
        is_live = self.table.deadline_of(address) > (self.test_date or now)
        self.table.drop(address)
        self.evictions += is_live
        return is_live

    def delete_expired(self, keys: Sequence[bytes], now: float) -> None:
        """Delete those of the keys that have expired."""
        for key in keys:
            if not self.table.find(key, now):
                self.table.remove(key)

    # --- reads ---

    def get(self, keys: Sequence[bytes], now: float) -> list[bytes | None]:
        """The values of the first keys, as many as fit into a reply."""
        values: list[bytes | None] = []
        size = 0
        for key in keys:
            value = self.table.use(key, now)
            if value is None:
                self.misses += 1
            else:
                size += len(value)
                if size > REPLY_BYTES:
                    break
                self.hits += 1
            values.append(value)
        return values

    def peek(self, keys: Sequence[bytes], now: float) -> Reply:
        """Which keys exist, and the time that each has left; 0 without a TTL."""
        addresses = [self.table.find(key, now) for key in keys]
        deadlines = [self.table.deadline_of(address) if address else math.inf for address in addresses]
        return Reply(
            values=[b"" if address else None for address in addresses],
            numbers=[0 if deadline == math.inf else math.ceil(deadline - now) for deadline in deadlines],
        )

    def keys(self, prefix: bytes, cursor: bytes, now: float) -> Reply:
        """A page of keys, and the cursor of the next page."""
        position = int.from_bytes(cursor)
        listed: list[bytes | None] = []
        searched = size = 0
        while position < POSITIONS:
            if searched >= SEARCHED_KEYS or size >= LISTED_BYTES:
                return Reply(listed, cursor=position.to_bytes(CURSOR_BYTES))
            found, looked_at, position = self.table.search(position, prefix, now)
            searched += 1 + looked_at
            for key in found:
                listed.append(key)
                size += len(key)
        return Reply(listed)

    # --- writes ---

    def write(self, request: Request, now: float) -> Reply | Refusal:
        """Do any write but `Kind.CLEAR`. The cache may exceed its budget afterwards."""
        kind = request.kind
        deadline = now + request.ttl_ms if request.ttl_ms else math.inf
        if kind == Kind.SET:
            return self._set(request.keys, request.values, deadline)
        if kind == Kind.DELETE:
            return self._delete(request.keys, now)
        (key,) = request.keys
        table = self.table
        address = table.find(key, now)
        if not address:
            return self._write_missing(request, deadline)
        if kind == Kind.TOUCH:
            return self._set([key], [table.value_of(address)], deadline)
        if kind == Kind.REPLACE and table.value_of(address) == request.values[1]:
            return self._set([key], request.values[:1], table.deadline_of(address))
        if kind in (Kind.INCREMENT, Kind.INCREMENT_OR_ADD):
            return self._increment(key, table.value_of(address), request.delta, table.deadline_of(address))
        table.use(key, now)  # a lock that others wait for must not be the next entry to go
        return _UNCHANGED

    def _write_missing(self, request: Request, deadline: float) -> Reply | Refusal:
        if request.kind == Kind.ADD:
            return self._set(request.keys, request.values, deadline)
        if request.kind == Kind.INCREMENT_OR_ADD:
            return self._increment(request.keys[0], b"0", request.delta, deadline)
        return _UNCHANGED

    def _set(self, keys: Sequence[bytes], values: Sequence[bytes], deadline: float) -> Reply:
        """A value that is too large is dropped, and takes the former value with it."""
        dropped = []
        for position, (key, value) in enumerate(zip(keys, values, strict=True)):
            if len(value) > VALUE_BYTES_MAX or size_of(key, value) > self.max_bytes:
                self.table.remove(key)
                dropped.append(position)
            else:
                self.table.put(key, value, deadline)
        return Reply(numbers=dropped, changed=len(keys) - len(dropped))

    def _delete(self, keys: Sequence[bytes], now: float) -> Reply:
        deleted = 0
        for key in keys:
            if self.table.remove(key) > now:
                deleted += 1
        return Reply(changed=deleted)

    def _increment(self, key: bytes, value: bytes, delta: int, deadline: float) -> Reply | Refusal:
        if not _DECIMAL.fullmatch(value):
            return _NOT_A_NUMBER
        total = int(value) + delta
        if not -COUNTER_LIMIT <= total < COUNTER_LIMIT:
            return _OVERFLOW
        return self._set([key], [b"%d" % total], deadline)._replace(numbers=[total])
