"""The records that some values and bounds select, by their keys or through an index."""

from __future__ import annotations

import itertools
from typing import TYPE_CHECKING, Final, cast

from kvorum_client._calls.batches import key_pages
from kvorum_client.database.values.pages import read_page
from kvorum_client.subspace import BEHIND_ALL
from kvorum_client.tables._pages import Span, gap_after
from kvorum_client.tables._rows import ITEMS
from kvorum_client.tables._stored import pointed

if TYPE_CHECKING:
    from collections.abc import Awaitable, Sequence

    from kvorum_client._transactions.transaction import Transaction
    from kvorum_client.results import KeyValue
    from kvorum_client.tables._lookups import Lookup
    from kvorum_client.tables._pages import Page
    from kvorum_client.tables._reading import Found
    from kvorum_client.tables._records import Records
    from kvorum_client.tables._stored import Place, Reads, Spec

_SIEVED_ENTRIES: Final = 100
"""So many entries of an index on a list are read at least, because few of them may count."""


class Range[R]:
    """What one call selects. ``index`` is None for the order of the keys."""

    def __init__(
        self,
        records: Records[R],
        place: Place,
        index: tuple[Spec, Sequence[Lookup]] | None,
        values: Sequence[object],
        bounds: tuple[object, object],
    ) -> None:
        self.records, self.place = records, place
        self.spec = index[0] if index else None
        lookups = index[1] if index else records.key.fields
        names = self.spec.fields if self.spec else place.key_fields
        has_bounds = any(each is not None for each in bounds)
        if len(values) + has_bounds > len(names):
            what = "an index on" if self.spec else "the key"
            msg = f"too many values for {what} {', '.join(names)}; bounds are for the next field"
            raise TypeError(msg)
        self.is_whole = not (values or has_bounds)
        self._repeats = any(name.endswith(ITEMS) for name in names[len(values) :])
        """Whether a record may have several entries in the range."""
        self._spans = _spans(place.prefix + self.spec.name if self.spec else place.records, lookups, values, bounds)

    async def span(self, tr: Reads) -> Span:
        """Return the span of the first spelling of the values that a record has, or else the last one, unchecked."""
        if self.spec is None:  # `fetch` needs it anyway, and a range brings TTLs only if it is not the first read
            await tr.get(self.place.definition)
        for span in self._spans[:-1]:
            if await tr.get_range(span.stem, span.stem + BEHIND_ALL, limit=1):
                return span
        return self._spans[-1]

    async def only(self, tr: Reads) -> R | None:
        """The record of a unique index that has a value for each field."""
        holder = await tr.get(entry := (await self.span(tr)).stem)
        defined, found = await self.fetch(tr, [(entry, holder)] if holder else [])
        return next(iter(self.records.reading(self.place, defined, self.spec).page(found).items), None)

    async def page(self, tr: Reads, limit: int, after: str | None, *, reverse: bool, skips: bool) -> Page[R]:
        """One page of the records."""
        span = await self.span(tr)

        def read(gap: bytes | None, size: int) -> Awaitable[list[KeyValue]]:
            return self.pairs(tr, span, gap, size, reverse=reverse)

        pairs, cursor = await read_page(span.stem, read, limit, after, reverse=reverse)
        defined, found = await self.fetch(tr, pairs)
        return self.records.reading(self.place, defined, self.spec).page(found, cursor, skips=skips)

    async def pairs(self, tr: Reads, span: Span, gap: bytes | None, size: int, *, reverse: bool) -> list[KeyValue]:
        """Like `Span.read`, but with one pair for each record."""
        if not self._repeats:
            return await span.read(tr, gap, size, reverse=reverse)
        kept: list[KeyValue] = []
        while len(kept) < size:
            pairs = await span.read(tr, gap, step := max(size, _SIEVED_ENTRIES), reverse=reverse)
            kept += await self._first_entries(tr, span, pairs)
            if len(pairs) < step:
                break
            gap = gap_after(pairs[-1].key, reverse=reverse)
        return kept[:size]

    async def fetch(self, tr: Reads, pairs: Sequence[tuple[bytes, bytes]]) -> tuple[bytes | None, list[Found]]:
        """The stored definition, and the records that some pairs are or point to."""
        place = self.place
        if self.spec is None:
            return await tr.get(place.definition), [(b"", key[len(place.records) :], value) for key, value in pairs]
        entries, keys = [entry for entry, _ in pairs], [pointed(holder) for _, holder in pairs]
        defined, *stored = await tr.get_many([place.definition, *map(place.records.__add__, keys)])
        return defined, [*zip(entries, keys, stored, strict=True)]

    async def count(self, tr: Reads, alone: Transaction | None) -> int:
        """``alone`` is the transaction if it serves only this call. A node then counts, and sends no keys."""
        self.place.defined(await tr.get(self.place.definition), self.spec)
        span = await self.span(tr)
        if self._repeats:
            total, gap = 0, None
            while pairs := await span.read(tr, gap, _SIEVED_ENTRIES, reverse=False):
                total += len(await self._first_entries(tr, span, pairs))
                gap = gap_after(pairs[-1].key, reverse=False)
            return total
        begin, end = span.range()
        if alone is None:
            return await tr.count(begin, end)
        version = await alone.get_read_version()
        fields: dict[str, object] = {"begin_key": begin, "end_key": end, "count_only": True, "read_version": version}
        return sum([page.count async for page in key_pages(alone.caller.call, fields, None, one_moment=True)])

    async def _first_entries(self, tr: Reads, span: Span, pairs: list[KeyValue]) -> list[KeyValue]:
        """A record stands at the first of its entries in the span, so that all pages agree on its place."""
        _, found = await self.fetch(tr, pairs)
        (low, high), first = span.range(), dict[bytes, bytes | None]()
        for key, stored in {key: stored for _, key, stored in found if stored is not None}.items():
            row = self.records.shape.decode(stored)
            own = self.place.possible_entries(cast("Spec", self.spec), key, row)
            first[key] = min((entry for entry in own if low <= entry < high), default=b"") if row else None
        # A damaged record stands at each of its entries, where the page reports it.
        return [pair for pair, each in zip(pairs, found, strict=True) if first.get(each[1], b"") in (pair.key, None)]


def _spans(stem: bytes, lookups: Sequence[Lookup], values: Sequence[object], bounds: Sequence[object]) -> list[Span]:
    spellings = [lookup.spellings(value) for lookup, value in zip(lookups, values, strict=False)]
    following = lookups[len(values) :]
    edges = [None if each is None else following[0].sort_key(following[0].bound(each)) for each in bounds]
    return [Span(b"".join((stem, *keys)), *edges) for keys in itertools.product(*spellings)]
