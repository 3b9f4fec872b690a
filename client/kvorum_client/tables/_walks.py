"""What changes a whole table: declaring, filling and dropping indexes, and rewriting records."""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from binascii import hexlify, unhexlify
from bisect import bisect_left
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._api.inspection import Inspector
from kvorum_client.errors import ConflictError, InvalidRequestError
from kvorum_client.subspace import BEHIND_ALL
from kvorum_client.tables import _writing
from kvorum_client.tables._errors import InventionError, NotPreparedError
from kvorum_client.tables._order import SORT_KEY_BYTES_MAX
from kvorum_client.tables._rows import DAMAGED, Row, is_intact
from kvorum_client.tables._stored import INDEXES_MAX, Definition, key_of, pointed, pointer
from kvorum_client.tables._writing import Write, times_left
from kvorum_client.tuples import pack

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kvorum_client._transactions.transaction import Transaction
    from kvorum_client.database import AsyncDatabase, AsyncTransaction
    from kvorum_client.tables._checks import Checks
    from kvorum_client.tables._stored import Entries, Place, Spec
    from kvorum_client.tables._writing import Holders

type _Pairs = list[tuple[bytes, bytes]]

BATCH_RECORDS: Final = 500
BATCH_WRITES: Final = 5000
BATCH_BYTES: Final = 6 * 2**20
"""A batch ends at any of these, below the cluster's limits. It has at least one record."""

_SAMPLE: Final = 5
"""How many records tell `declare` that a class would make values up."""
_POSITION: Final = re.compile(rb'"((?:[0-9a-f]{2})+) ((?:[0-9a-f]{2})+)"')
_DONE: Final = b"true"
_DEFAULTS: Final = pack(("defaults",))


async def declare(tr: Transaction, place: Place, specs: Sequence[Spec], checks: Checks[Any]) -> Definition:
    """Store the table's definition, with those of the indexes and their defaults that it lacks."""
    stored = await tr.get(place.definition)
    found = await _empty(tr, place) if stored is None else place.writable(stored)
    await _must_invent_nothing(tr, place, checks)
    new = {spec.name: spec._replace(filled=stored is None) for spec in specs if spec.name not in found.indexes}
    known = _with_new_defaults(found, specs)
    wanted = found.with_indexes(known | new, place.type_of).with_nested(checks.shape.outline.nested())
    if len(wanted.indexes) > INDEXES_MAX:
        msg = f"a table may have {INDEXES_MAX} indexes: drop some of {place.name!r}"
        raise InvalidRequestError(msg)
    for name in new if stored else ():  # what plain writes have left there
        _forget(tr, place, name)
    if known != found.indexes:
        tr.set(place.walks + _DEFAULTS, pointer(b""))
    if wanted.encode() != stored:
        tr.set(place.definition, wanted.encode())
    return wanted


async def declare_if_new(tr: Transaction, place: Place) -> None:
    """Store a definition without indexes if there is none, so that a program may rewrite before it prepares."""
    if await tr.get(place.definition) is None:
        tr.set(place.definition, (await _empty(tr, place)).with_indexes({}, place.type_of).encode())


async def _empty(tr: Transaction, place: Place) -> Definition:
    if await tr.get_keys(place.prefix + b"\0", place.prefix + BEHIND_ALL, limit=1):
        msg = f"other keys begin with {place.name!r}: give the table a name of its own"
        raise InvalidRequestError(msg)
    return Definition(place.key_field, {}, {}, {})


async def _must_invent_nothing(tr: Transaction, place: Place, checks: Checks[Any]) -> None:
    """Refuse a class that would make up a value for each of the first records. One bad record stops no start."""
    if not checks.shape.outline.watched_columns:
        return
    pairs, errors = await tr.snapshot.get_range(place.records, place.records + BEHIND_ALL, limit=_SAMPLE), []
    for key, stored in pairs:
        try:
            checks.record(stored)
        except InventionError as error:
            errors.append(place.unreadable(key[len(place.records) :], error))
        except ValueError:
            pass
    if errors and len(errors) == len(pairs):
        raise errors[0]


def _with_new_defaults(found: Definition, specs: Sequence[Spec]) -> dict[bytes, Spec]:
    defined = {spec.name: spec for spec in specs}
    return {name: spec.with_defaults_of(defined.get(name, spec)) for name, spec in found.indexes.items()}


