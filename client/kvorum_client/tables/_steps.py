"""Reads or deletes a range of records in steps, so that its size does not matter."""

from __future__ import annotations

import itertools
from bisect import bisect
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum_client.tables import _writing
from kvorum_client.tables._pages import gap_after
from kvorum_client.tables._walks import BATCH_BYTES, entry_bytes
from kvorum_client.tables._writing import Write

if TYPE_CHECKING:
    from kvorum_client._transactions.transaction import Transaction
    from kvorum_client.tables._pages import Span
    from kvorum_client.tables._ranges import Range
    from kvorum_client.tables._reading import Found
    from kvorum_client.tables._stored import Definition, Reads

FIRST_RECORDS: Final = 100
RECORDS_MAX: Final = 1000
BYTES: Final = 2**20
"""A later step takes about so much, if its records are like those of the step before."""


class _Position(NamedTuple):
    span: Span | None
    """None before the first step."""
    gap: bytes | None
    """None before the first step, and after the last."""
    records: int


class Steps[R]:
    """
    Goes through a range, up to the last key that the first step sees.

    A step may run again, as a transaction does. So only `advance` moves the position.
    """

    def __init__(self, selected: Range[R], *, reverse: bool = False) -> None:
        self._range, self._reverse = selected, reverse
        self._at = self._next = _Position(None, None, FIRST_RECORDS)

    @property
    def is_over(self) -> bool:
        """Whether the last step is done."""
        return self._at.span is not None and self._at.gap is None

    def advance[T](self, result: T) -> T:
        """Go behind the step that has given this result."""
        self._at = self._next
        return result

    async def read(self, tr: Reads) -> list[R]:
        """The records of the next step."""
        selected, (defined, _, found) = self._range, await self._fetch(tr)
        return selected.records.reading(selected.place, defined, selected.spec).page(found).items

    async def delete(self, tr: Transaction, reads: Reads) -> int:
        """Delete the records of the next step, and return how many. A change of one of them makes ``tr`` conflict."""
        place, (defined, keys, found) = self._range.place, await self._fetch(reads)
        definition = place.defined(defined, self._range.spec)
        planned = [*map(self._deletion, found)]
        if (taken := self._fitting(definition, planned)) < len(planned):
            self._next = self._next._replace(gap=gap_after(keys[taken - 1], reverse=False), records=taken)
        writes = [*filter(None, planned[:taken])]
        for key in (place.definition, *(place.records + each.key for each in writes)):
            tr.add_read_conflict_key(key)
        await _writing.write(tr, place, definition.indexes.values(), writes, {})
        return len({each.key for each in writes})

    async def _fetch(self, tr: Reads) -> tuple[bytes | None, list[bytes], list[Found]]:
        """The stored definition, the keys of the next step, and their records."""
        if self._next is not self._at:  # the step runs again: fewer records conflict less often
            self._at = self._at._replace(records=max(self._at.records // 2, 1))
        span, gap, records = self._at.span or await self._range.span(tr), self._at.gap, self._at.records
        pairs = await self._range.pairs(tr, span, gap, records, reverse=self._reverse)
        gap = gap_after(pairs[-1].key, reverse=self._reverse) if len(pairs) == records else None
        if gap and self._at.span is None:
            span = await span.until_its_last_key(tr, reverse=self._reverse)
        defined, found = await self._range.fetch(tr, pairs)
        fitting = len(found) * BYTES // (1 + sum(len(stored or b"") for _, _, stored in found))
        self._next = _Position(span, gap, max(min(fitting, 10 * records, RECORDS_MAX), 1))
        return defined, [pair.key for pair in pairs], found

    def _deletion(self, found: Found) -> Write | None:
        """An entry counts only if its record has those values. A damaged record may have any."""
        (entry, key, stored), spec = found, self._range.spec
        row = self._range.records.shape.decode(stored)
        is_selected = stored is not None and (not spec or not row or self._range.place.owns(spec, entry, key, row))
        return Write(key, row, None) if is_selected else None

    def _fitting(self, definition: Definition, planned: list[Write | None]) -> int:
        """How many of the deletions one commit can take. That is at least one."""
        specs, stem = definition.indexes.values(), len(self._range.place.records)
        sizes = (
            sum(entry_bytes(spec, each, stem + len(each.key)) for spec in specs) if each else 0 for each in planned
        )
        return max(bisect([*itertools.accumulate(sizes)], BATCH_BYTES), 1)
