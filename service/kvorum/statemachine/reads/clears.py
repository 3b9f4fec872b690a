"""
Ranges that were deleted at once (statemachine/DESIGN.md#range-clears), and what they mean for reads of the past.

A clear removes its range from `current` and leaves `history` alone. So reads of the newest state need nothing of this.
Reads of an older version do: a value in `history` may lie before a clear that the version is behind, and a key may have
no row in `current` although it existed. As soon as the sweep has removed what a clear has hidden, it is forgotten.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left, bisect_right
from itertools import chain
from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.statemachine.rows.layout import (
    CURRENT_KEY_OFFSET,
    HISTORY,
    HISTORY_KEY_OFFSET,
    HISTORY_SUFFIX_BYTES,
    IN_HISTORY,
    INLINE_VALUE_BYTES_MAX,
    KIND_SET,
    META,
    ROW_HEAD_BYTES,
    TOMBSTONE,
    VERSION_LIMIT,
    current_key_of_history,
    history_prefix_of_current,
    history_version,
    pack_u32,
    pack_u64,
)

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Sequence

    from kvorum.core.ids import Index
    from kvorum.core.ports import View
    from kvorum.statemachine.reads.gaps import Gaps
    from kvorum.statemachine.reads.recent import ReadSet

CLEARS_MAX: Final = 1000
"""
Clears of many keys that can be above the watermark: each read of the past looks through those of its range.

