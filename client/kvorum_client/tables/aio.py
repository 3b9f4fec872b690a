"""`AsyncTable` and `AsyncIndex`, which hold the logic of both faces."""

# ruff: noqa: SLF001 - a table and its indexes are one unit

from __future__ import annotations

import functools
import inspect
from typing import TYPE_CHECKING, Any
from uuid import UUID

from kvorum_client._base.interrupts import pass_on
from kvorum_client._calls.batches import key_pages
from kvorum_client.database import (
    AsyncDatabase,
    AsyncReadTransaction,
    AsyncTransaction,
    Database,
    ReadTransaction,
    transactional,
)
from kvorum_client.errors import InvalidRequestError
from kvorum_client.tables import _walks
from kvorum_client.tables._errors import DuplicateError
from kvorum_client.tables._order import FIELDS_MAX, sort_key
from kvorum_client.tables._pages import Page, Span
from kvorum_client.tables._rows import Row
from kvorum_client.tables._stored import Place, Spec, Write, pointed
from kvorum_client.toolkit import ttl_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence

    from kvorum_client.tables._lookups import Lookup
    from kvorum_client.tables._reading import Found, Reading
    from kvorum_client.tables._stored import Reads
    from kvorum_client.toolkit import Seconds


RecordKey = str | int | UUID
type Change = Callable[[dict[str, Any]], dict[str, Any]]
_Source = AsyncDatabase | AsyncTransaction
_ReadSource = AsyncDatabase | AsyncReadTransaction


