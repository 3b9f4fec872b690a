"""`AsyncTable` and `AsyncIndex`, which hold the logic of both faces."""

# ruff: noqa: SLF001 - a table and its indexes are one unit

from __future__ import annotations

import copy
import inspect
from enum import Enum
from typing import TYPE_CHECKING, Any
from uuid import UUID

from kvorum_client._base.interrupts import pass_on
from kvorum_client._calls.batches import key_pages
from kvorum_client.database import AsyncDatabase, AsyncTransaction, transactional
from kvorum_client.tables import _walks
from kvorum_client.tables._errors import DuplicateError
from kvorum_client.tables._order import FIELDS_MAX, SORT_KEY_BYTES_MAX, kind_of, sort_key
from kvorum_client.tables._pages import Page, Span
from kvorum_client.tables._rows import Row
from kvorum_client.tables._stored import Place, Spec, Write, pointed
from kvorum_client.toolkit import ttl_of
from kvorum_client.tuples import pack, unpack

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from kvorum_client.toolkit import Seconds


RecordKey = str | int | UUID
type Change = Callable[[dict[str, Any]], dict[str, Any]]
_Source = AsyncDatabase | AsyncTransaction


class AsyncTable[R]:
    """
    Typed records with indexes, for asyncio. This is `Table` with calls to await; the arguments are the same.

    Calls that are gathered in one transaction take turns.
    """

    def __init__(self, name: str, record: type[R], *, key: str) -> None:
        try:
            from kvorum_client.tables._shape import Shape  # noqa: PLC0415 - its library is an extra
        except ImportError as error:
            msg = f"tables need pydantic 2.12 or later ({error}): in kvorum's source, run pip install '.[tables]'"
            raise ImportError(msg) from error
        self._name, self._key, self._shape = _text("name", name), _text("key", key), Shape(record)
        self._key_kinds = self._shape.kinds(key)
        if "." in key or not self._key_kinds <= {None, *map(kind_of, (str, int, UUID))}:
            msg = f"the key must be a field of the record itself that holds a str, an int or a UUID; {key!r} is not"
            raise TypeError(msg)
        self._specs: dict[bytes, Spec] = {}

    def index(self, *fields: str, unique: bool = False) -> AsyncIndex[R]:
        """Define an index on these fields, which `prepare` then declares. See `Table.index`."""
        if not 1 <= len(fields) <= FIELDS_MAX:
            msg = f"an index has 1 to {FIELDS_MAX} fields, not {len(fields)}"
            raise ValueError(msg)
        kinds = [self._shape.kinds(_text("a field", path)) for path in fields]
        spec = Spec(fields, bool(unique), [default for path in fields for default in self._shape.defaults(path)])
        self._specs[spec.name] = spec
        return AsyncIndex(self, spec, kinds)

    async def prepare(self, db: AsyncDatabase) -> None:
        """Declare the table and its indexes, and fill the new ones. See `Table.prepare`."""
        place, specs = self._place(_database(db)), [*self._specs.values()]
        stored = await db.run(lambda tr: _walks.declare(tr.client, place, specs))
        await _walks.Complete(db, place).run()
        for spec in specs:
            if not stored.indexes[spec.name].filled:
                await self._fill(db, place, stored.indexes[spec.name])

    @inspect.markcoroutinefunction
    def put(self, db: _Source, record: R, *, ttl: Seconds | None = None) -> Coroutine[Any, Any, None]:
        """Store a record, in place of the one with its key. See `Table.put`."""
        row = self._shape.row(record)
        key = self._packed(getattr(record, self._key))
        return self._put(_source(db), key, row, None if ttl is None else ttl_of(ttl))

    @inspect.markcoroutinefunction
    def get(self, db: _Source, key: RecordKey) -> Coroutine[Any, Any, R | None]:
        """Return the record with this key, or None."""
        return self._get(_source(db), self._packed(key))

    @inspect.markcoroutinefunction
    def delete(self, db: _Source, key: RecordKey) -> Coroutine[Any, Any, bool]:
        """Delete the record with this key, and return whether it existed."""
        return self._delete(_source(db), self._packed(key))

    @inspect.markcoroutinefunction
    def page(
        self,
        db: _Source,
        *,
        begin: RecordKey | None = None,
        end: RecordKey | None = None,
        reverse: bool = False,
        limit: int = 100,
        after: str | None = None,
    ) -> Coroutine[Any, Any, Page[R]]:
        """Return records in the order of their keys. The options are those of `Index.page`."""
        return self._page(_source(db), self._span(db, begin, end), limit, after, reverse=reverse)

    async def count(self, db: _Source, *, begin: RecordKey | None = None, end: RecordKey | None = None) -> int:
        """Count the records that `page` selects. A node scans their keys."""
        return await _count(_source(db), self._place(db), self._span(db, begin, end), None)

    async def drop_index(self, db: AsyncDatabase, *fields: str) -> bool:
        """Delete the stored indexes on these fields that this object does not define. See `Table.drop_index`."""
        return await self._drop(db, lambda spec: spec.fields == fields and spec.name not in self._specs)

    async def rewrite(self, db: AsyncDatabase, name: str, change: Change) -> None:
        """Pass the fields of each record through ``change``, an ordinary function. See `Table.rewrite`."""

        def changed(key: bytes, old: Row) -> Row:
            try:
                record, row = self._shape.reshaped(change(copy.deepcopy(old.fields)), old)
            except Exception as error:
                error.add_note(f"while rewriting the record {unpack(key)[0]!r} of {self._name!r}")
                raise
            if self._packed(getattr(record, self._key)) != key:
                msg = f"a rewrite cannot change a key, as that of the record {unpack(key)[0]!r}"
                raise ValueError(msg)
            return row

        await _walks.Rewrite(db, self._place(_database(db)), _text("name", name), changed).run()

    async def _fill(self, db: AsyncDatabase, place: Place, index: Spec) -> None:
        try:
            await _walks.Fill(db, place, index.name, self._shape).run()
        except (ValueError, DuplicateError) as error:
            pass_on(error)
            # The declared index would stop running replicas: they write such values, or give each record the default.
            if isinstance(error, ValueError) or index.defaults:
                await self._drop(db, lambda spec: spec.name == index.name and not spec.filled)
            raise

    @transactional
    async def _put(self, tr: AsyncTransaction, key: bytes, row: Row, ttl_s: float | None) -> None:
        place = self._place(tr)
        # The stored indexes are usually those of this code, so their entries are read in the same request.
        likely = [place.possible_entry(spec, key, row) for spec in self._specs.values() if spec.unique]
        entries = [entry.key for entry in likely if entry and entry.is_exclusive]
        defined, stored, *holders = await tr.client.get_many([place.definition, place.records + key, *entries])
        definition, old = place.writable(defined), None if stored is None else Row.decode(stored)
        new = definition.completed(self._shape.over(row, old, stored) if old and stored else row)
        known = dict(zip(entries, holders, strict=True))
        await place.write(tr.client, definition.indexes.values(), [Write(key, old, new, ttl_s)], known)

    @transactional
    async def _delete(self, tr: AsyncTransaction, key: bytes) -> bool:
        place = self._place(tr)
        defined, stored = await tr.client.get_many([place.definition, place.records + key])
        specs = place.defined(defined).indexes.values()
        if stored is not None:
            await place.write(tr.client, specs, [Write(key, Row.decode(stored), None)], {})
        return stored is not None

    @transactional
    async def _get(self, tr: AsyncTransaction, key: bytes) -> R | None:
        return next(iter(await self._fetch(tr, [(b"", key)], None)), None)

    @transactional
    async def _page(self, tr: AsyncTransaction, span: Span, limit: int, after: str | None, *, reverse: bool) -> Page[R]:
        place = self._place(tr)
        pairs, cursor = await span.read(tr.client, limit, after, reverse=reverse)
        place.defined(await tr.client.get(place.definition))
        return Page([self._record(key[len(place.records) :], stored) for key, stored in pairs], cursor)

    async def _fetch(self, tr: AsyncTransaction, wanted: list[tuple[bytes, bytes]], through: Spec | None) -> list[R]:
        """The records that exist, for pairs of an entry and a key. The same request checks the definition."""
        place = self._place(tr)
        defined, *found = await tr.client.get_many([place.definition, *(place.records + key for _, key in wanted)])
        place.defined(defined, through)
        return [
            self._record(key, stored)
            for (entry, key), stored in zip(wanted, found, strict=True)
            if stored is not None and (not through or not through.unique or place.owns(through, entry, key, stored))
        ]

    async def _drop(self, db: AsyncDatabase, is_chosen: Callable[[Spec], bool]) -> bool:
        place = self._place(_database(db))
        return await db.run(lambda tr: _walks.drop(tr.client, place, is_chosen))

    def _record(self, key: bytes, stored: bytes) -> R:
        try:
            return self._shape.record(stored)
        except ValueError as error:
            pass_on(error)
            msg = f"the record {unpack(key)[0]!r} of {self._name!r} does not fit its class: {error}"
            raise ValueError(msg) from error

    def _place(self, db: _Source) -> Place:
        return Place(db.space, self._name, self._key, self._shape.type_of)

    def _span(self, db: _Source, *bounds: RecordKey | None) -> Span:
        return Span(self._place(db).records, *(None if bound is None else self._packed(bound) for bound in bounds))

    def _packed(self, key: object) -> bytes:
        if not isinstance(key, RecordKey) or isinstance(key, bool):
            msg = f"the key of a record is a str, an int or a UUID, not {type(key).__name__}"
            raise TypeError(msg)
        _must_suit(self._key, self._key_kinds, key)
        if len(packed := pack((key,))) > SORT_KEY_BYTES_MAX:
            msg = f"the key of a record may take {SORT_KEY_BYTES_MAX:,} bytes, not {len(packed):,}"
            raise ValueError(msg)
        return packed


