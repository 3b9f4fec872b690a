"""What changes a whole table: declaring, filling and dropping indexes, and rewriting records."""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from bisect import bisect_left
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._api.inspection import Inspector
from kvorum_client.errors import ConflictError, InvalidRequestError
from kvorum_client.subspace import BEHIND_ALL
from kvorum_client.tables._errors import NotPreparedError
from kvorum_client.tables._order import SORT_KEY_BYTES_MAX
from kvorum_client.tables._rows import Row
from kvorum_client.tables._stored import INDEXES_MAX, Definition, Write, pointed, pointer
from kvorum_client.toolkit import KEY_TTL
from kvorum_client.tuples import pack, unpack

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kvorum_client._transactions.transaction import Transaction
    from kvorum_client.database import AsyncDatabase, AsyncTransaction
    from kvorum_client.results import KeyValue
    from kvorum_client.tables._shape import Shape
    from kvorum_client.tables._stored import Place, Spec

BATCH_RECORDS: Final = 500
BATCH_WRITES: Final = 5000
BATCH_BYTES: Final = 6 * 2**20
"""A batch ends at any of these, below the cluster's limits. It has at least one record."""

_DONE: Final = b"true"
_DEFAULTS: Final = pack(("defaults",))


async def declare(tr: Transaction, place: Place, specs: Sequence[Spec]) -> Definition:
    """Store the table's definition, with those of the indexes and their defaults that it lacks."""
    stored = await tr.get(place.definition)
    if stored is None and await tr.get_keys(place.prefix + b"\0", place.prefix + BEHIND_ALL, limit=1):
        msg = f"other keys begin with {place.name!r}: give the table a name of its own"
        raise InvalidRequestError(msg)
    found = Definition(place.key_field, {}, {}) if stored is None else place.writable(stored)
    new = {spec.name: spec._replace(filled=stored is None) for spec in specs if spec.name not in found.indexes}
    known = _with_new_defaults(found, specs)
    wanted = found.with_indexes(known | new, place.type_of)
    if len(wanted.indexes) > INDEXES_MAX:
        msg = f"a table may have {INDEXES_MAX} indexes: drop some of {place.name!r}"
        raise InvalidRequestError(msg)
    if known != found.indexes:
        tr.set(place.walks + _DEFAULTS, pointer(b""))
    if wanted != found or stored is None:
        tr.set(place.definition, wanted.encode())
    return wanted


def _with_new_defaults(found: Definition, specs: Sequence[Spec]) -> dict[bytes, Spec]:
    defined = {spec.name: spec for spec in specs}
    return {name: spec.with_defaults_of(defined.get(name, spec)) for name, spec in found.indexes.items()}


async def drop(tr: Transaction, place: Place, is_chosen: Callable[[Spec], bool]) -> bool:
    """Delete indexes with their entries, and return whether there were any."""
    found = place.defined(await tr.get(place.definition))
    kept = {name: spec for name, spec in found.indexes.items() if not is_chosen(spec)}
    for name in found.indexes.keys() - kept.keys():
        tr.clear_range(place.prefix + name, place.prefix + name + BEHIND_ALL)
        tr.delete(place.walks + name)
    if is_changed := len(kept) < len(found.indexes):
        tr.set(place.definition, found.with_indexes(kept, found.types.get).encode())
    return is_changed


