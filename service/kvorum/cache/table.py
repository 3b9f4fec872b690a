"""
The entries of one cache, in the order of their last use.

An entry is no Python object, but a record in the node's `Arena`. The words `OLDER` and `NEWER` link the records of a
table. An address is valid until its entry is written or removed, or until the pool shrinks.
"""

from __future__ import annotations

import math
import struct
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

from kvorum.cache.arena import (
    DEADLINE,
    HEAD_WORDS,
    KEY_BYTES,
    NEWER,
    OFFSET_BITS,
    OFFSET_MASK,
    OLDER,
    VALUE_BYTES,
    WORD_BYTES,
    Arena,
)
from kvorum.cache.index import HASH_MASK, Index

if TYPE_CHECKING:
    from collections.abc import Iterator

ENTRY_BYTES: Final = 256
"""What an entry counts beside its key and its value: its head, its buckets, and room for garbage."""

_WALK_STEPS_PER_ENTRY: Final = 2
"""An entry that is used during a walk comes up again. With these steps, a walk catches up with all but heavy use."""

_HEAD: Final = struct.Struct(f"={DEADLINE}qd")


def size_of(key: bytes, value: bytes) -> int:
    """What an entry counts towards a budget."""
    return ENTRY_BYTES + len(key) + len(value)


class Pool:
    """What the tables of a node share."""

    def __init__(self, max_bytes: int) -> None:
        self.arena = Arena(max_bytes)
        self.bytes = 0
        """What the entries of all tables count."""
        self.tables: WeakValueDictionary[int, Table] = WeakValueDictionary()
        """By the word `OWNER` of their records."""

    def shrink(self) -> None:
        """Take one step towards the arena's limit."""
        self.arena.shrink(lambda owner, old, new: self.tables[owner].moved(old, new))