class AsyncIndex[R]:
    """An index of an `AsyncTable`. This is `Index` with calls to await."""

    def __init__(self, table: AsyncTable[R], spec: Spec, kinds: list[set[int | None]]) -> None:
        self._table, self._spec, self._kinds = table, spec, kinds

    @inspect.markcoroutinefunction
    def get(self, db: _Source, *values: object) -> Coroutine[Any, Any, R | None]:
        """Return the record that has these values in a unique index, or None."""
        if not self._spec.unique or len(values) != len(self._kinds):
            msg = "get needs a unique index, and a value for each of its fields; use page"
            raise TypeError(msg)
        return self._get(_source(db), self._span(db, values, None, None).stem)

    @inspect.markcoroutinefunction
    def page(
        self,
        db: _Source,
        *values: object,
        begin: object = None,
        end: object = None,
        reverse: bool = False,
        limit: int = 100,
        after: str | None = None,
    ) -> Coroutine[Any, Any, Page[R]]:
        """Return the records whose first fields have these values, in the order of the index. See `Index.page`."""
        return self._page(_source(db), self._span(db, values, begin, end), limit, after, reverse=reverse)

    async def count(self, db: _Source, *values: object, begin: object = None, end: object = None) -> int:
        """Count the records that `page` selects. A node scans their entries."""
        return await _count(_source(db), self._table._place(db), self._span(db, values, begin, end), self._spec)

    async def drop(self, db: AsyncDatabase) -> bool:
        """Delete this index from the database, and return whether it was there. The next ``prepare`` fills it anew."""
        return await self._table._drop(db, lambda spec: spec.name == self._spec.name)

    @transactional
    async def _get(self, tr: AsyncTransaction, entry: bytes) -> R | None:
        holder = await tr.client.get(entry)
        wanted = [(entry, pointed(holder))] if holder else []
        return next(iter(await self._table._fetch(tr, wanted, self._spec)), None)

    @transactional
    async def _page(self, tr: AsyncTransaction, span: Span, limit: int, after: str | None, *, reverse: bool) -> Page[R]:
        pairs, cursor = await span.read(tr.client, limit, after, reverse=reverse)
        wanted = [(entry, pointed(holder)) for entry, holder in pairs]
        return Page(await self._table._fetch(tr, wanted, self._spec), cursor)

    def _span(self, db: _Source, values: tuple[object, ...], begin: object, end: object) -> Span:
        if len(values) + (begin is not None or end is not None) > len(self._kinds):
            msg = f"too many values for an index on {', '.join(self._spec.fields)}; bounds are for the next field"
            raise TypeError(msg)
        stem = (
            self._table._place(db).prefix + self._spec.name + b"".join(map(self._sort_key, range(len(values)), values))
        )
        return Span(stem, *(None if bound is None else self._sort_key(len(values), bound) for bound in (begin, end)))

    def _sort_key(self, position: int, value: object) -> bytes:
        _must_suit(self._spec.fields[position], self._kinds[position], value)
        return sort_key(value)


