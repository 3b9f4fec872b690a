"""
Range reads (contract section 3.3): plain inclusive flags, byte arithmetic on the end, exact `has_more`.

A scan holds one iterator, so it sees one state of the store however long it takes, and does its work in slices.
"""

from __future__ import annotations

import sys
from dataclasses import dataclass
from itertools import chain
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.core.limits import KEY_BYTES_CEILING
from kvorum.core.operations import DEFAULT_FAMILY
from kvorum.statemachine.reads.clears import value_before
from kvorum.statemachine.rows.layout import (
    CURRENT_KEY_OFFSET,
    FLAG_INLINE,
    FLAG_TOMBSTONE,
    KIND_SET,
    ROW_HEAD_BYTES,
    TOMBSTONE,
    VERSION_LIMIT,
    history_prefix_of_current,
    pack_u64,
    row_version,
)

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator

    from kvorum.core.ids import Index
    from kvorum.core.ports import View
    from kvorum.statemachine.reads.clears import Clear
    from kvorum.statemachine.rows.families import FamilyEntry

SLICE_ROWS: Final = 128
"""Rows looked at between two yields: a fifth of a millisecond."""

SLICE_SKIPPED_ROWS: Final = 2 * SLICE_ROWS
"""The same for rows of which no pair is built."""

PAST_ROWS: Final = 32
"""Rows that a look-up in the past counts for. Beside large values it takes milliseconds, however little it finds."""

DEAR_SLICES_MAX: Final = 256
"""Slices with other rows than plain values, after which a partial page ends: 1,000 keys of a cleared range."""

BYTES_PER_ROW: Final = 8192
"""Bytes of a value that take as long as another row."""

DEFAULT_END: Final = b"\xff"
"""Upper bound of a range without an end: keys that start with ff are legal but outside the default range."""


class MissingRowError(AssertionError):
    """A store has a key, but lacks the row with its value."""

    def __init__(self, current_key: bytes, version: Index) -> None:
        super().__init__(f"no history row for the value of version {version}")
        self.key = current_key[CURRENT_KEY_OFFSET:]


class RangeQuery(NamedTuple):
    """A range as the client asked for it; the defaults are the contract's."""

    family: bytes = DEFAULT_FAMILY
    begin: bytes | None = None
    begin_or_equal: bool = True
    end: bytes | None = None
    end_or_equal: bool = False
    end_offset: int = 0
    offset: int = 0
    limit: int = 1000
    """Zero or negative: no limit by count."""
    reverse: bool = False
    bytes_max: int = 8 * 1024 * 1024
    """Bound on keys plus values; at least one pair is returned if any qualifies."""
    keys_only: bool = False
    """Values are not wanted: those that come all the same mean nothing."""
    with_expired: bool = False
    """Overdue keys are wanted too: a watcher has not heard of their end."""
    partial: bool = False
    """The page may end after a bounded walk, however few pairs it has."""


class RangeResult(NamedTuple):
    """Pairs in iteration order. ``next_key`` is the first qualifying key not returned, present iff ``has_more``."""

    pairs: list[tuple[bytes, bytes]]
    has_more: bool = False
    next_key: bytes | None = None
    skipped: int = 0
    """Pairs that the offset has left out."""
    partial: bool = False
    """The walk has reached its bound. ``next_key`` is then the first key that was not looked at, and may not exist."""


def effective_end(end: bytes, offset: int) -> bytes | None:
    """
    Move an end key by byte arithmetic, in closed form.

    Returns:
        The effective end, or None for "above every key", which is not built.
    """
    if offset == 0:
        return end
    value = int.from_bytes(end, "big") + offset
    if offset < 0:
        return value.to_bytes(len(end), "big") if end and value >= 0 else b""
    length = len(end) or 1
    modulus = 1 << 8 * length
    if value < modulus:
        return value.to_bytes(length, "big")
    more, last = divmod(value - modulus, 256)
    if length + more > KEY_BYTES_CEILING:
        return None
    return b"\xff" * (length + more) + bytes((last,))


def keys_of(query: RangeQuery) -> tuple[bytes, bytes | None]:
    """Keys that a query asks for: begin, inclusive, and end, exclusive; None: no bound. Empty if begin >= end."""
    begin = query.begin or b""
    if not query.begin_or_equal:
        begin += b"\x00"
    end = effective_end(DEFAULT_END if query.end is None else query.end, query.end_offset)
    return begin, end + b"\x00" if end is not None and query.end_or_equal else end


def bounds(query: RangeQuery, family: FamilyEntry) -> tuple[bytes, bytes]:
    """The same as `current` keys."""
    begin, end = keys_of(query)
    return family.current + begin, family.current_end if end is None else family.current + end


def value_now(view: View, current_key: bytes, row: bytes) -> bytes | None:
    """Value of a `current` row, None for a tombstone."""
    flag = row[0]
    if flag == FLAG_INLINE:
        return row[ROW_HEAD_BYTES:]
    if flag == FLAG_TOMBSTONE:
        return None
    value = view.get(history_prefix_of_current(current_key) + b"\x00" + row[1:ROW_HEAD_BYTES] + KIND_SET)
    if value is None:
        raise MissingRowError(current_key, row_version(row))
    return value


def emptied(row: bytes) -> bytes:
    """A `current` row as if its value, if it has one, were empty."""
    return row if row[0] == FLAG_TOMBSTONE else b"\0" + row[1:ROW_HEAD_BYTES]