class Walk(ABC):
    """
    Visits all records in batches. Each batch is a transaction that also stores the position, so any process can go on.

    A batch conflicts only with writes to the records that it changes.
    """

    def __init__(self, db: AsyncDatabase, place: Place, name: bytes) -> None:
        self._db, self._place, self._name = db, place, name
        self._progress = place.walks + name
        self._tried: tuple[bytes, int] | None = None
        """Where the last attempt began, and how many records it took."""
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
        begin, end = place.records + (pointed(progress) + b"\0" if progress else b""), place.records + BEHIND_ALL
        pairs = await tr.snapshot.get_range(begin, end, limit=await self._limit(definition, begin, end))
        if not pairs:
            self._finish(tr, definition)
            return True
        writes = self._planned(definition, pairs)
        await self._apply(tr, definition, writes)
        tr.set(self._progress, pointer(writes[-1].key))
        return False

    async def _limit(self, definition: Definition, begin: bytes, end: bytes) -> int:
        """How many records to read, so that large ones do not fill the memory. Half as many after a conflict."""
        if self._tried and self._tried[0] == begin:
            limit = self._tried[1] // 2
        else:
            del self._ahead[: bisect_left(self._ahead, begin)]
            if not self._ahead:
                self._ahead, _, _ = await Inspector(self._db.client).sized_keys(begin, end)
            limit = min(len(self._ahead), BATCH_RECORDS, BATCH_WRITES // (1 + 2 * len(definition.indexes)))
        self._tried = begin, max(limit, 1)
        return self._tried[1]

    def _planned(self, definition: Definition, pairs: list[KeyValue]) -> list[Write]:
        """The old and new rows of as many records as one commit can take."""
        place, specs, writes, size = self._place, definition.indexes.values(), list[Write](), 0
        # At worst an entry is deleted, and another one is read and set.
        entry_bytes = 3 * SORT_KEY_BYTES_MAX * sum(len(spec.fields) for spec in specs)
        for stored_key, stored in pairs:
            key, old = stored_key[len(place.records) :], Row.decode(stored)
            new = definition.completed(self._changed(key, old))
            size += entry_bytes + 4 * len(stored_key) * len(specs) + len(stored if new is old else new.encode())
            if writes and size > BATCH_BYTES:
                break
            writes.append(Write(key, old, new))
        return writes

    async def _with_ttls(self, tr: Transaction, writes: list[Write]) -> list[Write]:
        """Give each write the time that its record has left. If the record changes or ends, the commit conflicts."""
        keys = [self._place.records + write.key for write in writes]
        for key in keys:
            tr.add_read_conflict_key(key)
        shortest, longest, _ = KEY_TTL
        return [
            write if left == math.inf else write._replace(ttl_s=min(max(left or 0, shortest), longest))
            for write, left in zip(writes, await tr.ttl_many(keys), strict=True)
        ]

    def _changed(self, key: bytes, row: Row) -> Row:  # noqa: ARG002 - for `Rewrite`
        return row

    @abstractmethod
    def _is_over(self, definition: Definition, progress: bytes | None) -> bool: ...

    @abstractmethod
    def _finish(self, tr: Transaction, definition: Definition) -> None: ...

    async def _apply(self, tr: Transaction, definition: Definition, writes: list[Write]) -> None:
        """Write the rows that have changed. They are compared as JSON, because Python takes True for 1."""
        changed = [write for write in writes if write.old and write.new and write.new.encode() != write.old.encode()]
        await self._place.write(tr, definition.indexes.values(), await self._with_ttls(tr, changed), {})


class Fill(Walk):
    """Gives the records that are older than an index their entries. Its name is that of the index."""

    def __init__(self, db: AsyncDatabase, place: Place, name: bytes, shape: Shape[Any]) -> None:
        super().__init__(db, place, name)
        self._shape = shape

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
        entries = {write.key: place.entry(spec, write.key, write.new).key for write in writes if write.new}
        self._must_sort_as_read(spec, writes)
        holders = dict(zip(entries.values(), await tr.snapshot.get_many(entries.values()), strict=True))
        lacking = [write for write in writes if holders[entries[write.key]] != pointer(write.key)]
        whole = []
        for write in await self._with_ttls(tr, lacking):
            entry = entries[write.key]
            if holder := holders[entry]:
                raise place.duplicate(spec, holder, write.key)
            holders[entry] = pointer(write.key)
            if spec.unique:
                tr.add_read_conflict_key(entry)
            if write.ttl_s is None and write.new is write.old:
                tr.set(entry, pointer(write.key))
            else:  # only keys of one commit end at the same moment
                whole.append(write)
        await place.write(tr, definition.indexes.values(), whole, {})

    def _must_sort_as_read(self, spec: Spec, writes: list[Write]) -> None:
        """No lookup would find a record whose writer had another type for an indexed field."""
        for key, _, row, _ in writes:
            if row and (path := self._shape.misread(row, spec.fields)):
                msg = (
                    f"the record {unpack(key)[0]!r} of {self._place.name!r} cannot be indexed on {path}:"
                    " the class reads another type or value than was stored. Rewrite the table first"
                )
                raise ValueError(msg)


class Rewrite(Walk):
    """Replaces each row by what a function makes of it."""

    def __init__(self, db: AsyncDatabase, place: Place, name: str, change: Callable[[bytes, Row], Row]) -> None:
        super().__init__(db, place, pack(("rewrite", name)))
        self._change = change

    def _changed(self, key: bytes, row: Row) -> Row:
        return self._change(key, row)

    def _is_over(self, definition: Definition, progress: bytes | None) -> bool:  # noqa: ARG002 - the progress tells
        return progress == _DONE

    def _finish(self, tr: Transaction, definition: Definition) -> None:  # noqa: ARG002 - as above
        tr.set(self._progress, _DONE)


class Complete(Walk):
    """Writes the defaults that `declare` has added to stored indexes into the records that lack them."""

    def __init__(self, db: AsyncDatabase, place: Place) -> None:
        super().__init__(db, place, _DEFAULTS)

    def _is_over(self, definition: Definition, progress: bytes | None) -> bool:  # noqa: ARG002 - the progress tells
        return progress is None

    def _finish(self, tr: Transaction, definition: Definition) -> None:  # noqa: ARG002 - as above
        tr.delete(self._progress)
