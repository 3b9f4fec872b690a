"""
What a cache holds, oldest first; docs/internals/formats/backends.md has the keys.

A writer only appends a row to the log, so writers never conflict. A sweep counts the new rows, and evicts from the
log's other end. The totals are kept by deadline, so an entry that expires leaves them by itself.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Self

from kvorum_client.backends._caches.durable.budget import SMALL_BYTES, TINY_BYTES
from kvorum_client.backends.values import _ttl_until
from kvorum_client.database import Versionstamp
from kvorum_client.tuples import pack, unpack
from kvorum_idl.clock import wall

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum_client.backends._caches.durable.budget import Budget
    from kvorum_client.database import AsyncTransaction

PAGE: Final = 200
"""So many rows are counted, and so many evicted, in one transaction."""
ROW_BYTES: Final = 200
"""What an entry counts beside its name and value."""
SPARED_MIN: Final = 10
"""So many entries of a page always count as few."""
DEADLINE_STEPS: Final = 16
"""A deadline is rounded by at most one part in so many of its timeout, so that there are few totals."""
STATE_TTL_S: Final = 30 * 86_400
STAMP_BYTES: Final = 10
LAST_IN_COMMIT: Final = 0xFFFF

_fields: Final[Any] = unpack


class Row(NamedTuple):
    """A write, or with the size 0 a delete."""

    stamp: Any
    name: str | bytes
    size: int
    until: float
    counts_until: float
    is_spared: bool


@dataclass
class State:
    """What one sweep leaves for the next. The fields are stored in this order."""

    counted: Any = None
    """The stamp of the last row that was counted."""
    evicted: Any = None
    """The stamp of the last row that eviction has passed."""
    walked: Any = None
    """The key after which the search for entries without a row goes on."""
    walks_at: float = 0.0
    mark: int = 0
    """A version that divides the recent bytes into `older` and `newer`."""
    older: int = 0
    newer: int = 0
    totals: dict[float, tuple[int, int]] = field(default_factory=dict)
    """The number and the size of the entries that count until each rounded deadline."""

    @classmethod
    def unpacked(cls, stored: bytes) -> Self:
        """The opposite of `packed`."""
        counted, evicted, walked, walks_at, mark, older, newer, *totals = _fields(stored)
        by_deadline = {until: (count, size) for until, count, size in totals}
        return cls(counted, evicted, walked, walks_at, mark, older, newer, by_deadline)

    def packed(self) -> bytes:
        """As it is stored, without the totals that have ended."""
        now = wall()
        totals = [(until, count, size) for until, (count, size) in self.totals.items() if until > now and count > 0]
        places = self.counted, self.evicted, self.walked, self.walks_at
        return pack((*places, self.mark, self.older, self.newer, *totals))


def size_of(name: str | bytes, length: int) -> int:
    """What an entry counts towards the budget."""
    return ROW_BYTES + len(name) + length


def note(book: AsyncTransaction, name: str | bytes, size: int, until: float, *, is_spared: bool = False) -> None:
    """Append a row."""
    ttl = _ttl_until(until)
    counts_until = math.inf
    if ttl is not None:
        step_s = 2.0 ** math.floor(math.log2(ttl / DEADLINE_STEPS))
        counts_until = until - until % step_s
    book.set_versionstamped_key("log", pack((name, size, until, counts_until, is_spared)), ttl=ttl)


def _last_stamp_of(version: int) -> Versionstamp:
    """The highest stamp of a version: the rows of one commit differ only in the second field."""
    return Versionstamp(version.to_bytes(STAMP_BYTES), LAST_IN_COMMIT)


def _total_size(rows: Sequence[Row]) -> int:
    return sum(row.size for row in rows)


def _marked_if_few(rows: Sequence[Row]) -> set[Row]:
    """The rows of a page that are marked as spared; none if they are many."""
    marked = {row for row in rows if row.is_spared}
    return marked if len(marked) <= max(SPARED_MIN, len(rows) / 2) else set()


class Ledger:
    """One transaction's view. All sweeps read the state, so only one commits. A missing state is counted anew."""

    def __init__(self, book: AsyncTransaction, stored: bytes | None) -> None:
        self._book, self._stored = book, stored
        self.state = State.unpacked(stored) if stored else State()
        self.spared: list[str | bytes] = []
        """The names whose rows `take_oldest` has moved to the log's end."""

    def save(self) -> None:
        """Write the state, if it has changed."""
        packed = self.state.packed()
        if packed != self._stored:
            self._book.set("state", packed, ttl=STATE_TTL_S)

    async def _rows_after(self, stamp: Any, limit: int) -> list[Row]:
        # Deleted rows slow a scan down, so each scan begins where the last one has ended.
        begin = None if stamp is None else ("log", stamp, True)
        found = await self._book.snapshot.items("log", begin=begin, limit=limit)
        return [Row(key[1], *_fields(value)) for key, value in found]

    # --- counting -----------------------------------------------------------------------------------------------------

    def has_counted(self, version: int) -> bool:
        """Whether a row that is newer than a version has been counted."""
        return self.state.counted is not None and self.state.counted > _last_stamp_of(version)

    def exceeds(self, budget: Budget) -> bool:
        """Whether the entries that have not expired are more than a budget."""
        entries, size = self.held()
        return entries > budget.entries or size > budget.size

    def held(self) -> tuple[int, int]:
        """The number and the size of the entries that have not expired."""
        now = wall()
        live = [total for until, total in self.state.totals.items() if until > now]
        return sum(count for count, _ in live), sum(size for _, size in live)

    def _count(self, row: Row, sign: int) -> None:
        count, size = self.state.totals.get(row.counts_until, (0, 0))
        self.state.totals[row.counts_until] = count + sign, size + sign * row.size

    async def count_new(self, version: int, oldest_version: int) -> bool:
        """Count a page of new rows; returns whether that was all. The store's history begins at ``oldest_version``."""
        state, oldest = self.state, _last_stamp_of(oldest_version)
        if state.counted is not None and state.counted <= oldest:  # after a pause, nothing is recent any more
            state.older = state.newer = 0
        rows = await self._rows_after(state.counted, PAGE)
        await self._replace_former_rows(rows)
        state.newer += sum(row.size for row in rows if row.stamp > oldest)
        if rows:
            state.counted = rows[-1].stamp
        if len(rows) == PAGE:
            return False
        state.newer = max(state.newer, 0)  # a row of `adopt` may have expired before it was counted
        if oldest_version >= state.mark:
            state.mark, state.older, state.newer = version, state.newer, 0
        return True

    async def _replace_former_rows(self, rows: Sequence[Row]) -> None:
        """Count each row instead of its entry's former one."""
        found = await self._book.get_many([("entry", row.name) for row in rows])
        formers = [Row(*_fields(stored)) for stored in found if stored]
        latest = {former.name: former for former in formers}
        for row in rows:
            former = latest.pop(row.name, None)
            if former is not None and former.stamp != row.stamp:
                self._count(former, -1)
                self._book.delete(("log", former.stamp))
            if row.size and row.until > wall():
                latest[row.name] = row
                self._count(row, 1)
                self._book.set(("entry", row.name), pack(row), ttl=_ttl_until(row.until))
            else:
                self._forget(row)

    def _forget(self, row: Row) -> None:
        self._book.delete_many([("log", row.stamp), ("entry", row.name)])

    @property
    def recent_bytes(self) -> int:
        """What was written in the last one or two retentions."""
        return max(0, self.state.older + self.state.newer)

    def add_recent(self, size: int) -> None:
        """Count writes whose rows have expired before a sweep."""
        self.state.newer += size

    # --- entries that no write of this cluster has noted --------------------------------------------------------------

    async def lack_rows(self, names: Sequence[str]) -> list[str]:
        """Return the names, among the given ones, that have no counted row."""
        found = await self._book.get_many([("entry", name) for name in names])
        return [name for name, stored in zip(names, found, strict=True) if stored is None]

    def adopt(self, name: str | bytes, size: int, until: float, *, is_spared: bool) -> None:
        """Append a row for a value that is stored already. The value takes no new space, so it is no recent write."""
        note(self._book, name, size, until, is_spared=is_spared)
        self.state.newer -= size  # `count_new` will add it

    async def take_imported(self, version: int, limit: int) -> list[Row]:
        """Delete rows from a cluster with higher versions. After the last ones, the whole log is counted anew."""
        rows = await self._rows_after(_last_stamp_of(version), limit)
        self._book.delete_many([("log", row.stamp) for row in rows])
        if len(rows) < limit:
            self._book.clear("entry")
            self.state = State(newer=min(self.state.newer, 0))
        return rows

    # --- evicting -----------------------------------------------------------------------------------------------------

    async def take_oldest(self, budget: Budget) -> list[str | bytes]:
        """Forget at most a page of what exceeds a budget; returns the names. Spared rows move to the log's end."""
        if not self.exceeds(budget):
            return []
        rows = await self._rows_after(self.state.evicted, PAGE)
        if len(rows) < PAGE:  # the whole cache: a jump of the clock may have left the totals wrong
            self.state.totals = {}
            for row in rows:
                self._count(row, 1)
        spared, taken = self._to_spare(rows, budget), []
        for row in rows:
            if not self.exceeds(budget):
                break
            self.state.evicted = row.stamp
            if row in spared:
                note(self._book, row.name, row.size, row.until, is_spared=row.is_spared)
                self.spared.append(row.name)
            else:
                self._count(row, -1)
                self._forget(row)
                taken.append(row.name)
        return taken

    def _to_spare(self, rows: Sequence[Row], budget: Budget) -> set[Row]:
        """The rows of a page that may be locks, rate limits or throttles, if enough others can go instead."""
        entries, _ = self.held()
        if budget.is_cut and entries <= budget.entries:  # only bytes are short, and small entries free few of them
            for length in (SMALL_BYTES, TINY_BYTES):
                small = [row for row in rows if row.size <= size_of(row.name, length)]
                if _total_size(small) <= _total_size(rows) / 2:
                    return {*small}
        return _marked_if_few(rows)

    async def take_page(self) -> list[str | bytes]:
        """Forget the oldest page but for its spared rows, with deletes alone; returns the names."""
        rows = await self._rows_after(None, PAGE)
        taken = {*rows} - _marked_if_few(rows)
        for row in taken:
            self._forget(row)
        return [row.name for row in taken]