Part of the format, as the next one is: every replica must refuse alike.
"""

CLEARS_BYTES_MAX: Final = 8 * 1024 * 1024
"""Bytes of their bounds together."""

CLEARS_PER_ROW: Final = 16
"""Looking through so many clears takes as long as reading a small row."""

SLICE_BYTES: Final = 1024 * 1024
"""Bytes that a reader of a cleared range reads between two pauses."""

SEEK_BYTES: Final = SLICE_BYTES // 8
"""What a seek counts for. Beside large values it takes milliseconds, however little it finds."""

CLEAR_PREFIX: Final = META + b"clear\x00"
CLEAR_PREFIX_END: Final = META + b"clear\x01"

_NOTHING: Final = TOMBSTONE + bytes(ROW_HEAD_BYTES - 1)
_VALUE: Final = bytes(ROW_HEAD_BYTES)
"""How rows of `current` begin that say: no value, or the value follows."""


class Clear(NamedTuple):
    """At a version everything from ``begin`` to before ``end`` was deleted; both are `current` keys."""

    version: Index
    begin: bytes
    end: bytes

    def covers(self, other: Clear) -> bool:
        """Whether its range holds that of another one."""
        return self.begin <= other.begin and other.end <= self.end

    def row(self, part: int) -> tuple[bytes, bytes]:
        """Return the key and value that store this clear; ``part`` numbers the clears of one commit."""
        key = CLEAR_PREFIX + pack_u64(self.version) + pack_u32(part)
        return key, pack_u32(len(self.begin)) + self.begin + self.end


def read_clears(view: View) -> Iterator[tuple[bytes, Clear]]:
    """All that a store remembers, with their keys; oldest first."""
    for key, row in view.iterate(CLEAR_PREFIX, CLEAR_PREFIX_END):
        middle = 4 + int.from_bytes(row[:4], "big")
        version = int.from_bytes(key[len(CLEAR_PREFIX) : len(CLEAR_PREFIX) + 8], "big")
        yield key, Clear(version, row[4:middle], row[middle:])


def hides(clears: Iterable[Clear], key: bytes, written: Index, version: Index) -> bool:
    """Whether what was written to a `current` key at one version had been cleared at a later one."""
    return any(written < clear.version <= version and clear.begin <= key < clear.end for clear in clears)


_version: Final = attrgetter("version")


class Clears:
    """The range clears that the store remembers, held in memory."""

    def __init__(self, view: View, gaps: Gaps) -> None:
        self._gaps = gaps
        self.remembered = [clear for _, clear in read_clears(view)]
        """Oldest first."""

    def __len__(self) -> int:
        return len(self.remembered)

    def share_of_limit(self, low_watermark: Index) -> float:
        """How much of what a cluster may remember is in use, from 0 to 1."""
        live = self.above(low_watermark)
        size = sum(len(clear.begin) + len(clear.end) for clear in live)
        return max(len(live) / CLEARS_MAX, size / CLEARS_BYTES_MAX)

    def adopt(self, clears: Iterable[Clear]) -> None:
        """Take in those of a group that was written."""
        self.remembered += clears

    def within(self, begin: bytes, end: bytes) -> list[Clear]:
        """Return the clears that overlap the range between two `current` keys, oldest first."""
        return [clear for clear in self.remembered if clear.begin < end and begin < clear.end]

    def rows(self, store: View, begin: bytes, end: bytes, low_watermark: Index) -> Iterator[tuple[bytes, bytes] | None]:
        """The rows that a new clear meets in `current`, but for most tombstones up to the watermark; None: a pause."""
        # No row is older than a clear of the whole range, so it makes no difference to leave out those too.
        covering = [clear.version - 1 for clear in self.remembered if clear.begin <= begin and end <= clear.end]
        return self._gaps.rows(store, begin, end, max([low_watermark, *covering]), VERSION_LIMIT, reverse=False)

    def above(self, version: Index) -> Sequence[Clear]:
        """Return the clears after a version."""
        return self.remembered[bisect_right(self.remembered, version, key=_version) :]

    def up_to(self, version: Index) -> Sequence[Clear]:
        """Return the clears at or below a version."""
        return self.remembered[: bisect_right(self.remembered, version, key=_version)]

    def forget(self, version: Index) -> None:
        """Nothing is left of what those up to a version have hidden."""
        del self.remembered[: bisect_right(self.remembered, version, key=_version)]

    def wrote(self, read: ReadSet, version: Index) -> bool:
        """Whether something of this was cleared above a version."""
        clears = self.above(version)
        if not clears:
            return False
        keys = sorted(read.keys)
        for _, begin, end in clears:
            at = bisect_left(keys, begin)
            if at < len(keys) and keys[at] < end:
                return True
            at = bisect_right(read.ends, begin)
            if at < len(read.ends) and read.begins[at] < end:
                return True
        return False


def key_lengths(view: View, family: bytes) -> Iterator[int]:
    """Lengths of keys that occur in the history of a family, ascending; the family as it stands in row keys."""
    begin, end = HISTORY + family, HISTORY + family + b"\xff" * 4
    while (found := next(iter(view.iterate(begin, end)), None)) is not None:
        length = int.from_bytes(found[0][CURRENT_KEY_OFFSET:HISTORY_KEY_OFFSET], "big")
        yield length
        begin = HISTORY + family + pack_u32(length + 1)


def history_stretch(length: int, begin: bytes, end: bytes) -> tuple[bytes, bytes]:
    """Where in `history` all rows lie of the keys of one length between two `current` keys of one family."""
    family = begin[1:CURRENT_KEY_OFFSET]
    prefix = HISTORY + family + pack_u32(length)
    first, last = begin[CURRENT_KEY_OFFSET:], end[CURRENT_KEY_OFFSET:]
    # A version begins with a zero byte, so a key and ff are after all rows of the key.
    low = prefix + first if len(first) <= length else prefix + first[:length] + b"\xff"
    if end[1:CURRENT_KEY_OFFSET] != family:
        return low, HISTORY + family + pack_u32(length + 1)
    return low, prefix + last if len(last) <= length else prefix + last[:length] + b"\xff"


class PastRange:
    """
    A range as it was at a version, for readers from before it was cleared; its rows look like those of `current`.

    The keys come out of `history`, where they are in order only among those of one length: so one run for each length
    is merged with the others. That takes some ten microseconds a key.
    """

    def __init__(self, view: View, clears: Sequence[Clear], version: Index, gaps: Sequence[bytes]) -> None:
        """``gaps`` are the bounds of ranges in which no key had a value at the version (`Gaps.bounds_at`)."""
        self._view = view
        self._gaps = gaps
        self._clears = clears
        self._version = version
        self._read_bytes = 0
        """Since the last pause."""

    def rows(self, begin: bytes, end: bytes, *, reverse: bool) -> Iterator[tuple[bytes, bytes] | None]:
        """Keys and rows in order, also of keys without a value; None where the reader should pause."""
        runs: list[Iterator[tuple[bytes, bytes]]] = []
        for length in key_lengths(self._view, begin[1:CURRENT_KEY_OFFSET]):
            run = self._run(length, begin, end, reverse=reverse)
            if (first := next(run, None)) is not None:
                runs.append(chain((first,), run))
            yield None
        for pair in heapq.merge(*runs, reverse=reverse):
            yield pair
            if self._read_bytes >= SLICE_BYTES:
                self._read_bytes = 0
                yield None

    def _run(self, length: int, begin: bytes, end: bytes, *, reverse: bool) -> Iterator[tuple[bytes, bytes]]:
        """Keys of one length with their rows. There may be thousands of runs, so a waiting one holds no large value."""
        low, high = history_stretch(length, begin, end)
        while low < high and (found := self._first(low, high, reverse=reverse)[0]):
            prefix = found[:-HISTORY_SUFFIX_BYTES]
            key = current_key_of_history(found)
            yield key, self._row(key, prefix)
            first, behind = prefix, prefix + b"\xff"
            if (at := bisect_right(self._gaps, key)) & 1:
                first, behind = history_stretch(length, max(begin, self._gaps[at - 1]), min(end, self._gaps[at]))
            low, high = (low, first) if reverse else (behind, high)

    def _row(self, key: bytes, prefix: bytes) -> bytes:
        """The row that a key had in `current`; ``prefix`` begins its rows in `history`."""
        newest, value = self._first(prefix, prefix + pack_u64(self._version + 1), reverse=True)
        written = history_version(newest)
        if newest[-1:] != KIND_SET or hides(self._clears, key, written, self._version):
            return _NOTHING
        return _VALUE + value if len(value) <= INLINE_VALUE_BYTES_MAX else IN_HISTORY + pack_u64(written)[1:]

    def _first(self, low: bytes, high: bytes, *, reverse: bool) -> tuple[bytes, bytes]:
        """The first row between two keys; key and value are empty if there is none."""
        key, value = next(iter(self._view.iterate(low, high, reverse=reverse)), (b"", b""))
        self._read_bytes += SEEK_BYTES + len(key) + len(value)
        return key, value


def value_before(view: View, current_key: bytes, version: Index, clears: Collection[Clear]) -> bytes | None:
    """Newest value of a key in `history` at or below a version, unless it was cleared by then."""
    prefix = history_prefix_of_current(current_key)
    for key, value in view.iterate(prefix, prefix + pack_u64(version + 1), reverse=True):
        if key[-1:] != KIND_SET or (clears and hides(clears, current_key, history_version(key), version)):
            return None
        return value
    return None
