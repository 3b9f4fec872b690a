"""Compares a table's records with its index entries, and mends the entries."""

from __future__ import annotations

import functools
import itertools
from collections import defaultdict
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple

from kvorum_client._api.inspection import Inspector
from kvorum_client._base.interrupts import pass_on
from kvorum_client.subspace import BEHIND_ALL
from kvorum_client.tables._rows import Row, is_intact
from kvorum_client.tables._stored import key_of, pointed, pointer
from kvorum_client.tables._writing import times_left

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence

    from kvorum_client.database import AsyncDatabase, AsyncTransaction
    from kvorum_client.tables._records import Records
    from kvorum_client.tables._stored import Definition, Place, Reads, Spec

BATCH_KEYS: Final = 500
BATCH_BYTES: Final = 4 * 2**20
"""Of the records that are read for the entries of a batch. They are at least one."""
ENDING_S: Final = 5.0
"""A record and its entries may end so far apart, after `keep_ttl` or an import. Keys that end sooner pass."""


@dataclass(frozen=True)
class Problem:
    """What `Table.check` has found. It shows no values of the record."""

    kind: Literal["unreadable", "missing", "wrong", "orphaned", "duplicate"]
    """A record is unreadable, or lacks an entry; an entry is wrong, or has no record; two records share a value."""
    key: Any
    """The key of the record. None for an entry that names no key."""
    fields: tuple[str, ...] = ()
    """The fields of the index. Empty for an unreadable record."""
    reason: str = ""
    """Why the record is unreadable, or which other record has its unique value."""


class _Finding(NamedTuple):
    """A problem, with the key at which the batch has seen it."""

    problem: Problem
    seen_at: bytes
    entry: bytes | None = None
    """The entry to mend."""
    owner: bytes | None = None
    """The packed key of the record that this entry must lead to. None deletes the entry."""


type _Look = Callable[[Reads, Definition, Sequence[bytes]], Awaitable[list[_Finding]]]


