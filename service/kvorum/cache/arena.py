"""
The memory in which the entries of all caches lie.

Python's allocators can't move an object, so a few old entries would pin the memory of many evicted ones. Here an entry
is a *record* of 64-bit words, appended to a *segment*: a private mapping, which goes back to the system as a whole. A
freed record is garbage until its segment is empty. If there is too much garbage, the sparsest segment is evacuated.
"""

from __future__ import annotations

import contextlib
import mmap
from itertools import count
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

WORD_BYTES: Final = 8

LENGTH, OWNER, CHAIN, HASH, OLDER, NEWER, KEY_BYTES, VALUE_BYTES, DEADLINE, HEAD_WORDS = range(10)
"""The words of a record's head; the key and the value follow. The length is in words. Garbage has the owner 0."""

OFFSET_BITS: Final = 24
OFFSET_MASK: Final = (1 << OFFSET_BITS) - 1
"""A record's *address* is the number of its segment, then its offset in words. The address 0 stands for no record."""

SEGMENTS: Final = 128
"""So many segments hold the node's limit, if the next two sizes allow it."""
SEGMENT_BYTES_MIN: Final = 64 * 1024
SEGMENT_BYTES_MAX: Final = 8 * 1024 * 1024
"""Unmapping takes about a millisecond."""

SLACK: Final = 1 / 8
"""Records and garbage together may exceed the node's limit by this share."""

STEP_RECORDS: Final = 128
STEP_WORDS: Final = 1024 * 1024 // WORD_BYTES
"""One step of an evacuation ends after it has looked at so many records, or has copied so many words."""


def _whole_pages(size: int) -> int:
    return size + -size % mmap.PAGESIZE


class Segment:
    """One mapping, seen as bytes, as words and as floats. It is unmapped with its last reference."""

    __slots__ = ("data", "end", "floats", "live", "number", "start", "words")

    def __init__(self, number: int, size: int) -> None:
        self.number = number
        self.data = mmap.mmap(-1, _whole_pages(size), flags=mmap.MAP_PRIVATE)
        with contextlib.suppress(AttributeError, OSError):  # not every system has huge pages
            self.data.madvise(mmap.MADV_NOHUGEPAGE)  # they would fill the unused end with memory
        self.words = memoryview(self.data).cast("q")
        self.floats = memoryview(self.data).cast("d")
        self.start = self.end = 0
        """Its records lie between these offsets. An evacuation advances the start."""
        self.live = 0
        """The words of those records that are no garbage."""

    def trim(self) -> None:
        """Give back the pages behind the last record, which an earlier use may have filled."""
        used = _whole_pages(self.end * WORD_BYTES)
        if used < len(self.data):
            self.data.madvise(mmap.MADV_DONTNEED, used)


class Arena:
    """
    The allocator of cache records, which appends them to segments and evacuates sparse ones.

    Beyond the slack it takes at most three segments: a spare one, the unused end of the newest one, and the part of
    another one that is already evacuated.
    """

    def __init__(self, max_bytes: int) -> None:
        self.segments: dict[int, Segment] = {}
        self._numbers = count(1)
        self._segment_bytes = min(max(max_bytes // SEGMENTS, SEGMENT_BYTES_MIN), SEGMENT_BYTES_MAX)
        self._held = 0
        """The words of all records, including garbage."""
        self._held_max = (max_bytes + max(int(max_bytes * SLACK), self._segment_bytes)) // WORD_BYTES
        self._newest: Segment | None = None
        self._evacuated: Segment | None = None
        self._empty: list[Segment] = []
        """One is kept as a spare: filling new pages takes several times as long as filling used ones."""

    def allocate(self, length: int) -> int:
        """The address for a record of so many words. The caller writes the record, including its length and owner."""
        segment = self._newest
        if segment is None or segment.end + length > len(segment.words):
            segment = self._begin_segment(length)
        offset = segment.end
        segment.end += length
        segment.live += length
        self._held += length
        return segment.number << OFFSET_BITS | offset

    def _begin_segment(self, length: int) -> Segment:
        self._end_segment()
        if self._empty and len(self._empty[-1].words) >= length:
            segment = self._empty.pop()
        else:
            segment = Segment(next(self._numbers), max(self._segment_bytes, length * WORD_BYTES))
            self.segments[segment.number] = segment
        self._newest = segment
        return segment

    def _end_segment(self) -> None:
        if self._newest is not None:
            self._newest.trim()
            self._newest = None

    def free(self, address: int) -> None:
        """Turn a record into garbage."""
        segment, offset = self.segments[address >> OFFSET_BITS], address & OFFSET_MASK
        segment.words[offset + OWNER] = 0
        segment.live -= segment.words[offset + LENGTH]
        if segment.live:
            return
        self._held -= segment.end - segment.start
        segment.start = segment.end = 0
        self._empty.append(segment)
        if segment is self._newest:
            self._newest = None
        if segment is self._evacuated:
            self._evacuated = None

    # --- work in steps ---

    def exceeds_limit(self) -> bool:
        """Whether it has to shrink before the next write."""
        return self._held > self._held_max or len(self._empty) > 1

    def shrink(self, moved: Callable[[int, int, int], None]) -> None:
        """
        Take one step towards the limit, which the live records alone must keep.

        ``moved`` gets the owner, the old address and the new address of each record that is copied.
        """
        if len(self._empty) > 1:
            self.unmap_one()
            return
        if self._evacuated is None:
            in_use = (segment for segment in self.segments.values() if segment.live)
            self._evacuated = min(in_use, key=lambda segment: segment.live / segment.end)
            if self._evacuated is self._newest:
                self._end_segment()
        self._evacuate(self._evacuated, moved)

    def _evacuate(self, segment: Segment, moved: Callable[[int, int, int], None]) -> None:
        copied = 0
        for _ in range(STEP_RECORDS):
            offset = segment.start
            length, owner = segment.words[offset + LENGTH], segment.words[offset + OWNER]
            new = self.allocate(length) if owner else 0  # first, because the system may refuse a mapping
            segment.start += length
            self._held -= length
            if owner:
                old = segment.number << OFFSET_BITS | offset
                target, first = self.segments[new >> OFFSET_BITS], new & OFFSET_MASK
                target.words[first : first + length] = segment.words[offset : offset + length]
                moved(owner, old, new)
                self.free(old)
                copied += length
            if not segment.live or copied >= STEP_WORDS:
                break

    def unmap_one(self) -> bool:
        """Unmap an empty segment; returns whether there was one. The spare goes only after the last record."""
        spares = 1 if self._held else 0
        if len(self._empty) <= spares:
            return False
        del self.segments[self._empty.pop(0).number]
        return True
