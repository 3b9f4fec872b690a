"""The conflict with a key that has expired since the read version, and is not deleted yet (`expiry.overdue`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.statemachine.expiry.expiry import DEADLINE_KEY_AT, DEADLINE_PREFIX, SLICE_ROWS
from kvorum.statemachine.expiry.overdue import is_overdue
from kvorum.statemachine.rows.layout import CURRENT, pack_u64

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum.core.ids import Index
    from kvorum.core.ports import View
    from kvorum.statemachine.expiry.expiry import Lifetimes
    from kvorum.statemachine.reads.recent import ReadSet


class RanOut:
    """Two searches for a key that a transaction has seen and that is overdue now. Both give the same verdict."""

    def __init__(self, lifetimes: Lifetimes, view: View, read: ReadSet, read_version: Index) -> None:
        self._lifetimes = lifetimes
        self._view = view
        self._read = read
        self._seen = lifetimes.backlog_at(view, read_version)
        """What the transaction has missed already."""

    def by_keys(self) -> Iterator[bool | None]:
        """The verdict by the rows of all keys that were read; None between slices."""
        backlog, get = self._lifetimes.backlog, self._view.get
        for count, (key, row) in enumerate(self._rows_read(), 1):
            if is_overdue(backlog, get, key, row) and not is_overdue(self._seen, get, key, row):
                yield True
            if count % SLICE_ROWS == 0:
                yield None
        yield False

    def _rows_read(self) -> Iterator[tuple[bytes, bytes | None]]:
        for key in self._read.keys:
            yield key, self._view.get(key)
        for begin, end in zip(self._read.begins, self._read.ends, strict=True):
            yield begin, None  # an empty range is work too
            yield from self._view.iterate(begin, end)

    def by_deadlines(self) -> Iterator[bool | None]:
        """The verdict by all deadlines that have passed since the read version; None between slices."""
        backlog, get = self._lifetimes.backlog, self._view.get
        begin = max(self._lifetimes.looked_to, DEADLINE_PREFIX + pack_u64(self._seen.clock_ms + 1))
        rows = self._view.iterate(begin, DEADLINE_PREFIX + pack_u64(backlog.clock_ms + 1))
        for count, (row, _) in enumerate(rows, 1):
            key = CURRENT + row[DEADLINE_KEY_AT:]
            if self._read.holds((key,)) and is_overdue(backlog, get, key, get(key)):
                yield True
            if count % SLICE_ROWS == 0:
                yield None
        yield False