async def _count(db: _Source, place: Place, span: Span, through: Spec | None) -> int:
    """Outside a transaction a node counts, and sends no keys. It counts at the version of the definition."""
    tr = db.client if isinstance(db, AsyncTransaction) else db.client.transaction()
    place.defined(await tr.get(place.definition), through)
    begin, end = span.range()
    if isinstance(db, AsyncTransaction):
        return await tr.count(begin, end)
    version = await tr.get_read_version()
    fields: dict[str, object] = {"begin_key": begin, "end_key": end, "count_only": True, "read_version": version}
    return sum([page.count async for page in key_pages(tr.caller.call, fields, None, one_moment=True)])


def _must_suit(field: str, kinds: set[int | None], value: object) -> None:
    """A value of another kind, such as "17" from a URL for 17, would silently find nothing."""
    if isinstance(value, Enum):
        value = value.value
    if value is not None and None not in kinds and kind_of(type(value)) not in kinds:
        msg = f"the field {field!r} holds no {type(value).__name__}: convert the value first"
        raise TypeError(msg)


def _text(what: str, given: object) -> str:
    if not isinstance(given, str) or not given:
        msg = f"{what} must be a string that is not empty, not {given!r}"
        raise TypeError(msg)
    return given


def _source(db: object) -> _Source:
    if not isinstance(db, _Source):
        msg = f"this needs what connect_async gives, or its transaction, not {type(db).__name__}; else use Table"
        raise TypeError(msg)
    return db


def _database(db: object) -> AsyncDatabase:
    if not isinstance(source := _source(db), AsyncDatabase):
        msg = "this call makes transactions of its own: pass the database"
        raise TypeError(msg)
    return source