def value_at(
    view: View, current_key: bytes, row: bytes, version: Index, clears: Collection[Clear] = ()
) -> bytes | None:
    """Newest value at or below a version of a key whose `current` row is given, and clears that may have hit it."""
    if row_version(row) <= version:
        return value_now(view, current_key, row)
    return value_before(view, current_key, version, clears)


def scan_range(
    view: View,
    query: RangeQuery,
    rows: Iterable[tuple[bytes, bytes] | None],
    version: Index | None,
    clears: Collection[Clear] = (),
) -> Iterator[RangeResult | int]:
    """
    Answer a range from a consistent view: yields the bytes gathered so far between slices, then the result.

    ``version`` None is the newest state of the view. ``rows`` are its rows within `bounds`, with None after work
    that found nothing. ``clears`` are those within the bounds; none may be above the version.
    """
    offset = max(query.offset, 0)
    scan = _Scan(view, iter(rows), version, clears, skip=offset, keys_only=query.keys_only)
    pairs: list[tuple[bytes, bytes]] = []
    limit = query.limit if query.limit > 0 else sys.maxsize
    size = dear_slices = 0
    while True:
        # One pair beyond the limit tells whether there is more.
        some, has_ended = scan.slice(limit - len(pairs) + 1)
        pairs += some
        size += sum(map(len, chain.from_iterable(some)))
        if len(pairs) > limit or (size > query.bytes_max and len(pairs) > 1) or has_ended:
            yield _cut(pairs, limit, size - query.bytes_max, offset - scan.skip)
            return
        yield size
        dear_slices, scan.is_dear = dear_slices + scan.is_dear, False
        if query.partial and dear_slices >= DEAR_SLICES_MAX:
            yield from _end_early(scan.rows, RangeResult(pairs, skipped=offset - scan.skip), size)
            return


def _end_early(rows: Iterable[tuple[bytes, bytes] | None], page: RangeResult, size: int) -> Iterator[RangeResult | int]:
    """End a page before the next row."""
    for found in rows:
        if found is not None:
            page = page._replace(has_more=True, next_key=found[0][CURRENT_KEY_OFFSET:], partial=True)
            break
        yield size
    yield page


def _cut(pairs: list[tuple[bytes, bytes]], limit: int, excess_bytes: int, skipped: int) -> RangeResult:
    """Leave out the pairs beyond the limits. The first pair stays, however large it is."""
    next_key = None
    while len(pairs) > limit or (excess_bytes > 0 and len(pairs) > 1):
        next_key, value = pairs.pop()
        excess_bytes -= len(next_key) + len(value)
    return RangeResult(pairs, next_key is not None, next_key, skipped)


@dataclass(slots=True)
class _Scan:
    """Makes pairs of rows; see `scan_range`."""

    view: View
    rows: Iterator[tuple[bytes, bytes] | None]
    version: Index | None
    clears: Collection[Clear]
    skip: int
    """Pairs that the offset still leaves out."""
    keys_only: bool
    is_dear: bool = False
    """Whether the slice has met a row that is no plain value."""

    def slice(self, wanted: int) -> tuple[list[tuple[bytes, bytes]], bool]:
        """The pairs of the next slice, at most the wanted number; and whether the rows have ended."""
        # A row begins with its flag and its version. So a row below this bound is inline, and old enough.
        bound = TOMBSTONE if self.version is None else pack_u64(min(self.version + 1, VERSION_LIMIT))
        pairs: list[tuple[bytes, bytes]] = []
        if self.skip:
            return pairs, self._skip_slice(bound)
        value = slice(ROW_HEAD_BYTES, ROW_HEAD_BYTES if self.keys_only else None)
        work_left = SLICE_ROWS
        pairs_max = min(wanted, work_left)
        for found in self.rows:
            if found is None:
                return pairs, False
            current_key, row = found
            if row < bound:
                pairs.append((current_key[CURRENT_KEY_OFFSET:], row[value]))
            else:
                work_left -= self._add_other(pairs, current_key, row)
                pairs_max = min(wanted, work_left)
            if len(pairs) >= pairs_max:
                return pairs, False
        return pairs, True

    def _skip_slice(self, bound: bytes) -> bool:
        """Pass pairs that the offset leaves out, without building them. Returns whether the rows have ended."""
        work_left = SLICE_SKIPPED_ROWS
        for found in self.rows:
            if found is None:
                return False
            if found[1] < bound:
                self.skip -= 1
                work_left -= 1
            else:
                value, work = self._value_of(*found)
                self.skip -= value is not None
                work_left -= work * (SLICE_SKIPPED_ROWS // SLICE_ROWS)
            if work_left <= 0 or not self.skip:
                return False
        return True

    def _add_other(self, pairs: list[tuple[bytes, bytes]], current_key: bytes, row: bytes) -> int:
        """Add the pair of any row, if it has one. Returns the work in rows, less one for a pair that was added."""
        value, work = self._value_of(current_key, row)
        if value is None:
            return work
        pairs.append((current_key[CURRENT_KEY_OFFSET:], value))
        return work - 1

    def _value_of(self, current_key: bytes, row: bytes) -> tuple[bytes | None, int]:
        """The value of any row, if it has one, and the work in rows. A value that nobody wants may be empty."""
        self.is_dear = True
        if self.version is None or row_version(row) <= self.version:
            value, work = value_now(self.view, current_key, emptied(row) if self.skip or self.keys_only else row), 1
        else:
            value, work = value_before(self.view, current_key, self.version, self.clears), PAST_ROWS
        return value, work + len(value or b"") // BYTES_PER_ROW
