"""
What a cache holds, oldest first; docs/formats/backends.md has the keys.

A writer only appends a row to the log, so writers never conflict. A sweep counts the new rows, and evicts from the
log's other end. The totals are kept by deadline, so an entry that expires leaves them by itself.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum_client.backends.values import _ttl_until
from kvorum_client.database import Versionstamp
from kvorum_client.tuples import pack, unpack
from kvorum_idl._clock import wall

if TYPE_CHECKING:
    from kvorum_client.database import AsyncTransaction

PAGE: Final = 200
WALK_KEYS: Final = 50
SPARED_MIN: Final = 10
STATE_TTL_S: Final = 30 * 86_400
_fields: Final[Any] = unpack


class Row(NamedTuple):
    """A write, or with the size 0 a delete."""

    stamp: Any
    name: str | bytes
    size: int
    until: float
    counts_until: float
    is_spared: bool


def note(book: AsyncTransaction, name: str | bytes, size: int, until: float, *, is_spared: bool = False) -> None:
    """Append a row. Its deadline is rounded by a sixteenth of the timeout at most, so that there are few totals."""
    ttl = _ttl_until(until)
    rounded = math.inf if ttl is None else until - until % 2.0 ** math.floor(math.log2(ttl / 16))
    book.set_versionstamped_key("log", pack((name, size, until, rounded, is_spared)), ttl=ttl)


class Ledger:
    """One sweep's view. All sweeps read the state, so only one of them commits. A missing state is counted anew."""

    def __init__(self, book: AsyncTransaction, state: bytes | None) -> None:
        self._book, self._state = book, state
        fields: Any = _fields(state) if state else (None, None, None, 0.0, 0, 0, 0)
        self._counted, self._evicted, self.walked, self.walks_at, self._mark, self._older, self._newer = fields[:7]
        self._totals = {until: (count, size) for until, count, size in fields[7:]}

    def save(self) -> None:
        """Write the state, if it has changed."""
        totals = [(until, *total) for until, total in self._totals.items() if until > wall() and total[0] > 0]
        ends = self._counted, self._evicted, self.walked, self.walks_at
        if (state := pack((*ends, self._mark, self._older, self._newer, *totals))) != self._state:
            self._book.set("state", state, ttl=STATE_TTL_S)

    async def _rows(self, after: Any) -> list[Row]:
        # Deleted rows slow a scan down, so each scan begins where the last one has ended.
        found = await self._book.snapshot.items("log", begin=after and ("log", after, True), limit=PAGE)
        return [Row(key[1], *_fields(value)) for key, value in found]

    def _count(self, row: Row, sign: int) -> None:
        count, size = self._totals.get(row.counts_until, (0, 0))
        self._totals[row.counts_until] = count + sign, size + sign * row.size

    def exceeds(self, entries: float, size: float) -> bool:
        """Whether the entries that have not expired are more than a budget."""
        now = wall()
        live = [total for until, total in self._totals.items() if until > now]
        return sum(total[0] for total in live) > entries or sum(total[1] for total in live) > size

    def retained_bytes(self, version: int, oldest_version: int) -> int:
        """What was written in the last one or two retentions."""
        if oldest_version >= self._mark:
            self._mark, self._older, self._newer = version, self._newer, 0
        return int(self._older + self._newer)

    async def _restamp(self, now: Versionstamp) -> None:
        """An import has brought rows of a cluster with higher versions. Append a page of them, and then count anew."""
        for row in (rows := await self._rows(now)):
            self._book.delete(("log", row.stamp))
            note(self._book, row.name, row.size, row.until, is_spared=row.is_spared)
        if len(rows) < PAGE:
            self._book.clear("entry")
            self._counted, self._evicted, self._mark, self._totals = None, None, 0, {}

    async def count_new(self, version: int) -> bool:
        """Count a page of new rows, each instead of its entry's former one; returns whether that was all."""
        if self._counted and self._counted > (now := Versionstamp(version.to_bytes(10))):
            await self._restamp(now)
            return False
        rows = await self._rows(self._counted)
        found = await self._book.get_many([("entry", row.name) for row in rows])
        latest = {row.name: row for row in map(Row._make, map(_fields, filter(None, found)))}
        for row in rows:
            if (former := latest.pop(row.name, None)) and former.stamp != row.stamp:
                self._count(former, -1)
                self._book.delete(("log", former.stamp))
            if row.size and row.until > wall():
                self._count(latest.setdefault(row.name, row), 1)
                self._book.set(("entry", row.name), pack(row), ttl=_ttl_until(row.until))
            else:
                self._book.delete_many([("log", row.stamp), ("entry", row.name)])
            self._counted, self._newer = row.stamp, self._newer + row.size
        return len(rows) < PAGE

    async def next_keys(self, tr: AsyncTransaction, start: str) -> list[Any]:
        """The next few keys of values whose names begin with ``start``; after the last ones, the first again."""
        span = tr.space.range("value", prefix=("value", start), begin=self.walked and (*self.walked, True))
        keys = [*map(tr.space.unpack, await tr.client.get_keys(*span, limit=WALK_KEYS))]
        self.walked = keys[-1] if len(keys) == WALK_KEYS else None
        return keys

    async def take_oldest(self, entries: float, size: float) -> list[str | bytes]:
        """Forget a page at most of what exceeds a budget; returns its names. Spared rows, if few, go to the end."""
        if not self.exceeds(entries, size):
            return []
        rows, taken = await self._rows(self._evicted), []
        if len(rows) < PAGE:  # the whole cache: a jump of the clock may have left the totals wrong
            self._totals = {}
            for row in rows:
                self._count(row, 1)
        spares = sum(row.is_spared for row in rows) <= max(SPARED_MIN, len(rows) / 2)
        for row in rows:
            if not self.exceeds(entries, size):
                break
            self._evicted = row.stamp
            if not (spares and row.is_spared):
                self._count(row, -1)
                self._book.delete_many([("log", row.stamp), ("entry", row.name)])
                taken.append(row.name)
            elif size >= 0:  # a budget below 0 is that of a store at its quota, which takes only deletes
                note(self._book, row.name, row.size, row.until, is_spared=True)
        return taken
