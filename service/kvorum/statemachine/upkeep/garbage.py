"""
Estimates how many bytes a sweep would free, without the work of one.

Writes are blind, so nobody knows what they have replaced. This reads each change record that the watermark has passed,
and looks up the replaced row for a few of them, which stand for the others. Cleared ranges are walked.
A row of the store carries the count over to the next process.
"""

from __future__ import annotations

import contextlib
import struct
from itertools import islice
from typing import TYPE_CHECKING, Final

from kvorum.core.errors import OutOfSpaceError, WriteStalledError
from kvorum.statemachine.reads.clears import history_stretch, key_lengths
from kvorum.statemachine.rows.layout import (
    CHANGE_FAMILY_OFFSET,
    CURRENT_KEY_OFFSET,
    GARBAGE_KEY,
    HISTORY_SUFFIX_BYTES,
    INLINE_VALUE_BYTES_MAX,
    KIND_SET,
    changes_key,
    history_prefix_of_current,
    history_version,
    pack_u64,
    read_changes,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum.core.ids import Index
    from kvorum.core.ports import StorageEngine
    from kvorum.statemachine.reads.clears import Clear, Clears

SLICE_RECORDS: Final = 400
"""Change records, or rows of a cleared range, in one slice: about a millisecond."""

SLICE_BYTES: Final = 2 * 1024 * 1024
"""The same in bytes of the rows that are read."""

PROBES: Final = 8
PROBES_LATER: Final = 1
MANY_RECORDS: Final = 20_000
"""Records of a slice whose keys are looked up, which is most of the cost; fewer will do once many are counted."""

DELETE_PROBES: Final = 8
"""Deletes are sampled apart, so that a few large ones count although many small writes surround them."""

_GOLDEN_RATIO: Final = (5**0.5 - 1) / 2
"""Moves the probes from slice to slice, so that no rhythm of a program hides its large values."""

_COUNT: Final = struct.Struct(">QQQ")
"""Bytes, records, and the version up to which clears are counted; the key of the next changes row follows."""

type _Changes = list[tuple[Index, bytes]]
"""Version and key of change records."""


class Garbage:
    """The estimate for one store, from the version up to which it was swept."""

    def __init__(self, store: StorageEngine, clears: Clears, swept_to: Index) -> None:
        self._store = store
        self._clears = clears
        self._position = changes_key(swept_to + 1)
        self._offset = 0.0
        self._read_bytes = 0
        """In the slice under way."""
        self._steps: Iterator[None] | None = None
        self._cleared_to: Index = 0
        self._counted_to = swept_to
        self.bytes = 0
        """Keys and values, before compression."""
        self.records = 0
        """Change records that were counted."""
        if (row := store.get(GARBAGE_KEY)) is not None:
            self.bytes, self.records, self._cleared_to = _COUNT.unpack_from(row)
            self._position = max(self._position, row[_COUNT.size :])

    def count(self, low_watermark: Index) -> bool:
        """Count one more slice; False if everything up to the watermark is counted."""
        if self._steps is None:
            if low_watermark <= self._counted_to:
                return False
            self._steps = self._count_to(low_watermark)
        self._read_bytes = 0
        if next(self._steps, True):
            self._steps = None
        return True

    def _count_to(self, low_watermark: Index) -> Iterator[None]:
        for clear in self._clears.up_to(low_watermark):
            if clear.version > self._cleared_to:
                yield from self._count_cleared(clear)
        self._cleared_to = low_watermark
        while any(changes := self._next_changes(low_watermark)):
            sets, deletes = changes
            self.records += len(sets) + len(deletes)
            self._offset = (self._offset + _GOLDEN_RATIO) % 1
            yield from self._sample(sets, PROBES if self.records < MANY_RECORDS else PROBES_LATER)
            yield from self._sample(deletes, DELETE_PROBES)
            self._save()
            yield None
        self._counted_to = low_watermark

    def _sample(self, changes: _Changes, probes_max: int) -> Iterator[None]:
        probes = min(probes_max, len(changes))
        for probe in range(probes):
            if self._read_bytes >= SLICE_BYTES:
                yield None
            weight = len(changes) / probes
            self.bytes += int(weight * self._replaced_bytes(*changes[int((probe + self._offset) * weight)]))

    def _save(self) -> None:
        batch = self._store.batch()
        batch.put(GARBAGE_KEY, _COUNT.pack(self.bytes, self.records, self._cleared_to) + self._position)
        with contextlib.suppress(WriteStalledError, OutOfSpaceError):  # the next process counts a little more
            self._store.write(batch)

    def _next_changes(self, low_watermark: Index) -> tuple[_Changes, _Changes]:
        """The next records, whose own rows are garbage too: sets, and deletes."""
        sets: _Changes = []
        deletes: _Changes = []
        for key, row in self._store.iterate(self._position, changes_key(low_watermark + 1)):
            self._position = key + b"\0"
            self.bytes += len(key) + len(row)
            self._read_bytes += len(row)
            versions, keys, ends = read_changes(row)
            for version, written, begin in zip(versions, keys, (0, *ends), strict=False):
                (sets if row[begin + CHANGE_FAMILY_OFFSET - 1] == KIND_SET[0] else deletes).append((version, written))
            if len(sets) + len(deletes) >= SLICE_RECORDS or self._read_bytes >= SLICE_BYTES:
                break
        return sets, deletes

    def _replaced_bytes(self, version: Index, key: bytes) -> int:
        """What a change has made garbage of: the value before it, and its own rows if it is a delete."""
        prefix = history_prefix_of_current(key)
        rows = self._store.iterate(prefix, prefix + pack_u64(version + 1), reverse=True)
        size = 0
        for row, value in islice(rows, 2):
            self._read_bytes += len(row) + len(value)
            if (history_version(row) == version) != (row[-1:] == KIND_SET):
                size += _stored_bytes(row, value)
        return size

    def _count_cleared(self, clear: Clear) -> Iterator[None]:
        earlier = self._clears.up_to(clear.version - 1)
        counted_to = max((each.version for each in earlier if each.covers(clear)), default=0)
        for length in key_lengths(self._store, clear.begin[1:CURRENT_KEY_OFFSET]):
            position, end = history_stretch(length, clear.begin, clear.end)
            if position >= end:
                yield None  # finding the length has read a value
            while position < end:
                rows, position = self._store.iterate_once(position, end), end
                for count, (row, value) in enumerate(rows, 1):
                    self._read_bytes += len(row) + len(value)
                    if counted_to <= history_version(row) < clear.version:
                        self.bytes += _stored_bytes(row, value)
                    if count == SLICE_RECORDS or self._read_bytes >= SLICE_BYTES:
                        position = row + b"\0"
                        break
                del rows  # an iterator keeps the files of its moment
                yield None


def _stored_bytes(history_key: bytes, value: bytes) -> int:
    """Return the bytes that a version takes: its row in `history`, and the one that it had in `current`."""
    copies = 2 if len(value) <= INLINE_VALUE_BYTES_MAX else 1
    return 2 * len(history_key) + HISTORY_SUFFIX_BYTES + copies * len(value)
