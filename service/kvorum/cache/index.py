"""
Finds the records of one cache by their keys.

A bucket holds the address of a record, whose word `CHAIN` leads to the next one. The buckets grow and shrink one at a
time (linear hashing), so no step takes longer in a large cache.

Keys are listed in the order of their *positions*. A position is a hash with its bits reversed. Each bucket holds one
range of positions, so a listing keeps its place while buckets are split and merged.
"""

from __future__ import annotations

from array import array
from typing import Final

from kvorum.cache.arena import CHAIN, HASH, HEAD_WORDS, KEY_BYTES, OFFSET_BITS, OFFSET_MASK, WORD_BYTES, Arena

HASH_BITS: Final = 32
HASH_MASK: Final = (1 << HASH_BITS) - 1
POSITIONS: Final = 1 << HASH_BITS

_PAGE_BITS: Final = 10
_PAGE_MASK: Final = (1 << _PAGE_BITS) - 1
"""The buckets lie in arrays of 8 kB, because one large array would be copied when it grows."""

_BUCKETS_PER_RECORD_MAX: Final = 2


def _reversed(bits: int) -> int:
    return int(bin(POSITIONS | bits)[: -HASH_BITS - 1 : -1], 2)


class Index:
    """A hash table from one cache's keys to its records. The word `HASH` of a record is ``hash(key) & HASH_MASK``."""

    def __init__(self, arena: Arena) -> None:
        self._segments = arena.segments
        self._pages = [array("q", [0])]
        self._records = 0
        self._buckets = 1
        self._mask = 0
        """The bits of a hash that choose its bucket. The highest one is dropped if that bucket does not exist yet."""

    def _bucket_of(self, hashed: int) -> int:
        bucket = hashed & self._mask
        return bucket if bucket < self._buckets else bucket & self._mask >> 1

    def find(self, key: bytes) -> int:
        """The address of a key's record, or 0."""
        hashed = hash(key) & HASH_MASK
        bucket = self._bucket_of(hashed)
        address = self._pages[bucket >> _PAGE_BITS][bucket & _PAGE_MASK]
        while address:
            segment, offset = self._segments[address >> OFFSET_BITS], address & OFFSET_MASK
            words = segment.words
            if words[offset + HASH] == hashed:
                start = (offset + HEAD_WORDS) * WORD_BYTES
                if segment.data[start : start + words[offset + KEY_BYTES]] == key:
                    break
            address = words[offset + CHAIN]
        return address

    def add(self, address: int) -> None:
        """Take a new record, whose word `CHAIN` is 0."""
        self._insert_chain(address)
        self._records += 1
        if self._records > self._buckets:
            self._split()

    def remove(self, address: int) -> None:
        """Forget a record."""
        following = self._segments[address >> OFFSET_BITS].words[(address & OFFSET_MASK) + CHAIN]
        self.redirect(address, following)
        self._records -= 1
        while self._buckets > _BUCKETS_PER_RECORD_MAX * self._records + 1:
            self._merge()

    def redirect(self, old: int, new: int) -> None:
        """Let the link that leads to a record lead to another address."""
        bucket = self._bucket_of(self._segments[old >> OFFSET_BITS].words[(old & OFFSET_MASK) + HASH])
        links: array[int] | memoryview = self._pages[bucket >> _PAGE_BITS]
        place = bucket & _PAGE_MASK
        while links[place] != old:
            address = links[place]
            links, place = self._segments[address >> OFFSET_BITS].words, (address & OFFSET_MASK) + CHAIN
        links[place] = new

    def _insert_chain(self, address: int) -> None:
        """Put each record of a chain at the front of its bucket."""
        while address:
            words, offset = self._segments[address >> OFFSET_BITS].words, address & OFFSET_MASK
            bucket = self._bucket_of(words[offset + HASH])
            page, place = self._pages[bucket >> _PAGE_BITS], bucket & _PAGE_MASK
            following = words[offset + CHAIN]
            words[offset + CHAIN] = page[place]
            page[place] = address
            address = following

    def _split(self) -> None:
        """Add a bucket, which takes over half of the range of an earlier one."""
        added = self._buckets
        if not added & _PAGE_MASK:
            self._pages.append(array("q"))
        self._pages[-1].append(0)
        self._buckets += 1
        self._mask |= added
        earlier = added & self._mask >> 1
        page, place = self._pages[earlier >> _PAGE_BITS], earlier & _PAGE_MASK
        chain, page[place] = page[place], 0
        self._insert_chain(chain)

    def _merge(self) -> None:
        """Undo the latest split."""
        chain = self._pages[-1].pop()
        if not self._pages[-1]:
            self._pages.pop()
        self._buckets -= 1
        if self._buckets - 1 <= self._mask >> 1:
            self._mask >>= 1
        self._insert_chain(chain)

    def scan(self, position: int) -> tuple[list[int], int]:
        """The records from a position to the end of its bucket, and the position at which the next bucket begins."""
        bucket = self._bucket_of(_reversed(position))
        highest_bit = (self._mask + 1) >> 1
        is_split = bucket | highest_bit < self._buckets
        width = POSITIONS // (self._mask + 1 if is_split else highest_bit)
        skipped = position % width
        found = []
        address = self._pages[bucket >> _PAGE_BITS][bucket & _PAGE_MASK]
        while address:
            words, offset = self._segments[address >> OFFSET_BITS].words, address & OFFSET_MASK
            if not skipped or _reversed(words[offset + HASH]) >= position:
                found.append(address)
            address = words[offset + CHAIN]
        return found, position - skipped + width
