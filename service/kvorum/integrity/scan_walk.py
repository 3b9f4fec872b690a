"""Takes one store through one scan, so slowly that clients hardly notice."""

from __future__ import annotations

import asyncio
from contextlib import closing
from functools import partial
from typing import TYPE_CHECKING, Final

from kvorum.statemachine.upkeep.pieces import END, Piece, Tails

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from kvorum.core.ports import View
    from kvorum.integrity.scan_ports import Files, Host
    from kvorum.storage.table_spans import TableSpan

SLICE_S: Final = 0.0005
"""How long the scan holds the event loop at a time."""

PAUSE_FACTOR: Final = 6
PAUSE_S_MAX: Final = 5.0
"""A pause is this many times as long as the work before it. So a slow disk or processor slows the scan down too."""

NAP_S: Final = 0.02
"""How often a long pause looks whether the view must go."""

VIEW_S: Final = 3.0
"""A piece ends after this time, even if it is not full."""

AHEAD_BYTES: Final = 128 * 1024 * 1024
"""A thread fetches so much of the tables ahead of the rows, so that the event loop does not wait for the disk."""


class Walk:
    """Call `prepare` and `read` in turn. Both call ``on_wake`` after each pause, which may raise to interrupt them."""

    def __init__(self, files: Files, host: Host, on_wake: Callable[[], None]) -> None:
        self._files = files
        self._host = host
        self._stopwatch = host.stopwatch
        self._on_wake = on_wake
        self.tails = Tails()
        self.began_at = self._woke_at = self._stopwatch()
        self._rested_at = self.began_at
        self._has_checked_files = False
        self._tables: list[TableSpan] = []
        self._unread: set[TableSpan] = set()
        """The tables that are older than the walk, and have not come from the disk yet."""
        self._fetched: set[TableSpan] = set()
        self._fetched_from = self._halfway = self._horizon = b""
        """The beginning, the middle and the end of the keys whose tables are fetched."""
        self._full_at: bytes | None = None
        """Where the last piece has ended, if it was full."""
        self._limit = END

    def share_before(self, position: bytes) -> float:
        """An estimate of how much of the store lies before a key. A table that spans the key counts half."""
        begun = sum(table.size for table in self._tables if table.first_key < position)
        passed = sum(table.size for table in self._tables if table.last_key < position)
        return (begun + passed) / 2 / max(1, sum(table.size for table in self._tables))

    async def prepare(self, begin: bytes) -> None:
        """Do all that waits for the disk before a piece, and needs no view."""
        await self._rest()
        if not self._has_checked_files:
            await self._in_thread(self._files.check())
            self._unread = set(await self._host.in_thread(self._files.tables))
            await self._empty_cache()
            self._has_checked_files = True
        if self._must_fetch(begin):
            await self._fetch_from(begin)
        self._limit = self._horizon

    async def _empty_cache(self) -> None:
        with closing(self._files.empty_cache()) as steps:
            for _ in steps:
                self._count_work()
                await self._rest()

    def end_piece_at(self, key: bytes) -> None:
        """A peer has stopped at this key, so nobody will ask for the rows beyond."""
        self._limit = min(self._limit, key)

    async def read(self, view: View, begin: bytes) -> Piece:
        """Read a piece until it is full or its view must go. The caller closes the view then."""
        self._wake()
        self.tails.note(view, begin)
        with closing(Piece(view, begin)) as piece:
            await self._read_slices(piece)
        self._full_at = piece.reached if piece.is_full else None
        self._count_work()
        return piece

    async def _read_slices(self, piece: Piece) -> None:
        deadline, table_bytes = self._stopwatch() + VIEW_S, self._files.table_bytes()

        def view_must_go() -> bool:
            """A view keeps the tables that a compaction replaces, and writes may need their space."""
            return self._stopwatch() >= deadline or self._files.table_bytes() != table_bytes

        # Sessions need many slices before their first row. As many must follow, or a busy store would stop the scan.
        slices_owed = 0
        while not piece.is_full and piece.reached < self._limit:
            self._count_work()
            await self._rest(unless=view_must_go)
            piece.read(self._limit, self._stopwatch, self._woke_at + SLICE_S)
            slices_owed += 1 if piece.reached == piece.begin else -1
            if slices_owed < 0 and view_must_go():
                return

    def _must_fetch(self, begin: bytes) -> bool:
        """Tables that were written since the last fetch are in the page cache already."""
        if not self._fetched_from <= begin < self._horizon:
            return True
        # The first node at its horizon cuts the piece short for all. So all fetch at once, and not one after the other.
        return begin != self._full_at and begin >= self._halfway

    async def _fetch_from(self, begin: bytes) -> None:
        self._tables = await self._host.in_thread(self._files.tables)
        wanted, horizon = _tables_ahead(self._tables, begin, AHEAD_BYTES)
        for table in wanted:
            if table not in self._fetched:
                await self._in_thread(self._files.fetch(table, anew=table in self._unread))
                self._unread.discard(table)
        self._fetched, self._fetched_from, self._horizon = set(wanted), begin, horizon
        _, self._halfway = _tables_ahead(self._tables, begin, AHEAD_BYTES / 2)
        self._count_work()
        await self._rest()

    async def _in_thread(self, steps: Generator[int]) -> None:
        with closing(steps):
            while await self._host.in_thread(partial(next, steps, None)) is not None:
                self._count_work()
                await self._rest()

    def _count_work(self) -> None:
        """All time since waking counts as work: the way to a thread and back costs more than a small read."""
        now = self._stopwatch()
        owed_s = max(0.0, self._rested_at - self._woke_at) + PAUSE_FACTOR * (now - self._woke_at)
        self._rested_at = now + min(owed_s, PAUSE_S_MAX)

    async def _rest(self, unless: Callable[[], bool] = lambda: False) -> None:
        """Pause for the work so far. A later pause makes up for what ``unless`` cuts off."""
        nap_s = NAP_S
        while nap_s == NAP_S:
            nap_s = 0 if unless() else min(self._rested_at - self._stopwatch(), NAP_S)
            await asyncio.sleep(nap_s)
            self._wake()

    def _wake(self) -> None:
        self._on_wake()
        self._woke_at = self._stopwatch()


def _tables_ahead(tables: list[TableSpan], begin: bytes, size: float) -> tuple[list[TableSpan], bytes]:
    """The tables that span a key, and ``size`` bytes of the next ones; and the key from which more are needed."""
    wanted: list[TableSpan] = []
    ahead_bytes = 0
    for table in tables:
        if ahead_bytes >= size:
            return wanted, table.first_key
        if table.last_key >= begin:
            wanted.append(table)
        if table.first_key > begin:
            ahead_bytes += table.size
    return wanted, END
