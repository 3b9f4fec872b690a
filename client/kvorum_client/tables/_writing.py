"""The one function that writes records with their index entries, and the TTLs that it gives them."""

from __future__ import annotations

import math
from collections import defaultdict
from typing import TYPE_CHECKING, NamedTuple

from kvorum_client.tables._rows import Row
from kvorum_client.tables._stored import pointed, pointer
from kvorum_client.toolkit import KEY_TTL

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from kvorum_client._transactions.transaction import Transaction
    from kvorum_client.tables._stored import Entries, Place, Spec

type Holders = dict[bytes, bytes | None]
"""The values of some entries, as a transaction has read or written them."""


class Write(NamedTuple):
    """The change of one record. ``key`` is packed; None is no record."""

    key: bytes
    old: Row | None
    new: Row | None
    ttl_s: float | None = None
    keeps_ttl: bool = False
    """Whether the record and the entries that stay keep their own end. ``ttl_s`` is then for new entries."""
    is_lasting: bool = False
    """Whether the record has no end, neither before nor after. Then the unique entries that stay need no write."""


class _Move(NamedTuple):
    """What a write does in one index."""

    spec: Spec
    write: Write
    old: Entries
    new: Entries

    def contested(self) -> list[bytes]:
        """The entries that another record may hold. Until the index is filled, an old one may be a duplicate's."""
        entries = self.new if self.spec.filled else self.old | self.new
        return [entry for entry, is_exclusive in entries.items() if is_exclusive]


async def write(
    tr: Transaction, place: Place, specs: Iterable[Spec], writes: Sequence[Write], holders: Holders
) -> None:
    """Write records of different keys. All free their entries first, so two of them may swap a unique value."""
    moves = [_planned(place, spec, each) for spec in specs for each in writes]
    contested = [move for move in moves if move.spec.unique]
    await _read_holders(tr, contested, holders)
    freed = [each for move in moves if move.old for each in _freed(move, holders)]
    await forget_orphans(tr, place, _wanted(contested), holders)
    by_ttl: defaultdict[float | None, list[tuple[bytes, bytes | None]]] = defaultdict(list)
    for move in moves:
        by_ttl[move.write.ttl_s] += _taken(place, move, holders)
    _send(tr, place, writes, freed, by_ttl)


async def _read_holders(tr: Transaction, moves: list[_Move], holders: Holders) -> None:
    if unread := [entry for move in moves for entry in move.contested() if entry not in holders]:
        holders.update(zip(unread, await tr.get_many(unread), strict=True))


def _planned(place: Place, spec: Spec, write: Write) -> _Move:
    """An entry that stays is set again, so that it ends with its record. One that does so anyway is left alone."""
    old = place.possible_entries(spec, write.key, write.old)
    new = {} if write.new is None else place.entries(spec, write.key, write.new)
    if spec.filled and (write.keeps_ttl or (write.is_lasting and spec.unique)):
        for entry in old.keys() & new.keys():
            del old[entry], new[entry]
    return _Move(spec, write, old, new)


def _freed(move: _Move, holders: Holders) -> Iterator[tuple[bytes, bytes | None]]:
    """Each entry to delete. If it is unread and may be another record's, also the value that it must have."""
    own = pointer(move.write.key)
    for entry, is_exclusive in move.old.items():
        if entry not in move.new and holders.get(entry, own) == own:
            yield entry, own if is_exclusive and entry not in holders else None
            holders[entry] = None


def _wanted(moves: list[_Move]) -> list[tuple[Spec, bytes, bytes]]:
    return [(move.spec, entry, move.write.key) for move in moves for entry in move.new]


async def forget_orphans(
    tr: Transaction, place: Place, wanted: list[tuple[Spec, bytes, bytes]], holders: Holders
) -> None:
    """Mark wanted index entries as free in ``holders`` if they point to another record which does not own them."""
    held = [
        (spec, entry, pointed(holder))
        for spec, entry, key in wanted
        if (holder := holders.get(entry)) and pointed(holder) != key
    ]
    records = await tr.get_many([place.records + key for _, _, key in held]) if held else []
    for (spec, entry, key), stored in zip(held, records, strict=True):
        if not place.owns(spec, entry, key, Row.decode(stored)):
            holders[entry] = None


def _taken(place: Place, move: _Move, holders: Holders) -> Iterator[tuple[bytes, bytes]]:
    spec, write, old, new = move
    own = pointer(write.key)
    for entry in new:
        if (holder := holders.get(entry) or own) == own:
            holders[entry] = own
            yield entry, own
        elif spec.filled or entry not in old:  # else the duplicate is older than the index, and the filling reports it
            raise place.duplicate(spec.fields, pointed(holder), write.key)


def _send(
    tr: Transaction,
    place: Place,
    writes: Sequence[Write],
    freed: list[tuple[bytes, bytes | None]],
    by_ttl: defaultdict[float | None, list[tuple[bytes, bytes | None]]],
) -> None:
    deleted = []
    for entry, own in freed:
        if own is None:
            deleted.append(entry)
        else:
            tr.compare_and_clear(entry, own)
    for key, _, row, ttl_s, keeps_ttl, _ in writes:
        if row is None:
            deleted.append(place.records + key)
        elif keeps_ttl:
            tr.set(place.records + key, row.encode(), keep_ttl=True)
        else:
            by_ttl[ttl_s].append((place.records + key, row.encode()))
    tr._write_all("delete", [(key, None) for key in deleted])  # noqa: SLF001 - of this package
    for ttl_s, pairs in by_ttl.items():
        tr._write_all("set", pairs, ttl_s=ttl_s)  # noqa: SLF001 - of this package


async def times_left(tr: Transaction, records: list[bytes]) -> list[float | None]:
    """The TTL that ends with each record, or None. The caller makes the commit conflict if a record changes."""
    shortest, longest, _ = KEY_TTL
    lefts = [*map(tr._reader.known_ttl, records)]  # noqa: SLF001 - of this package
    lefts = await tr.ttl_many(records) if None in lefts else lefts
    return [None if left == math.inf else min(max(left or 0, shortest), longest) for left in lefts]


def without_end(tr: Transaction, place: Place, keys: Iterable[bytes]) -> set[bytes]:
    """The keys whose records the transaction has read to have no end, and has not written since."""
    ttl, stem = tr._reader.known_ttl, place.records  # noqa: SLF001 - of this package
    return {key for key in keys if ttl(stem + key) == math.inf and not tr.written(stem + key)[0]}


async def keeping_ttl(tr: Transaction, place: Place, write: Write) -> Write:
    """The write with the end of the record that it replaces, which this transaction may have written itself."""
    key = place.records + write.key
    if tr.written(key)[0]:
        for step in reversed(tr.scopes.log_of(tr.given).operations):
            if step.key == key and step.type == "set":
                return write._replace(ttl_s=step.ttl_ms and step.ttl_ms / 1000)
    (ttl_s,) = await times_left(tr, [key])
    return write._replace(ttl_s=ttl_s, keeps_ttl=True)
