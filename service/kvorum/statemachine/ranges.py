"""
Range reads (contract section 3.3): plain inclusive flags, byte arithmetic on the end, exact `has_more`.

A scan holds one iterator, so it sees one state of the store however long it takes, and does its work in slices.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.core.limits import KEY_BYTES_CEILING
from kvorum.core.operations import DEFAULT_FAMILY
from kvorum.statemachine.clears import value_before
from kvorum.statemachine.layout import (
    CURRENT_KEY_OFFSET,
    FLAG_INLINE,
    FLAG_TOMBSTONE,
    KIND_SET,
    ROW_HEAD_BYTES,
    history_prefix_of_current,
    row_version,
)

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator

    from kvorum.core.ids import Index
    from kvorum.core.ports import View
    from kvorum.statemachine.clears import Clear
    from kvorum.statemachine.families import FamilyEntry

SLICE_ROWS: Final = 128
"""Rows looked at between two yields: a fifth of a millisecond."""

PAST_ROWS: Final = 4
"""Rows that a value counts for which is looked up in the past."""

BYTES_PER_ROW: Final = 8192
"""Bytes of a value that take as long as another row."""

DEFAULT_END: Final = b"\xff"
"""Upper bound of a range without an end: keys that start with ff are legal but outside the default range."""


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


class RangeResult(NamedTuple):
    """Pairs in iteration order. ``next_key`` is the first qualifying key not returned, present iff ``has_more``."""

    pairs: list[tuple[bytes, bytes]]
    has_more: bool = False
    next_key: bytes | None = None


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
        msg = f"no history row for the value of version {row_version(row)}"
        raise AssertionError(msg)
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
    pairs: list[tuple[bytes, bytes]] = []
    skip = max(query.offset, 0)
    limit = query.limit if query.limit > 0 else -1
    bytes_left = query.bytes_max
    work = 0
    if query.keys_only:
        rows = (found and (found[0], emptied(found[1])) for found in rows)
    for found in rows:
        work += 1
        if work >= SLICE_ROWS or found is None:
            work = 0
            yield query.bytes_max - bytes_left
            if found is None:
                continue
        current_key, row = found
        if version is None or row_version(row) <= version:
            if row[0] == FLAG_TOMBSTONE:
                continue
            if skip:
                skip -= 1
                continue
            value = row[ROW_HEAD_BYTES:] if row[0] == FLAG_INLINE else value_now(view, current_key, row)
        else:
            value = value_before(view, current_key, version, clears)
            work += PAST_ROWS - 1
        if value is None:
            continue
        work += len(value) // BYTES_PER_ROW
        if skip:
            skip -= 1
            continue
        key = current_key[CURRENT_KEY_OFFSET:]
        bytes_left -= len(key) + len(value)
        if len(pairs) == limit or (pairs and bytes_left < 0):
            yield RangeResult(pairs, has_more=True, next_key=key)
            return
        pairs.append((key, value))
    yield RangeResult(pairs)