class Audit:
    """
    Goes through the records, and then through each filled index.

    A batch sees one moment, so live writes are no problem. A repair looks again, with reads that conflict.
    """

    def __init__(self, db: AsyncDatabase, place: Place, records: Records[Any], *, repairs: bool) -> None:
        self._db, self._place, self._records, self._repairs = db, place, records, repairs
        self._problems: list[Problem] = []
        self._reported: set[bytes] = set()
        """The entries that the look at records has found wrong. The look at entries sees them again."""

    async def run(self) -> list[Problem]:
        """All problems, those of records first."""
        place = self._place
        definition = place.writable(await self._db.run(lambda tr: tr.client.get(place.definition)))
        await self._go_through(place.records, self._look_at_records)
        for spec in _filled(definition):
            await self._go_through(place.prefix + spec.name, functools.partial(self._look_at_entries, spec.name))
        return self._problems

    async def _go_through(self, prefix: bytes, look: _Look) -> None:
        async for keys in self._batches(prefix):
            found = await self._db.run(functools.partial(self._lasting, look, keys))
            self._report(found)
            mendable = [each for each in found if each.entry and self._repairs]
            for part in itertools.batched(mendable, BATCH_KEYS, strict=False):
                await self._db.run(functools.partial(self._mend, look, part))

    def _report(self, found: list[_Finding]) -> None:
        for problem, _, entry, owner in found:
            if entry not in self._reported:
                self._problems.append(problem)
            if entry and owner and problem.kind == "wrong":
                self._reported.add(entry)

    async def _batches(self, prefix: bytes) -> AsyncIterator[Sequence[bytes]]:
        """The keys up to the last one that exists now. The values of a batch take about a mebibyte at most."""
        begin: bytes | None = prefix
        last = await self._db.run(lambda tr: tr.client.get_keys(prefix, prefix + BEHIND_ALL, limit=1, reverse=True))
        while last and begin is not None:
            keys, _, begin = await Inspector(self._db.client).sized_keys(begin, last[0] + b"\0")
            for batch in itertools.batched(keys, BATCH_KEYS, strict=False):
                yield batch

    async def _lasting(self, look: _Look, keys: Sequence[bytes], transaction: AsyncTransaction) -> list[_Finding]:
        tr = transaction.client.snapshot
        found = await look(tr, self._place.writable(await tr.get(self._place.definition)), keys)
        left = await transaction.client.ttl_many([each.seen_at for each in found])
        return [each for each, ttl_s in zip(found, left, strict=True) if not each.entry or (ttl_s or 0) > ENDING_S]

    async def _mend(self, look: _Look, earlier: Sequence[_Finding], transaction: AsyncTransaction) -> None:
        tr, entries = transaction.client, {each.entry for each in earlier}
        definition = self._place.writable(await tr.get(self._place.definition))
        found = await look(tr, definition, [*{each.seen_at: None for each in earlier}])
        owners = {each.entry: each.owner for each in found if each.entry and each.entry in entries}
        left = await times_left(tr, [self._place.records + (owner or b"") for owner in owners.values()])
        for (entry, owner), ttl_s in zip(owners.items(), left, strict=True):
            if owner is None:
                tr.delete(entry)
            else:
                tr.set(entry, pointer(owner), ttl_s=ttl_s)

    async def _look_at_records(self, tr: Reads, definition: Definition, keys: Sequence[bytes]) -> list[_Finding]:
        place, found = self._place, list[_Finding]()
        wanted: list[tuple[Spec, bytes, bytes]] = []
        for stored_key, stored in zip(keys, await tr.get_many(keys), strict=True):
            key, row = stored_key[len(place.records) :], _row(stored)
            if stored is not None and (reason := self._why_unreadable(definition, key, stored, row)):
                found.append(_Finding(Problem("unreadable", key_of(key), reason=reason), stored_key))
            for spec in _filled(definition):
                wanted += [(spec, entry, key) for entry in place.possible_entries(spec, key, row)]
        return found + await self._lacking(tr, wanted)

    def _why_unreadable(self, definition: Definition, key: bytes, stored: bytes, row: Row | None) -> str | None:
        try:
            self._records.must_read(self._place, definition, key, stored, row)
        except ValueError as error:
            pass_on(error)
            return str(self._place.unreadable(key, error))
        return None

    async def _lacking(self, tr: Reads, wanted: list[tuple[Spec, bytes, bytes]]) -> list[_Finding]:
        """The findings for the entries that do not lead to the records which should have them."""
        holders = zip(wanted, await tr.get_many([entry for _, entry, _ in wanted]), strict=True)
        lacking = [(*each, holder) for each, holder in holders if holder != pointer(each[2])]
        held = [(spec, entry, pointed(holder or b"")) for spec, entry, _, holder in lacking]
        owned = await self._owned(tr, held)
        return [self._finding(*each, is_owned=bool(is_owned)) for each, is_owned in zip(lacking, owned, strict=True)]

    def _finding(self, spec: Spec, entry: bytes, key: bytes, holder: bytes | None, *, is_owned: bool) -> _Finding:
        record = self._place.records + key
        if holder and is_owned and pointed(holder) != key:
            reason = str(self._place.duplicate(spec.fields, pointed(holder), key))
            return _Finding(Problem("duplicate", key_of(key), spec.fields, reason), record)
        return _Finding(Problem("missing" if holder is None else "wrong", key_of(key), spec.fields), record, entry, key)

    async def _look_at_entries(
        self, name: bytes, tr: Reads, definition: Definition, entries: Sequence[bytes]
    ) -> list[_Finding]:
        if (spec := definition.indexes.get(name)) is None:
            return []
        holders = zip(entries, await tr.get_many(entries), strict=True)
        held = [(spec, entry, pointed(holder)) for entry, holder in holders if holder is not None]
        return [
            _Finding(Problem("orphaned" if is_owned is None else "wrong", key_of(key), spec.fields), entry, entry)
            for (_, entry, key), is_owned in zip(held, await self._owned(tr, held), strict=True)
            if not is_owned
        ]

    async def _owned(self, tr: Reads, held: list[tuple[Spec, bytes, bytes]]) -> list[bool | None]:
        """For each entry and the key that it names, whether that record has the entry. None if there is no record."""
        by_key, owned = defaultdict[bytes, list[int]](list), list[bool | None]([None] * len(held))
        for at, (_, _, key) in enumerate(held):
            by_key[key].append(at)
        async for key, stored in self._stored(tr, [*by_key]):
            row, specs = _row(stored), {held[at][0].name: held[at][0] for at in by_key[key]}
            own = {entry for spec in specs.values() for entry in self._place.possible_entries(spec, key, row)}
            for at in by_key[key]:
                owned[at] = held[at][1] in own
        return owned

    async def _stored(self, tr: Reads, keys: list[bytes]) -> AsyncIterator[tuple[bytes, bytes]]:
        """The records that exist. They are read in parts, so that large ones do not fill the memory."""
        while stored_keys := [*map(self._place.records.__add__, keys[:BATCH_KEYS])]:
            sizes = itertools.accumulate(await Inspector(self._db.client).sizes(stored_keys))
            count = max(1, sum(size <= BATCH_BYTES for size in sizes))
            for key, stored in zip(keys, await tr.get_many(stored_keys[:count]), strict=False):
                if stored is not None:
                    yield key, stored
            keys = keys[count:]


def _filled(definition: Definition) -> Iterable[Spec]:
    return [spec for spec in definition.indexes.values() if spec.filled]


def _row(stored: bytes | None) -> Row | None:
    """A damaged record has no entries."""
    return Row.decode(stored) if stored and is_intact(stored) else None