async def drop(tr: Transaction, place: Place, is_chosen: Callable[[Spec], bool]) -> bool:
    """Delete indexes with their entries, and return whether there were any."""
    found = place.defined(await tr.get(place.definition))
    kept = {name: spec for name, spec in found.indexes.items() if not is_chosen(spec)}
    for name in found.indexes.keys() - kept.keys():
        _forget(tr, place, name)
    if is_changed := len(kept) < len(found.indexes):
        tr.set(place.definition, found.with_indexes(kept, found.types.get).encode())
    return is_changed


def _forget(tr: Transaction, place: Place, index: bytes) -> None:
    tr.clear_range(place.prefix + index, place.prefix + index + BEHIND_ALL)
    tr.delete(place.walks + index)


class Walk(ABC):
    """
    Visits the records in batches, up to the last key that existed when it began.

    Each batch is a transaction that also stores the position and that key, so any process can go on.

    A batch conflicts only with writes to the records that it changes.
    """

    def __init__(self, db: AsyncDatabase, place: Place, name: bytes, checks: Checks[Any]) -> None:
        self._db, self._place, self._name, self._checks = db, place, name, checks
        self._progress = place.walks + name
        self._tried: tuple[bytes, int] | None = None
        """Where the last attempt began, and how many records it took."""
        self._is_retry = False
        self._expiring: set[bytes] = set()
        """The keys of the present batch that may have a TTL."""
        self._ahead: list[bytes] = []
        """The keys of the next records, which take about a mebibyte together."""

    async def run(self) -> None:
        """Go on until this process or another one has reached the end."""
        is_over = False
        while not is_over:
            with suppress(ConflictError):  # others keep winning, so they get on
                is_over = await self._db.run(self._batch)

    async def _batch(self, transaction: AsyncTransaction) -> bool:
        tr, place = transaction.client, self._place
        stored, progress = await tr.get_many([place.definition, self._progress])
        definition = place.writable(stored)
        if self._is_over(definition, progress):
            return True
        done, last = await self._resumed(tr, progress)
        begin, end = place.records + done + b"\0", place.records + last + b"\0"
        pairs, has_more = await self._page(tr, definition, begin, end) if begin < end else ([], False)
        writes, taken = self._planned(definition, pairs)
        await self._apply(tr, definition, writes)
        if is_over := not has_more and taken == len(pairs):
            self._finish(tr, definition)
        else:
            tr.set(self._progress, _position(pairs[taken - 1][0][len(place.records) :], last))
        return is_over

    async def _resumed(self, tr: Transaction, progress: bytes | None) -> tuple[bytes, bytes]:
        """The last key that is done, and the last key of the walk. Either is empty if there is none."""
        if both := _POSITION.fullmatch(progress or b""):
            return unhexlify(both[1]), unhexlify(both[2])
        records = self._place.records
        found = await tr.snapshot.get_range(records, records + BEHIND_ALL, limit=1, reverse=True)
        return pointed(progress or b""), found[0].key[len(records) :] if found else b""

    async def _page(self, tr: Transaction, definition: Definition, begin: bytes, end: bytes) -> tuple[_Pairs, bool]:
        """The next records without conflicts, and whether there are more. The reply also tells which of them expire."""
        await tr.before_unchecked_read()
        fields = {"begin_key": begin, "end_key": end, "limit": await self._limit(definition, begin, end)}
        reply = await tr._reader.read("snapshotGetRange", fields | {"with_lifetimes": True})  # noqa: SLF001 - a raw page
        pairs = [(each.key, each.value) for each in reply.key_values]
        self._expiring = {pairs[each.index][0] for each in reply.lifetimes}
        return pairs, bool(reply.has_more)

    async def _with_ttls(self, tr: Transaction, writes: list[Write]) -> list[Write]:
        """Give each write the time that its record has left. If the record changes or ends, the commit conflicts."""
        keys = [self._place.records + write.key for write in writes]
        for key in keys:
            tr.add_read_conflict_key(key)
        expiring = [*self._expiring.intersection(keys)]
        left = dict(zip(expiring, await times_left(tr, expiring), strict=True))
        return [each._replace(ttl_s=left[key]) if key in left else each for each, key in zip(writes, keys, strict=True)]

    async def _limit(self, definition: Definition, begin: bytes, end: bytes) -> int:
        """How many records to read, so that large ones do not fill the memory. Half as many after a conflict."""
        self._is_retry = self._tried is not None and self._tried[0] == begin
        if self._tried and self._is_retry:
            limit = self._tried[1] // 2
        else:
            limit = min(BATCH_RECORDS, BATCH_WRITES // (1 + 2 * len(definition.indexes)))
            del self._ahead[: bisect_left(self._ahead, begin)]
            if len(self._ahead) < limit:
                self._ahead, _, _ = await Inspector(self._db.client).sized_keys(begin, end)
            limit = min(limit, len(self._ahead))
        self._tried = begin, max(limit, 1)
        return self._tried[1]

    def _planned(self, definition: Definition, pairs: _Pairs) -> tuple[list[Write], int]:
        """The writes for as many records as one commit can take, and the number of those records."""
        place, specs, writes, size = self._place, definition.indexes.values(), list[Write](), 0
        for taken, (stored_key, stored) in enumerate(pairs):
            if (write := self._write(definition, stored_key[len(place.records) :], stored)) is None:
                continue
            new = write.new.encode() if write.new and write.new is not write.old else stored
            size += len(new) + sum(entry_bytes(spec, write, len(stored_key)) for spec in specs)
            if writes and size > BATCH_BYTES:
                return writes, taken
            writes.append(write)
        return writes, len(pairs)

    def _write(self, definition: Definition, key: bytes, stored: bytes) -> Write | None:
        """What to do for one record. A damaged one has nothing that an index could take."""
        if not is_intact(stored) or (old := self._checks.shape.decode(stored)) is None:
            return None
        new = definition.completed(old)
        if new is not old and (path := self._checks.hidden_by_default(old, new)):
            raise self._not_indexable(key, path)
        return Write(key, old, new)

    def _not_indexable(self, key: bytes, path: str) -> ValueError:
        """No lookup would find a record that the class reads with another value than its writer had."""
        return ValueError(
            f"the record {key_of(key)!r} of {self._place.name!r} cannot be indexed on {path}:"
            " the class reads another type or value than was stored. Rewrite the table first"
        )

    @abstractmethod
    def _is_over(self, definition: Definition, progress: bytes | None) -> bool: ...

    @abstractmethod
    def _finish(self, tr: Transaction, definition: Definition) -> None: ...

    async def _apply(self, tr: Transaction, definition: Definition, writes: list[Write]) -> None:
        """Write the rows that have changed."""
        changed = [write for write in writes if write.new is not write.old]
        await _writing.write(tr, self._place, definition.indexes.values(), await self._with_ttls(tr, changed), {})


def _position(done: bytes, last: bytes) -> bytes:
    return b'"%b %b"' % (hexlify(done), hexlify(last))


def entry_bytes(spec: Spec, write: Write, key_bytes: int) -> int:
    """At worst an entry is deleted, and another one is read and set. That also bounds the number of a list's writes."""
    count = 1
    for path in spec.fields if spec.items else ():
        lists = [row.at(path) for row in (write.old, write.new) if row]
        count = max([count, *(len(each) for each in lists if isinstance(each, list))])
    return count * (3 * SORT_KEY_BYTES_MAX * len(spec.fields) + 4 * key_bytes)


class Fill(Walk):
    """Gives the records that are older than an index their entries. Its name is that of the index."""

    def _is_over(self, definition: Definition, progress: bytes | None) -> bool:  # noqa: ARG002 - the definition tells
        if self._name not in definition.indexes:
            msg = f"an index of {self._place.name!r} was dropped while it was being filled"
            raise NotPreparedError(msg)
        return definition.indexes[self._name].filled

    def _finish(self, tr: Transaction, definition: Definition) -> None:
        filled = {self._name: definition.indexes[self._name]._replace(filled=True)}
        tr.set(self._place.definition, definition._replace(indexes=definition.indexes | filled).encode())
        tr.delete(self._progress)

    async def _apply(self, tr: Transaction, definition: Definition, writes: list[Write]) -> None:
        place, spec = self._place, definition.indexes[self._name]
        entries = {write.key: place.entries(spec, write.key, write.new) for write in writes if write.new}
        self._must_sort_as_read(spec, writes)
        holders = await self._holders(tr, spec, [(spec, entry, key) for key, own in entries.items() for entry in own])
        lacking = [write for write in writes if _lacks(write, entries[write.key], holders)]
        plain, whole = list[tuple[bytes, bytes | None]](), list[Write]()
        for write in await self._with_ttls(tr, lacking):
            own = self._claimed(tr, spec, write.key, entries[write.key], holders)
            if write.ttl_s is None and write.new is write.old:
                plain += own
            else:  # only keys of one commit end at the same moment
                whole.append(write)
        tr._write_all("set", plain)  # noqa: SLF001 - of this package
        await _writing.write(tr, place, definition.indexes.values(), whole, {})

    async def _holders(self, tr: Transaction, spec: Spec, wanted: list[tuple[Spec, bytes, bytes]]) -> Holders:
        """An entry that can't be a duplicate is read only after a conflict, to leave a busy record to its writers."""
        if not spec.unique and not self._is_retry:
            return {}
        entries = [entry for _, entry, _ in wanted]
        holders = dict(zip(entries, await tr.snapshot.get_many(entries), strict=True))
        await _writing.forget_orphans(tr, self._place, wanted, holders)
        return holders

    def _claimed(
        self, tr: Transaction, spec: Spec, key: bytes, entries: Entries, holders: Holders
    ) -> list[tuple[bytes, bytes]]:
        own = pointer(key)
        for entry in entries if spec.unique else ():
            if (holder := holders[entry] or own) != own:
                raise self._place.duplicate(spec.fields, pointed(holder), key)
            holders[entry] = own
            tr.add_read_conflict_key(entry)
        return [(entry, own) for entry in entries]

    def _must_sort_as_read(self, spec: Spec, writes: list[Write]) -> None:
        """Where no code can change a value, its stored type decides, so one record stands for all of that type."""
        is_plain = not spec.items and not any(map(self._checks.shape.may_change, spec.fields))
        rows = [(write.key, write.new) for write in writes if write.new]
        if is_plain:
            rows = [*{tuple(map(row.stored_type, spec.fields)): (key, row) for key, row in reversed(rows)}.values()]
        for key, row in rows:
            if path := self._checks.misread_row(row, spec.fields):
                raise self._not_indexable(key, path)


def _lacks(write: Write, entries: Entries, holders: Holders) -> bool:
    own = pointer(write.key)
    return write.new is not write.old or any(holders.get(entry) != own for entry in entries)


class Rewrite(Walk):
    """Replaces each row by what a function makes of it."""

    def __init__(
        self,
        db: AsyncDatabase,
        place: Place,
        name: str,
        checks: Checks[Any],
        change: Callable[[Definition, bytes, Row], Row],
    ) -> None:
        super().__init__(db, place, pack(("rewrite", name)), checks)
        self._change = change

    def _write(self, definition: Definition, key: bytes, stored: bytes) -> Write | None:
        if (old := self._checks.shape.decode(stored)) is None:
            raise self._place.unreadable(key, DAMAGED)
        try:
            new = self._change(definition, key, old)
        except Exception as error:
            error.add_note(f"while rewriting the record {key_of(key)!r} of {self._place.name!r}")
            raise
        return None if new.encode() == stored else Write(key, old, new)

    def _is_over(self, definition: Definition, progress: bytes | None) -> bool:  # noqa: ARG002 - the progress tells
        return progress == _DONE

    def _finish(self, tr: Transaction, definition: Definition) -> None:  # noqa: ARG002 - as above
        tr.set(self._progress, _DONE)


class Complete(Walk):
    """Writes the defaults that `declare` has added to stored indexes into the records that lack them."""

    def __init__(self, db: AsyncDatabase, place: Place, checks: Checks[Any]) -> None:
        super().__init__(db, place, _DEFAULTS, checks)

    def _is_over(self, definition: Definition, progress: bytes | None) -> bool:  # noqa: ARG002 - the progress tells
        return progress is None

    def _finish(self, tr: Transaction, definition: Definition) -> None:  # noqa: ARG002 - as above
        tr.delete(self._progress)
