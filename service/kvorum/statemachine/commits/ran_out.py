"""Finds out whether a transaction has read a key that has expired, and is not deleted yet (`expiry.overdue`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.statemachine.expiry.expiry import DEADLINE_KEY_AT, DEADLINE_PREFIX, EXPIRES_PREFIX, SLICE_ROWS
from kvorum.statemachine.expiry.overdue import is_overdue
from kvorum.statemachine.rows.layout import CURRENT, pack_u64

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Iterator

    from kvorum.core.ports import View
    from kvorum.statemachine.expiry.expiry import Backlog, Lifetimes
    from kvorum.statemachine.reads.recent import ReadSet


class RanOut:
    """Three searches for a key that a transaction has read and that is overdue now. All give the same verdict."""

    def __init__(
        self, lifetimes: Lifetimes, view: View, read: ReadSet, written: Container[bytes], excepted: Backlog
    ) -> None:
        """Keys that the group has ``written`` don't count, nor do those of the backlog ``excepted``."""
        self._lifetimes = lifetimes
        self._view = view
        self._read = read
        self._written = written
        self._excepted = excepted

    def searches(self) -> list[Iterator[bytes | None]]:
        """
        Each gives None between slices, then such a key, or b"". Which of them is short depends on the data.

        All go backwards, because a commit waits for the key that is deleted last.
        """
        return [*map(self._verdict, (self._by_keys(), self._by_timed_keys(), self._by_deadlines()))]

    def _verdict(self, suspects: Iterable[bytes | None]) -> Iterator[bytes | None]:
        """A search gives the keys that may be overdue, and None for each other row that it has looked at."""
        backlog, get = self._lifetimes.backlog, self._view.get
        for count, key in enumerate(suspects, 1):
            if key is not None and key not in self._written:
                row = get(key)
                if is_overdue(backlog, get, key, row) and not is_overdue(self._excepted, get, key, row):
                    yield key
            if count % SLICE_ROWS == 0:
                yield None
        yield b""

    def _by_keys(self) -> Iterator[bytes | None]:
        yield from self._read.keys
        for begin, end in zip(self._read.begins, self._read.ends, strict=True):
            yield None  # an empty range is work too
            yield from (key for key, _ in self._view.iterate(begin, end, reverse=True))

    def _by_timed_keys(self) -> Iterator[bytes | None]:
        yield from self._read.keys
        clock = pack_u64(self._lifetimes.backlog.clock_ms)
        for begin, end in zip(self._read.begins, self._read.ends, strict=True):
            yield None
            for row, deadline in self._view.iterate(EXPIRES_PREFIX + begin[1:], EXPIRES_PREFIX + end[1:], reverse=True):
                yield CURRENT + row.removeprefix(EXPIRES_PREFIX) if deadline <= clock else None

    def _by_deadlines(self) -> Iterator[bytes | None]:
        begin = max(self._lifetimes.looked_to, DEADLINE_PREFIX + pack_u64(self._excepted.clock_ms + 1))
        end = DEADLINE_PREFIX + pack_u64(self._lifetimes.backlog.clock_ms + 1)
        for row, _ in self._view.iterate(begin, end, reverse=True):
            key = CURRENT + row[DEADLINE_KEY_AT:]
            yield key if self._read.holds((key,)) else None