class AsyncTable[R]:
    """
    Typed records with indexes, for asyncio. This is `Table` with calls to await; the arguments are the same.

    Calls that are gathered in one transaction take turns.
    """

    def __init__(self, name: str, record: type[R], *, key: str) -> None:
        try:
            from kvorum_client.tables._records import Records  # noqa: PLC0415 - pydantic is an extra
        except ImportError as error:
            msg = f"tables need pydantic 2.12 or later ({error}): in kvorum's source, run pip install '.[tables]'"
            raise ImportError(msg) from error
        self._name, self._records = _text("name", name), Records(record, _text("key", key))

    def index(self, *fields: str, unique: bool = False) -> AsyncIndex[R]:
        """Define an index on these fields, which `prepare` then declares. See `Table.index`."""
        if not 1 <= len(fields) <= FIELDS_MAX:
            msg = f"an index has 1 to {FIELDS_MAX} fields, not {len(fields)}"
            raise ValueError(msg)
        paths = tuple(_text("a field", path) for path in fields)
        return AsyncIndex(self, *self._records.define(paths, unique=bool(unique)))

    async def prepare(self, db: AsyncDatabase) -> None:
        """Declare the table and its indexes, and fill the new ones. See `Table.prepare`."""
        place, specs = self._place(_database(db)), [*self._records.specs.values()]
        stored = await db.run(lambda tr: _walks.declare(tr.client, place, specs, self._records.checks()))
        await _walks.Complete(db, place, self._records.checks()).run()
        for spec in specs:
            if not stored.indexes[spec.name].filled:
                await self._fill(db, place, stored.indexes[spec.name])

    @inspect.markcoroutinefunction
    def put(
        self, db: _Source, record: R, *, ttl: Seconds | None = None, keep_ttl: bool = False
    ) -> Coroutine[Any, Any, None]:
        """Store a record, in place of the one with its key. See `Table.put`."""
        if keep_ttl and ttl is not None:
            msg = "keep_ttl excludes ttl: give one of them"
            raise InvalidRequestError(msg)
        return self._put(
            _writable(db), *self._records.shape.row(record), None if ttl is None else ttl_of(ttl), keep_ttl=keep_ttl
        )

    @inspect.markcoroutinefunction
    def update(self, db: _Source, key: RecordKey, change: Callable[[R], R]) -> Coroutine[Any, Any, R | None]:
        """Store what ``change``, an ordinary function, makes of a record. See `Table.update`."""
        return self._update(_writable(db), key, change)

    @inspect.markcoroutinefunction
    def get(self, db: _ReadSource, key: RecordKey) -> Coroutine[Any, Any, R | None]:
        """Return the record with this key, or None."""
        return _read(db, functools.partial(self._get, self._place(db), self._records.spellings(key)))

    @inspect.markcoroutinefunction
    def delete(self, db: _Source, key: RecordKey) -> Coroutine[Any, Any, bool]:
        """Delete the record with this key, and return whether it existed."""
        return self._delete(_writable(db), self._records.spellings(key))

    @inspect.markcoroutinefunction
    def page(
        self,
        db: _ReadSource,
        *,
        begin: RecordKey | None = None,
        end: RecordKey | None = None,
        reverse: bool = False,
        limit: int = 100,
        after: str | None = None,
        skip_unreadable: bool = False,
    ) -> Coroutine[Any, Any, Page[R]]:
        """Return records in the order of their keys. The options are those of `Index.page`."""
        place = self._place(db)
        span, start = self._span(place, begin, end), len(place.records)

        async def read(tr: Reads) -> Page[R]:
            pairs, cursor = await span.read(tr, limit, after, reverse=reverse)
            reading = self._records.reading(place, await tr.get(place.definition))
            return reading.page([(b"", key[start:], stored) for key, stored in pairs], cursor, skips=skip_unreadable)

        return _read(db, read)

    async def count(self, db: _ReadSource, *, begin: RecordKey | None = None, end: RecordKey | None = None) -> int:
        """Count the records that `page` selects. A node scans their keys."""
        place = self._place(db)
        return await _count(db, place, self._span(place, begin, end), None)

    async def drop_index(self, db: AsyncDatabase, *fields: str) -> bool:
        """Delete the stored indexes on these fields that this object does not define. See `Table.drop_index`."""
        return await self._drop(db, lambda spec: spec.fields == fields and spec.name not in self._records.specs)

    async def rewrite(self, db: AsyncDatabase, name: str, change: Change) -> None:
        """Pass the fields of each record through ``change``, an ordinary function. See `Table.rewrite`."""
        place, name = self._place(_database(db)), _text("name", name)
        await db.run(lambda tr: _walks.declare_if_new(tr.client, place))
        rewritten = functools.partial(self._records.rewritten, change)
        await _walks.Rewrite(db, place, name, self._records.checks(), rewritten).run()

    async def _fill(self, db: AsyncDatabase, place: Place, index: Spec) -> None:
        try:
            await _walks.Fill(db, place, index.name, self._records.checks()).run()
        except (ValueError, DuplicateError) as error:
            pass_on(error)
            # The declared index would stop running replicas: they write such values, or give each record the default.
            if isinstance(error, ValueError) or index.defaults:
                await self._drop(db, lambda spec: spec.name == index.name and not spec.filled)
            raise

    @transactional
    async def _put(self, tr: AsyncTransaction, record: R, row: Row, ttl_s: float | None, *, keep_ttl: bool) -> None:
        place, key = self._place(tr), self._records.packed(getattr(record, self._records.key))
        # The stored indexes are usually those of this code, so their entries are read in the same request.
        likely = [place.possible_entry(spec, key, row) for spec in self._records.specs.values() if spec.unique]
        entries = [entry.key for entry in likely if entry and entry.is_exclusive]
        defined, stored, *holders = await tr.client.get_many([place.definition, place.records + key, *entries])
        definition, old = place.writable(defined), Row.decode(stored)
        write = Write(key, old, self._records.columns(definition, record, row).put(stored, old), ttl_s)
        if keep_ttl and stored is not None:
            write = await place.keeping_ttl(tr.client, write)
        await place.write(tr.client, definition.indexes.values(), [write], dict(zip(entries, holders, strict=True)))

    @transactional
    async def _update(self, tr: AsyncTransaction, key: RecordKey, change: Callable[[R], R]) -> R | None:
        if (record := await self.get(tr, key)) is None:
            return None
        await self.put(tr, changed := self._records.updated(record, change), keep_ttl=True)
        return changed

    @transactional
    async def _delete(self, tr: AsyncTransaction, keys: list[bytes]) -> bool:
        place = self._place(tr)
        defined, key, stored = await _first(tr.client, place, keys)
        specs = place.defined(defined).indexes.values()
        if stored is not None:
            await place.write(tr.client, specs, [Write(key, Row.decode(stored), None)], {})
        return stored is not None

    async def _get(self, place: Place, keys: list[bytes], tr: Reads) -> R | None:
        defined, key, stored = await _first(tr, place, keys)
        return next(iter(self._records.reading(place, defined).page([(b"", key, stored)]).items), None)

    async def _drop(self, db: AsyncDatabase, is_chosen: Callable[[Spec], bool]) -> bool:
        place = self._place(_database(db))
        return await db.run(lambda tr: _walks.drop(tr.client, place, is_chosen))

    def _place(self, db: object) -> Place:
        return Place(_readable(db).space, self._name, self._records.key, self._records.shape.paths.type_of)

    def _span(self, place: Place, *bounds: RecordKey | None) -> Span:
        return Span(place.records, *(None if bound is None else self._records.packed(bound) for bound in bounds))