class Table:
    """One cache's entries, ordered by last use. Times are ms since 1970. Empty a table before you drop it."""

    def __init__(self, pool: Pool) -> None:
        self.entries = 0
        self.bytes = 0
        self.oldest = 0
        """The address of the entry to evict next."""
        self.due = math.inf
        """No entry ends before this time. While the sweep walks this table, it finds the time anew."""
        self._newest = 0
        self._walked_next = 0
        self._pool = pool
        self._segments = pool.arena.segments
        self._index = Index(pool.arena)
        self._owner = id(self)
        pool.tables[self._owner] = self

    # --- by address ---

    def key_of(self, address: int) -> bytes:
        """The key of an entry."""
        segment, offset = self._segments[address >> OFFSET_BITS], address & OFFSET_MASK
        start = (offset + HEAD_WORDS) * WORD_BYTES
        return segment.data[start : start + segment.words[offset + KEY_BYTES]]

    def value_of(self, address: int) -> bytes:
        """The value of an entry."""
        segment, offset = self._segments[address >> OFFSET_BITS], address & OFFSET_MASK
        start = (offset + HEAD_WORDS) * WORD_BYTES + segment.words[offset + KEY_BYTES]
        return segment.data[start : start + segment.words[offset + VALUE_BYTES]]

    def deadline_of(self, address: int) -> float:
        """When an entry ends; infinite if it has no TTL."""
        return self._segments[address >> OFFSET_BITS].floats[(address & OFFSET_MASK) + DEADLINE]

    def drop(self, address: int) -> None:
        """Delete an entry."""
        words, offset = self._segments[address >> OFFSET_BITS].words, address & OFFSET_MASK
        size = ENTRY_BYTES + words[offset + KEY_BYTES] + words[offset + VALUE_BYTES]
        self._unlink(address, words[offset + OLDER], words[offset + NEWER])
        self._index.remove(address)
        self._pool.arena.free(address)
        self.entries -= 1
        self.bytes -= size
        self._pool.bytes -= size

    def moved(self, old: int, new: int) -> None:
        """The arena has copied a record, and is about to free the old one."""
        words, offset = self._segments[new >> OFFSET_BITS].words, new & OFFSET_MASK
        self._link(words[offset + OLDER], new)
        self._link(new, words[offset + NEWER])
        self._index.redirect(old, new)
        if self._walked_next == old:
            self._walked_next = new

    # --- by key ---

    def find(self, key: bytes, now: float) -> int:
        """The address of an entry that has not expired, or 0. An expired entry stays: ``now`` may be a test's date."""
        address = self._index.find(key)
        if address and self.deadline_of(address) <= now:
            return 0
        return address

    def use(self, key: bytes, now: float) -> bytes | None:
        """The value of an entry, which becomes the last one to be evicted."""
        address = self.find(key, now)
        if not address:
            return None
        self._make_newest(address)
        return self.value_of(address)

    def put(self, key: bytes, value: bytes, deadline: float) -> None:
        """Write an entry, as the last one to be evicted. A value of the same size is overwritten in place."""
        if deadline < self.due:  # noqa: PLR1730 - min() takes several times as long
            self.due = deadline
        address = self._index.find(key)
        if address:
            segment, offset = self._segments[address >> OFFSET_BITS], address & OFFSET_MASK
            if segment.words[offset + VALUE_BYTES] == len(value):
                start = (offset + HEAD_WORDS) * WORD_BYTES + len(key)
                segment.data[start : start + len(value)] = value
                segment.floats[offset + DEADLINE] = deadline
                self._make_newest(address)
                return
            self.drop(address)
        self._append(key, value, deadline)

    def _append(self, key: bytes, value: bytes, deadline: float) -> None:
        key_bytes, value_bytes = len(key), len(value)
        length = HEAD_WORDS + (key_bytes + value_bytes + WORD_BYTES - 1) // WORD_BYTES
        address = self._pool.arena.allocate(length)
        data = self._segments[address >> OFFSET_BITS].data
        hashed, older = hash(key) & HASH_MASK, self._newest
        data.seek((address & OFFSET_MASK) * WORD_BYTES)
        data.write(_HEAD.pack(length, self._owner, 0, hashed, older, 0, key_bytes, value_bytes, deadline))
        data.write(key)
        data.write(value)
        self._link(older, address)
        self._newest = address
        self._index.add(address)
        size = ENTRY_BYTES + key_bytes + value_bytes
        self.entries += 1
        self.bytes += size
        self._pool.bytes += size

    def remove(self, key: bytes) -> float:
        """Delete an entry, also an expired one. Returns its deadline; that of a missing entry has always passed."""
        address = self._index.find(key)
        if not address:
            return -math.inf
        deadline = self.deadline_of(address)
        self.drop(address)
        return deadline

    # --- the order of use ---

    def _link(self, older: int, newer: int) -> None:
        """Make two records neighbours; 0 stands for an end of the list."""
        if older:
            self._segments[older >> OFFSET_BITS].words[(older & OFFSET_MASK) + NEWER] = newer
        else:
            self.oldest = newer
        if newer:
            self._segments[newer >> OFFSET_BITS].words[(newer & OFFSET_MASK) + OLDER] = older
        else:
            self._newest = older

    def _unlink(self, address: int, older: int, newer: int) -> None:
        self._link(older, newer)
        if self._walked_next == address:
            self._walked_next = newer

    def _make_newest(self, address: int) -> None:
        if address == self._newest:
            return
        words, offset = self._segments[address >> OFFSET_BITS].words, address & OFFSET_MASK
        self._unlink(address, words[offset + OLDER], words[offset + NEWER])
        self._link(self._newest, address)
        words[offset + NEWER] = 0
        self._newest = address

    # --- all entries ---

    def search(self, position: int, prefix: bytes, now: float) -> tuple[list[bytes], int, int]:
        """The live keys with a prefix in the bucket at a position; how many keys it looked at; the next position."""
        addresses, following = self._index.scan(position)
        found = []
        for address in addresses:
            key = self.key_of(address)
            if key.startswith(prefix) and self.deadline_of(address) > now:
                found.append(key)
        return found, len(addresses), following

    def walk(self) -> Iterator[int]:
        """The address of each entry that is not used meanwhile, and of some others. One walk runs at a time."""
        self._walked_next = self.oldest
        for _ in range(_WALK_STEPS_PER_ENTRY * self.entries):
            address = self._walked_next
            if not address:
                return
            self._walked_next = self._segments[address >> OFFSET_BITS].words[(address & OFFSET_MASK) + NEWER]
            yield address

    @property
    def is_walked(self) -> bool:
        """Whether the latest walk has reached the newest entry, and so has missed none."""
        return not self._walked_next
