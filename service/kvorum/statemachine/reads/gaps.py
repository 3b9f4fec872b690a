"""
Ranges of `current` in which no key has a value, so that a range read can jump over the keys that were deleted there.

This node alone knows them, in memory; they change what a read costs, never what it returns. A gap is found by walking
the store as it is now, and is cut when a change record says that a key in it was set. It reaches from one living key to
the next: so it also covers what RocksDB keeps of tombstones after the sweep, which nobody can see but every step pays.

A reader of an earlier version also needs the keys that were deleted since. The latest deletes are remembered for that.
A reader from just before a large clear walks `history`, so the gaps that the clear has met are remembered too.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import deque
from itertools import islice, takewhile
from typing import TYPE_CHECKING, Final

from kvorum.statemachine.rows.layout import (
    CHANGE_DEFAULT_KEY_OFFSET,
    CHANGE_FAMILY_OFFSET,
    CHANGES_END,
    CURRENT,
    CURRENT_DEFAULT,
    CURRENT_KEY_OFFSET,
    FLAG_TOMBSTONE,
    HISTORY,
    KIND_CLEAR,
    KIND_SET,
    ROW_HEAD_BYTES,
    changes_key,
    current_prefix,
    pack_u64,
    read_changes,
    row_version,
    unpack_clear,
)

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from kvorum.core.ids import Index
    from kvorum.core.ports import View

RUN_MIN: Final = 16
"""Tombstones in a row that are worth a gap: stepping over fewer costs no more than a seek or two."""

JUMP_ROWS: Final = 4
"""What a jump over a gap costs, in rows."""

SLICE_ROWS: Final = 256
"""Rows by which a gap grows at each end between two yields: a fraction of a millisecond."""

PENDING_BYTES_MAX: Final = 32 * 1024
"""Change records that are taken in together unless a read needs them earlier, about a thousand."""

LEAD_SPACING: Final = 61
"""Around one of so many deleted keys a gap is looked for. A prime, so that no rhythm of a program hides its deletes."""

LEADS_MIN: Final = 16
LEAD_ROWS: Final = 4 * LEAD_SPACING
"""So many leads are followed together, for at most so many rows each. What is left, the first read finds."""

START_SAMPLES: Final = 48
START_SAMPLE_ROWS: Final = 16
START_ROWS_MAX: Final = 500_000
"""A start takes leads from some changes rows at so many places, and follows them for less than half a second."""

CLEAR_MARKS_MAX: Final = 16
"""Marks inside a large clear, by which its parts outlast keys that are set again."""

GAPS_BYTES_MAX: Final = 4 * 1024 * 1024
"""Memory of all gaps, enough for some 10,000. Beyond it those with the fewest tombstones are forgotten."""

DELETED_BYTES_MAX: Final = 4 * 1024 * 1024
"""Memory of the latest deletes, some 20,000. A reader from before them steps over every tombstone."""

KEY_OVERHEAD_BYTES: Final = 64
DELETE_OVERHEAD_BYTES: Final = 150

_SET: Final = KIND_SET[0]
_CLEAR: Final = KIND_CLEAR[0]


class Gaps:
    """The gaps of one store."""

    def __init__(self, store: View, last_commit_version: Index) -> None:
        """Begin with none; from now on `note` must hear of every change."""
        self._store: View | None = store
        self._bounds: list[bytes] = []
        """Begin and end of each gap, ascending; no two touch. A key is in one if an odd number are at or below it."""
        self._marks: list[bytes] = []
        """A sample of the tombstones in the gaps, ascending. A gap without a mark is not worth its memory."""
        self._bytes = 0
        """At least the memory of both."""
        self._pending: list[bytes] = []
        self._pending_bytes = 0
        self._deleted: deque[bytes] = deque()
        """Change records of the latest deletes. Each begins with its version, so they compare as those do."""
        self._deleted_bytes = 0
        self._deleted_above = last_commit_version
        """No delete above this version is missing."""
        self._cleared_at: Index = 0
        """Version of the latest clear that names no keys."""
        self._before_clears: deque[tuple[range, list[bytes]]] = deque()
        """For the latest such clears: the bounds of the gaps that each one met, with the versions that had them."""
        self._before_clears_bytes = 0
        self._leads: list[bytes] = []
        self._next_lead = 0

    def retire(self) -> None:
        """The store is about to be closed: reads under way keep what is known, and nothing is added."""
        self._store = None

    # --- changes ------------------------------------------------------------------------------------------------------

    def note(self, records: Sequence[bytes]) -> None:
        """Hear of the change records of a group that was written. It can be a single write, so this does little."""
        if records and records[0][ROW_HEAD_BYTES] == _CLEAR:
            records = self._take_clears(records)
        self._pending += records
        self._pending_bytes += sum(map(len, records))
        if self._pending_bytes >= PENDING_BYTES_MAX:
            self._take_pending()
        if len(self._leads) >= LEADS_MIN:
            self._follow_leads(LEAD_ROWS * len(self._leads))

    def _take_clears(self, records: Sequence[bytes]) -> Sequence[bytes]:
        """Make a gap of each clear with which a group begins, as all with clears do; returns the other records."""
        self._take_pending()
        clears = list(takewhile(lambda record: record[ROW_HEAD_BYTES] == _CLEAR, records))
        versions, payloads, _ = read_changes(b"".join(clears))
        spans = [
            (current_prefix(family) + begin, current_prefix(family) + end if end else current_prefix(family + 1))
            for family, begin, end in (unpack_clear(payload[CURRENT_KEY_OFFSET:]) for payload in payloads)
        ]
        met = self._keep_for_past(min(spans)[0], max(high for _, high in spans), versions[0])
        self._cleared_at = versions[0]
        behind_keys = met[:: 2 * (len(met) // (2 * CLEAR_MARKS_MAX) + 1)]
        for low, high in spans:
            # Its keys are not known, so its two ends stand for them, and the begins of the gaps between them.
            marks = [[mark] for mark in behind_keys if low < mark < high]
            stem = high.rstrip(b"\0")
            self._add(low, high, [low], [max(low, stem[:-1] + bytes((stem[-1] - 1,)) + b"\xff" * 8)], *marks)
            next(self._explore(low, low, high), None)
        return records[len(clears) :]

    def _keep_for_past(self, begin: bytes, end: bytes, version: Index) -> list[bytes]:
        """Remember the gaps of a range that is cleared at a version. They have held since the last delete or clear."""
        since = max(self._cleared_at, row_version(self._deleted[-1]) if self._deleted else self._deleted_above)
        if met := self._bounds[bisect_right(self._bounds, begin) & ~1 : bisect_left(self._bounds, end) + 1 & ~1]:
            self._before_clears.append((range(since, version), met))
            self._before_clears_bytes += _size(met)
        while self._before_clears_bytes > GAPS_BYTES_MAX:
            self._before_clears_bytes -= _size(self._before_clears.popleft()[1])
        return met

    def _take_pending(self) -> None:
        records, self._pending, self._pending_bytes = self._pending, [], 0
        if others := [record for record in records if record[ROW_HEAD_BYTES] != _SET]:
            self._take_deletes(others)
            records = [record for record in records if record[ROW_HEAD_BYTES] == _SET]
        if bounds := self._bounds:
            inside = [key for key in _keys_of(records) if bisect_right(bounds, key) & 1]
            # The outer ones first: keys that were written in order are then outside of what is left of their gap.
            for key in (min(inside), max(inside), *inside) if inside else ():
                self._cut(key)
            self._keep_bounded()

    def _take_deletes(self, records: Sequence[bytes]) -> None:
        deleted = self._deleted
        deleted += records
        size, forgotten = self._deleted_bytes + sum(map(len, records)) + DELETE_OVERHEAD_BYTES * len(records), b""
        while size > DELETED_BYTES_MAX:
            forgotten = deleted.popleft()
            size -= len(forgotten) + DELETE_OVERHEAD_BYTES
        self._deleted_bytes = size
        if forgotten:
            self._deleted_above = row_version(forgotten)
        self._leads += _keys_of(records[self._next_lead :: LEAD_SPACING])
        self._next_lead = (self._next_lead - len(records)) % LEAD_SPACING

    def _add(self, low: bytes, high: bytes, *samples: Sequence[bytes]) -> None:
        """No key of a range has a value; each sample has ascending keys of it between which there is no mark yet."""
        first, last = bisect_left(self._bounds, low), bisect_right(self._bounds, high)
        self._bounds[first:last] = ([] if first & 1 else [low]) + ([] if last & 1 else [high])
        self._bytes += _size((low, high))
        for sample in filter(None, samples):
            self._marks[bisect_left(self._marks, sample[0]) : bisect_right(self._marks, sample[0])] = sample
            self._bytes += _size(sample)
        self._keep_bounded()

    def _cut(self, key: bytes) -> None:
        """A key has a value: of a gap around it, the parts before and behind it stay if they have a mark."""
        bounds, marks = self._bounds, self._marks
        at = bisect_right(bounds, key)
        if not at & 1:
            return
        begin, end, behind = bounds[at - 1], bounds[at], key + b"\0"
        mark = bisect_left(marks, key)
        del marks[mark : bisect_left(marks, behind)]
        before = [begin, key] if mark and marks[mark - 1] >= begin else []
        after = [behind, end] if mark < len(marks) and marks[mark] < end else []
        bounds[at - 1 : at + 1] = before + after
        self._bytes += 2 * (len(key) + KEY_OVERHEAD_BYTES)

    def _keep_bounded(self) -> None:
        """If memory may be short, count it; then drop every other mark and the gaps without one, as often as needed."""
        if self._bytes <= GAPS_BYTES_MAX:
            return
        bounds, marks = self._bounds, self._marks
        while (size := _size(bounds) + _size(marks)) > GAPS_BYTES_MAX * 3 // 4:
            marks[:] = marks[1::2]
            marked = sorted({bisect_right(bounds, mark) for mark in marks})
            bounds[:] = [bound for at in marked for bound in bounds[at - 1 : at + 1]]
        self._bytes = size

    # --- finding gaps -------------------------------------------------------------------------------------------------

    def survey(self, swept_to: Index, last_commit_version: Index) -> None:
        """Find the long gaps of a store that was just opened, by samples of its change records."""
        assert self._store is not None
        position = b""
        for sample in range(START_SAMPLES if last_commit_version > swept_to else 0):
            version = swept_to + (last_commit_version - swept_to) * sample // START_SAMPLES
            size = 0
            rows = self._store.iterate(max(position, changes_key(version)), CHANGES_END)
            for key, row in islice(rows, START_SAMPLE_ROWS):
                position = key + b"\0"
                _, keys, ends = read_changes(row)
                starts = zip(keys, (0, *ends), strict=False)
                deleted = [written for written, start in starts if row[start + ROW_HEAD_BYTES] not in (_SET, _CLEAR)]
                self._leads += deleted[::LEAD_SPACING]
                size += len(row)
                if size >= PENDING_BYTES_MAX:
                    break
        self._follow_leads(START_ROWS_MAX)

    def _follow_leads(self, rows_max: int) -> None:
        leads, self._leads = self._leads, []
        for lead in leads:
            if not bisect_right(self._bounds, lead) & 1:
                for rows in self._explore(lead, CURRENT, HISTORY):
                    rows_max -= rows
                    if rows_max <= 0:
                        return

    def _explore(self, key: bytes, begin: bytes, end: bytes) -> Iterator[int]:
        """
        Find the gap around a key, at least as far as two bounds; yields the rows of each slice.

        Safety: a slice reads the store as it is and takes in what it has found before anything else can happen.
        """
        bounds = self._bounds
        while (store := self._store) is not None:
            if self._pending:
                self._take_pending()
            first = last = bisect_right(bounds, key)
            low = high = key
            if first & 1:
                first, last = first - 1, last + 1
                low, high = bounds[first:last]
            floor = bounds[first - 1] if first else CURRENT
            ceiling = bounds[last] if last < len(bounds) else HISTORY
            below, stop = _tombstones(store.iterate(floor, low, reverse=True))
            low = floor if stop is None else stop + b"\0"
            above, stop = _tombstones(store.iterate(high, ceiling))
            high = ceiling if stop is None else stop
            joins_lower, joins_upper = first > 0 and low == floor, last < len(bounds) and high == ceiling
            rows = len(below) + len(above)
            if low == high or (first == last and rows < RUN_MIN and not joins_lower and not joins_upper):
                yield rows + 2 * JUMP_ROWS
                return
            self._add(low, high, below[::-RUN_MIN], above[::RUN_MIN])
            kept = bisect_right(bounds, key := low) & 1
            yield rows + 2 * JUMP_ROWS
            down = (joins_lower or len(below) == SLICE_ROWS) and low > begin
            up = (joins_upper or len(above) == SLICE_ROWS) and high < end
            if not kept or not (down or up):
                return

    # --- reading ------------------------------------------------------------------------------------------------------

    def bounds_at(self, version: Index) -> Sequence[bytes]:
        """Begin and end of some gaps of a version before a large clear, ascending."""
        return next((bounds for versions, bounds in reversed(self._before_clears) if version in versions), ())

    def rows(
        self, view: View, begin: bytes, end: bytes, version: Index, taken_at: Index, *, reverse: bool
    ) -> Iterator[tuple[bytes, bytes] | None]:
        """
        Rows of `current` in a view, but for most tombstones up to a version; None where the reader may pause.

        Args:
            view: The store as it was at some moment.
            begin: First key.
            end: The key after the last one.
            version: Keys that were deleted one by one above it are not left out.
            taken_at: Applied index of the view.
            reverse: From the end down.
        """
        needed: list[bytes] = []
        """Keys that were deleted above the version and up to `known`, ascending."""
        known, passed = min(version, taken_at), 0
        while begin < end:
            if self._pending:
                self._take_pending()
            if known < self._deleted_above or self._cleared_at > taken_at:
                yield from view.iterate(begin, end, reverse=reverse)
                return
            at = bisect_right(self._bounds, begin)
            if at & 1 or at < bisect_left(self._bounds, end):
                known = self._add_deleted(needed, known, begin, end)
                low, high = self._last_part(begin, end, needed) if reverse else self._first_part(begin, end, needed)
                passed += JUMP_ROWS
            else:
                low, high = begin, end
            for pair in view.iterate(low, high, reverse=reverse) if low < high else ():
                key, row = pair
                if row[0] != FLAG_TOMBSTONE or row_version(row) > version:
                    passed = 0
                    yield pair
                elif (passed := passed + 1) >= RUN_MIN:
                    passed = 0
                    yield None
                    for _ in self._explore(key, begin, end):
                        yield None
                    low, high = (key, high) if reverse else (low, key + b"\0")
                    break
            begin, end = (begin, low) if reverse else (high, end)

    def _add_deleted(self, keys: list[bytes], above: Index, begin: bytes, end: bytes) -> Index:
        """Add the keys of a range that were deleted above a version; returns the version up to which that goes."""
        if not self._deleted or (newest := row_version(self._deleted[-1])) <= above:
            return above
        latest = list(takewhile(pack_u64(above + 1).__le__, reversed(self._deleted)))
        if found := [key for key in _keys_of(latest) if begin <= key < end]:
            keys += found
            keys.sort()
        return newest

    def _first_part(self, begin: bytes, end: bytes, needed: Sequence[bytes]) -> tuple[bytes, bytes]:
        """The first part of a range that has to be read: up to the next gap, or a needed key in one."""
        bounds = self._bounds
        at = bisect_right(bounds, begin)
        if at & 1:
            place = bisect_left(needed, begin)
            if place < len(needed) and needed[place] < min(bounds[at], end):
                return needed[place], needed[place] + b"\0"
            begin, at = bounds[at], at + 1
        return begin, min(bounds[at], end) if at < len(bounds) else end

    def _last_part(self, begin: bytes, end: bytes, needed: Sequence[bytes]) -> tuple[bytes, bytes]:
        """The same from the end."""
        bounds = self._bounds
        at = bisect_left(bounds, end) - 1
        if not at & 1:
            place = bisect_left(needed, end) - 1
            if place >= 0 and needed[place] >= max(bounds[at], begin):
                return needed[place], needed[place] + b"\0"
            end, at = bounds[at], at - 1
        return max(bounds[at], begin) if at >= 0 else begin, end


def _tombstones(rows: Iterator[tuple[bytes, bytes]]) -> tuple[list[bytes], bytes | None]:
    """The keys of the tombstones with which some rows begin, a slice at most; and the key after them, if any."""
    keys: list[bytes] = []
    for key, row in rows:
        if row[0] != FLAG_TOMBSTONE or len(keys) == SLICE_ROWS:
            return keys, key
        keys.append(key)
    return keys, None


def _keys_of(records: Sequence[bytes]) -> list[bytes]:
    """The `current` keys of change records, in any order."""
    keys = [CURRENT_DEFAULT + each[CHANGE_DEFAULT_KEY_OFFSET:] for each in records if not each[CHANGE_FAMILY_OFFSET]]
    if len(keys) < len(records):
        keys += read_changes(b"".join([each for each in records if each[CHANGE_FAMILY_OFFSET]]))[1]
    return keys


def _size(keys: Sequence[bytes]) -> int:
    return sum(map(len, keys)) + KEY_OVERHEAD_BYTES * len(keys)