class AsyncIndex[R]:
    """An index of an `AsyncTable`. This is `Index` with calls to await."""

    def __init__(self, table: AsyncTable[R], spec: Spec, kinds: list[Lookup]) -> None:
        self._table, self._spec, self._lookups = table, spec, kinds

    @inspect.markcoroutinefunction
    def get(self, db: _ReadSource, *values: object) -> Coroutine[Any, Any, R | None]:
        """Return the record that has these values in a unique index, or None."""
        if not self._spec.unique or len(values) != len(self._lookups):
            msg = "get needs a unique index, and a value for each of its fields; use page"
            raise TypeError(msg)
        place = self._table._place(db)
        entry = self._span(place, values, None, None).stem

        async def read(tr: Reads) -> R | None:
            holder = await tr.get(entry)
            reading, found = await self._fetch(tr, place, [(entry, holder)] if holder else [])
            return next(iter(reading.page(found).items), None)

        return _read(db, read)

    @inspect.markcoroutinefunction
    def page(
        self,
        db: _ReadSource,
        *values: object,
        begin: object = None,
        end: object = None,
        reverse: bool = False,
        limit: int = 100,
        after: str | None = None,
        skip_unreadable: bool = False,
    ) -> Coroutine[Any, Any, Page[R]]:
        """Return the records whose first fields have these values, in the order of the index. See `Index.page`."""
        place = self._table._place(db)
        span = self._span(place, values, begin, end)

        async def read(tr: Reads) -> Page[R]:
            pairs, cursor = await span.read(tr, limit, after, reverse=reverse)
            reading, found = await self._fetch(tr, place, pairs)
            return reading.page(found, cursor, skips=skip_unreadable)

        return _read(db, read)

    async def count(self, db: _ReadSource, *values: object, begin: object = None, end: object = None) -> int:
        """Count the records that `page` selects. A node scans their entries."""
        place = self._table._place(db)
        return await _count(db, place, self._span(place, values, begin, end), self._spec)

    async def drop(self, db: AsyncDatabase) -> bool:
        """Delete this index from the database, and return whether it was there. The next ``prepare`` fills it anew."""
        return await self._table._drop(db, lambda spec: spec.name == self._spec.name)

    async def _fetch(
        self, tr: Reads, place: Place, pairs: Sequence[tuple[bytes, bytes]]
    ) -> tuple[Reading[R], Iterable[Found]]:
        """The records for some entries and their values. The same request reads the definition."""
        entries, keys = [entry for entry, _ in pairs], [pointed(holder) for _, holder in pairs]
        defined, *stored = await tr.get_many([place.definition, *map(place.records.__add__, keys)])
        return self._table._records.reading(place, defined, self._spec), zip(entries, keys, stored, strict=True)

    def _span(self, place: Place, values: tuple[object, ...], begin: object, end: object) -> Span:
        if len(values) + (begin is not None or end is not None) > len(self._lookups):
            msg = f"too many values for an index on {', '.join(self._spec.fields)}; bounds are for the next field"
            raise TypeError(msg)
        keys = [
            sort_key(lookup.converted(lookup.bound(value)))
            for lookup, value in zip(self._lookups, values, strict=False)
        ]
        bounds = [None if each is None else sort_key(self._lookups[len(values)].bound(each)) for each in (begin, end)]
        return Span(b"".join((place.prefix, self._spec.name, *keys)), *bounds)


async def _first(tr: Reads, place: Place, keys: list[bytes]) -> tuple[bytes | None, bytes, bytes | None]:
    """The definition, and the first of the keys that has a record, with that record."""
    defined, *found = await tr.get_many([place.definition, *(place.records + key for key in keys)])
    at = 0 if found[0] is not None else -1
    return defined, keys[at], found[at]


def _read[T](db: _ReadSource, work: Callable[[Reads], Awaitable[T]]) -> Coroutine[Any, Any, T]:
    """Do the reads of a call in one transaction, or through the snapshot of one."""
    if isinstance(db, _Source):
        return _in_transaction(db, work, is_snapshot=False)
    return _in_transaction(db._whole, work, is_snapshot=True)


@transactional
async def _in_transaction[T](tr: AsyncTransaction, work: Callable[[Reads], Awaitable[T]], *, is_snapshot: bool) -> T:
    return await work(tr.client.snapshot if is_snapshot else tr.client)


async def _count(db: _ReadSource, place: Place, span: Span, through: Spec | None) -> int:
    """Outside a transaction a node counts, and sends no keys. It counts at the version of the definition."""
    begin, end = span.range()
    if not isinstance(db, AsyncDatabase):
        place.defined(await db._reads.get(place.definition), through)
        return await db._reads.count(begin, end)
    tr = db.client.transaction()
    place.defined(await tr.get(place.definition), through)
    version = await tr.get_read_version()
    fields: dict[str, object] = {"begin_key": begin, "end_key": end, "count_only": True, "read_version": version}
    return sum([page.count async for page in key_pages(tr.caller.call, fields, None, one_moment=True)])


def _text(what: str, given: object) -> str:
    if not isinstance(given, str) or not given:
        msg = f"{what} must be a string that is not empty, not {given!r}"
        raise TypeError(msg)
    return given


def _readable(db: object) -> _ReadSource:
    if not isinstance(db, _ReadSource):
        msg = f"this needs what connect_async gives, or its transaction, not {type(db).__name__}"
        raise TypeError(f"{msg}; else use Table" if isinstance(db, Database | ReadTransaction) else msg)
    return db


def _writable(db: object) -> _Source:
    if not isinstance(source := _readable(db), _Source):
        msg = "a snapshot only reads: pass its transaction"
        raise TypeError(msg)
    return source


def _database(db: object) -> AsyncDatabase:
    if not isinstance(source := _readable(db), AsyncDatabase):
        msg = "this call makes transactions of its own: pass the database"
        raise TypeError(msg)
    return source
