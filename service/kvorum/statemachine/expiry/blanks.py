"""
Ranges of `current` whose keys are overdue or deleted, so that only the first read of a backlog looks at each of them.

Like `reads.gaps`, they are in this node's memory, are found in the store as it is now, and are cut when a key is set.
But the rows in them may still have values, which earlier versions show. So a blank holds from a version on.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.statemachine.rows.layout import FLAG_TOMBSTONE, KIND_SET, ROW_HEAD_BYTES, read_changes, row_version

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator, Sequence

    from kvorum.core.ids import Index
    from kvorum.core.ports import View
    from kvorum.statemachine.expiry.overdue import Hidden

RUN_MIN: Final = 16
"""Missing keys in a row that are worth a blank."""

SLICE_ROWS: Final = 512
"""Rows by which a blank grows between two yields: two milliseconds."""

BLANKS_BYTES_MAX: Final = 4 * 1024 * 1024
"""When blanks of so much memory were made, some 15,000, all are forgotten."""

BLANK_OVERHEAD_BYTES: Final = 200

_begin: Final = attrgetter("begin")
_end: Final = attrgetter("end")

type _Rows = Iterator[tuple[bytes, bytes] | None]


class _Blank(NamedTuple):
    """No key with begin <= key < end has had a value at the version ``since``, or at a later one."""

    begin: bytes
    end: bytes
    since: Index


class Blanks:
    """The blanks of one store."""

    def __init__(self, store: View, has_all_rows_since: Callable[[Index], bool]) -> None:
        """``has_all_rows_since`` tells whether each key that has had a value since a version still has a row."""
        self._store: View | None = store
        self._has_all_rows_since = has_all_rows_since
        self.known: list[_Blank] = []
        """Ascending; no two overlap. While there are any, `note` must hear of every change."""
        self._bytes = 0

    def retire(self) -> None:
        """The store is about to be closed: reads under way keep what is known, and nothing is added."""
        self._store = None

    def note(self, records: Sequence[bytes], *, has_backlog: bool) -> None:
        """Hear of the change records of a group that was written."""
        if not has_backlog or self._bytes > BLANKS_BYTES_MAX:
            self.known, self._bytes = [], 0
            return
        for key in read_changes(b"".join([each for each in records if each[ROW_HEAD_BYTES] == KIND_SET[0]]))[1]:
            if (at := self._place_of(key)) is not None:
                blank = self.known[at]
                self.known[at : at + 1] = blank._replace(end=key), blank._replace(begin=key + b"\0")
                self._bytes += 2 * len(key) + BLANK_OVERHEAD_BYTES

    def rows(self, view: View, rows: _Rows, hidden: Hidden, begin: bytes, end: bytes, *, reverse: bool) -> _Rows:
        """`Hidden.left_out` for the rows of a view between two bounds, without most of the keys that it leaves out."""
        while (blank := (yield from self._rows_before_blank(rows, hidden, begin, end, reverse=reverse))) is not None:
            begin, end = (begin, blank.begin) if reverse else (blank.end, end)
            rows = view.iterate(begin, end, reverse=reverse)
            yield None

    def _rows_before_blank(
        self, rows: _Rows, hidden: Hidden, begin: bytes, end: bytes, *, reverse: bool
    ) -> Generator[tuple[bytes, bytes] | None, None, _Blank | None]:
        run: list[bytes] = []
        for found in hidden.left_out(rows):
            yield found
            if found is None:
                continue
            key, row = found
            if row[0] != FLAG_TOMBSTONE or row_version(row) > hidden.version:
                run.clear()
                continue
            run.append(key)
            if len(run) == RUN_MIN:
                self._explore(hidden, *((begin, run[0] + b"\0") if reverse else (run[0], end)), reverse=reverse)
                run.clear()
            if (at := self._place_of(key)) is not None and self.known[at].since <= hidden.version:
                return self.known[at]
        return None

    def _place_of(self, key: bytes) -> int | None:
        """The index of the blank that holds a key."""
        at = bisect_right(self.known, key, key=_end)
        return at if at < len(self.known) and self.known[at].begin <= key else None

    def _explore(self, hidden: Hidden, begin: bytes, end: bytes, *, reverse: bool) -> None:
        """Make a blank of the keys with which a range begins, or ends: one slice, and only up to the next blank."""
        if (store := self._store) is None or not self._has_all_rows_since(hidden.version):
            return
        begin, end = self._before_next_blank(begin, end, reverse=reverse)
        for count, (key, row) in enumerate(store.iterate(begin, end, reverse=reverse)):
            if count == SLICE_ROWS or not hidden.stays_missing(store, key, row):
                begin, end = (key + b"\0", end) if reverse else (begin, key)
                break
        if begin < end:
            self._add(_Blank(begin, end, hidden.version))

    def _before_next_blank(self, begin: bytes, end: bytes, *, reverse: bool) -> tuple[bytes, bytes]:
        known = self.known
        if reverse:
            at = bisect_left(known, end, key=_begin)
            return max(begin, known[at - 1].end) if at else begin, end
        at = bisect_right(known, begin, key=_end)
        return begin, min(end, known[at].begin) if at < len(known) else end

    def _add(self, blank: _Blank) -> None:
        """Insert a blank. A reader that goes on extends its last one."""
        known, at = self.known, bisect_right(self.known, blank.begin, key=_end)
        if at and known[at - 1][1:] == (blank.begin, blank.since):
            known[at - 1] = known[at - 1]._replace(end=blank.end)
        elif at < len(known) and (known[at].begin, known[at].since) == blank[1:]:
            known[at] = known[at]._replace(begin=blank.begin)
        else:
            known.insert(at, blank)
            self._bytes += len(blank.begin) + len(blank.end) + BLANK_OVERHEAD_BYTES
