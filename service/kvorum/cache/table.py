"""
The entries of one cache, in the order of their last use.

A million entries must not stall the loop, so they lie in many small dicts, the *shards*: one dict of that size would
take 50 ms to grow. A shard holds only bytes, which hides it from the garbage collector. Each shard keeps the order of
use, and a heap finds the shard with the oldest entry.
"""

from __future__ import annotations

import heapq
import struct
import sys
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

SHARDS: Final = 128
"""A shard of a million entries is copied, searched or freed in about a millisecond."""

ENTRY_BYTES: Final = 256
"""What an entry counts beside its key and its value: its objects, and its share of a shard."""

SPARSE_BYTES: Final = 200
"""A dict does not shrink by itself. One that takes this much for each entry is copied."""

_USE: Final = struct.Struct("=Q")
_HEAD: Final = struct.Struct("=Qd")
"""A record begins with the number of its last use and its deadline. The value follows."""


def size_of(key: bytes, value: bytes) -> int:
    """What an entry counts towards a budget."""
    return ENTRY_BYTES + len(key) + len(value)


def value_of(record: bytearray) -> bytes:
    """The value in a record."""
    return bytes(memoryview(record)[_HEAD.size :])


def deadline_of(record: bytearray) -> float:
    """When an entry ends, in milliseconds since 1970; infinite if it has no TTL."""
    deadline: float = _HEAD.unpack_from(record)[1]
    return deadline


class Table:
    """See the module text. Times are milliseconds since 1970."""

    def __init__(self) -> None:
        self.entries = 0
        self.bytes = 0
        self._shards: list[dict[bytes, bytearray]] = [{} for _ in range(SHARDS)]
        self._uses = 0
        self._oldest = [(0, number) for number in range(SHARDS)]
        """A heap of each shard's number, after a use that is no later than the oldest one in that shard."""

    def find(self, key: bytes, now: float) -> bytearray | None:
        """The record of an entry that has not expired."""
        record = self._shards[hash(key) % SHARDS].get(key)
        if record is not None and deadline_of(record) <= now:
            self.remove(key)
            return None
        return record

    def use(self, key: bytes, now: float) -> bytes | None:
        """The value of an entry, which becomes the last one to be evicted."""
        record = self.find(key, now)
        if record is None:
            return None
        shard = self._shards[hash(key) % SHARDS]
        del shard[key]
        shard[key] = record
        self._uses += 1
        _USE.pack_into(record, 0, self._uses)
        return value_of(record)

    def put(self, key: bytes, value: bytes, deadline: float) -> None:
        """Write an entry, as the last one to be evicted."""
        self.remove(key)
        self._uses += 1
        self._shards[hash(key) % SHARDS][key] = bytearray().join((_HEAD.pack(self._uses, deadline), value))
        self.entries += 1
        self.bytes += size_of(key, value)

    def remove(self, key: bytes) -> None:
        """Delete an entry, if there is one."""
        record = self._shards[hash(key) % SHARDS].pop(key, None)
        if record is not None:
            self.entries -= 1
            self.bytes -= ENTRY_BYTES + len(key) + len(record) - _HEAD.size

    def least_recently_used(self) -> bytes:
        """The key of the entry to evict next; there must be one."""
        while True:
            bound, number = self._oldest[0]
            shard = self._shards[number]
            key = next(iter(shard), None)
            use = self._uses + 1 if key is None else _USE.unpack_from(shard[key])[0]
            if key is not None and use == bound:
                return key
            heapq.heapreplace(self._oldest, (use, number))

    def search(self, number: int, prefix: bytes, now: float) -> tuple[list[bytes], int]:
        """The live keys of one shard that begin with a prefix, in order; and how many keys the shard has."""
        shard = self._shards[number]
        found = [key for key, record in shard.items() if key.startswith(prefix) and deadline_of(record) > now]
        return sorted(found), len(shard)

    def walk(self) -> Iterator[bytes]:
        """Every key once, while entries come and go. On its way it gives the memory of sparse shards back."""
        for number in range(SHARDS):
            shard = self._shards[number]
            if sys.getsizeof(shard) > SPARSE_BYTES * (len(shard) + 2):
                self._shards[number] = dict(shard.items())
            yield from list(shard)

    def free_a_shard(self) -> bool:
        """Take a table apart that is no longer used; returns whether something is left."""
        for number, shard in enumerate(self._shards):
            if shard:
                self._shards[number] = {}
                self.bytes -= self.bytes * len(shard) // self.entries
                self.entries -= len(shard)
                break
        return self.entries > 0
