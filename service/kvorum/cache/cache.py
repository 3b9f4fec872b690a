"""One cache: what each kind of request does to its entries. Times are milliseconds since 1970."""

from __future__ import annotations

import math
import re
from typing import TYPE_CHECKING, Final

from kvorum.cache.requests import Kind, Reply
from kvorum.cache.table import SHARDS, Table, deadline_of, size_of, value_of
from kvorum.core.errors import ErrorCode, Refusal
from kvorum_idl._cache import VALUE_BYTES_MAX
from kvorum_idl.values import COUNTER_LIMIT

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum.cache.requests import Request

REPLY_BYTES: Final = VALUE_BYTES_MAX
"""A reply takes no further value beyond this size."""

SEARCHED_KEYS: Final = 4000
"""One page of keys takes no further shard after it has looked at so many."""

LISTED_BYTES: Final = 256 * 1024
"""The size of the keys in one page."""

_DECIMAL: Final = re.compile(rb"-?[0-9]{1,19}")
_NOT_A_NUMBER: Final = Refusal(ErrorCode.NOT_A_COUNTER, "the value is no whole number in decimal digits")
_OVERFLOW: Final = Refusal(ErrorCode.OVERFLOW, "the sum does not fit into 64 bits")
_UNCHANGED: Final = Reply()


class Cache:
    """Its entries, its budget, and what it has counted in this leadership."""

    def __init__(self, max_bytes: int) -> None:
        self.table = Table()
        self.max_bytes = max_bytes
        self.max_entries = math.inf
        self.used_at = 0.0
        self.test_date = 0
        """The `Request.now_ms` of its latest request, by which it is swept."""
        self.hits = self.misses = self.evictions = 0

    @property
    def exceeds_budget(self) -> bool:
        """Whether it has to evict."""
        return self.table.bytes > self.max_bytes or self.table.entries > self.max_entries

    def evict(self, now: float) -> bool:
        """Delete the least recently used entry; returns False if that had expired anyway."""
        key = self.table.least_recently_used()
        if self.table.find(key, self.test_date or now) is None:
            return False
        self.table.remove(key)
        self.evictions += 1
        return True

    # --- reads ---

    def get(self, keys: Sequence[bytes], now: float) -> Reply:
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
        return Reply(values)

    def peek(self, keys: Sequence[bytes], now: float) -> Reply:
        """Which keys exist, and the time that each has left; 0 without a TTL."""
        records = [self.table.find(key, now) for key in keys]
        deadlines = [math.inf if record is None else deadline_of(record) for record in records]
        return Reply(
            values=[None if record is None else b"" for record in records],
            numbers=[0 if deadline == math.inf else math.ceil(deadline - now) for deadline in deadlines],
        )

    def keys(self, prefix: bytes, cursor: bytes, now: float) -> Reply:
        """A page of keys. A cursor is the number of a shard, then the first key to list of that shard."""
        first_shard, first_key = (cursor[0], cursor[1:]) if cursor else (0, b"")
        listed: list[bytes | None] = []
        searched = size = 0
        for number in range(first_shard, SHARDS):
            if searched >= SEARCHED_KEYS:
                return Reply(listed, cursor=bytes([number]))
            found, looked_at = self.table.search(number, prefix, now)
            searched += looked_at
            for key in found:
                if number == first_shard and key < first_key:
                    continue
                if size >= LISTED_BYTES:
                    return Reply(listed, cursor=bytes([number]) + key)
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
        record = self.table.find(key, now)
        if record is None:
            return self._write_missing(request, deadline)
        if kind == Kind.TOUCH:
            return self._set([key], [value_of(record)], deadline)
        if kind == Kind.REPLACE and value_of(record) == request.values[1]:
            return self._set([key], request.values[:1], deadline_of(record))
        if kind in (Kind.INCREMENT, Kind.INCREMENT_OR_ADD):
            return self._increment(key, value_of(record), request.delta, deadline_of(record))
        self.table.use(key, now)  # a lock that others wait for must not be the next entry to go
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
            if self.table.find(key, now) is not None:
                self.table.remove(key)
                deleted += 1
        return Reply(changed=deleted)

    def _increment(self, key: bytes, value: bytes, delta: int, deadline: float) -> Reply | Refusal:
        if not _DECIMAL.fullmatch(value):
            return _NOT_A_NUMBER
        total = int(value) + delta
        if not -COUNTER_LIMIT <= total < COUNTER_LIMIT:
            return _OVERFLOW
        return self._set([key], [b"%d" % total], deadline)._replace(numbers=[total])
