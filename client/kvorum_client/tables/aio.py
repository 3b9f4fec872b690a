"""`AsyncTable` and `AsyncIndex`, which hold the logic of both faces."""

# ruff: noqa: SLF001 - a table and its indexes are one unit

from __future__ import annotations

import functools
import inspect
import itertools
from typing import TYPE_CHECKING, Any, Literal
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
from kvorum_client.database.transactions.iterators import for_this_run
from kvorum_client.errors import InvalidRequestError, TooLargeError
from kvorum_client.subspace import BEHIND_ALL
from kvorum_client.tables import _walks, _writing
from kvorum_client.tables._audit import Audit, Problem
from kvorum_client.tables._errors import DuplicateError
from kvorum_client.tables._feed import RecordCommits
from kvorum_client.tables._order import FIELDS_MAX
from kvorum_client.tables._pages import Page, Span
from kvorum_client.tables._rows import ITEMS, Row
from kvorum_client.tables._stored import Place, Spec, pointed
from kvorum_client.tables._writing import Write, keeping_ttl
from kvorum_client.toolkit import ttl_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence

    from kvorum_client.database import AsyncCommits
    from kvorum_client.tables._lookups import Lookup
    from kvorum_client.tables._reading import Found, Reading
    from kvorum_client.tables._stored import Reads
    from kvorum_client.toolkit import Seconds


RecordKey = str | int | UUID
type Change = Callable[[dict[str, Any]], dict[str, Any]]
type _Existing = Literal["replace", "keep", "refuse"]
"""What a write does to a record with its key: replace it, replace it and keep its TTL, or raise."""
type _GetMany = Callable[[list[bytes]], Awaitable[list[bytes | None]]]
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
        return self._put(_writable(db), self._records.rows([record]), _ttl_s(ttl), "keep" if keep_ttl else "replace")

    @inspect.markcoroutinefunction
    def put_many(self, db: _Source, records: Iterable[R], *, ttl: Seconds | None = None) -> Coroutine[Any, Any, None]:
        """Store all records in one transaction, or none. See `Table.put_many`."""
        rows = self._records.rows(listed(db, records, "records"))
        return _in_parts_else(db, self._put(_writable(db), rows, _ttl_s(ttl), "replace"))

    @inspect.markcoroutinefunction
    def insert(self, db: _Source, record: R, *, ttl: Seconds | None = None) -> Coroutine[Any, Any, None]:
        """Store a record whose key is new. See `Table.insert`."""
        return self._put(_writable(db), self._records.rows([record]), _ttl_s(ttl), "refuse")

    @inspect.markcoroutinefunction
    def update(self, db: _Source, key: RecordKey, change: Callable[[R], R]) -> Coroutine[Any, Any, R | None]:
        """Store what ``change``, an ordinary function, makes of a record. See `Table.update`."""
        return self._update(_writable(db), key, change)

    @inspect.markcoroutinefunction
    def get(self, db: _ReadSource, key: RecordKey) -> Coroutine[Any, Any, R | None]:
        """Return the record with this key, or None."""
        return self._get(db, [key], lambda records: records[0])

    @inspect.markcoroutinefunction
    def get_many(self, db: _ReadSource, keys: Iterable[RecordKey]) -> Coroutine[Any, Any, list[R | None]]:
        """Return the record or None for each key, in the order of the keys and from one snapshot."""
        return self._get(db, listed(db, keys, "keys"), list)

    @inspect.markcoroutinefunction
    def delete(self, db: _Source, key: RecordKey) -> Coroutine[Any, Any, bool]:
        """Delete the record with this key, and return whether it existed."""
        return self._delete(_writable(db), [self._records.spellings(key)], bool)

    @inspect.markcoroutinefunction
    def delete_many(self, db: _Source, keys: Iterable[RecordKey]) -> Coroutine[Any, Any, int]:
        """Delete these records in one transaction, and return how many of them existed."""
        wanted = [*map(self._records.spellings, listed(db, keys, "keys"))]
        return _in_parts_else(db, self._delete(_writable(db), wanted, int))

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

    async def check(self, db: AsyncDatabase, *, repair: bool = False) -> list[Problem]:
        """Compare the records with the indexes, and return the problems. See `Table.check`."""
        return await Audit(db, self._place(_database(db)), self._records, repairs=repair).run()

    def commits(
        self, db: AsyncDatabase, *, after: str | None = None, skip_unreadable: bool = False
    ) -> AsyncCommits[R | None]:
        """Follow the records, to keep a copy elsewhere. See `Table.commits`."""
        place = self._place(_database(db))
        return RecordCommits(db, place, self._records.unindexed(place), after, skips=skip_unreadable)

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
    async def _put(
        self, tr: AsyncTransaction, rows: dict[bytes, tuple[R, Row]], ttl_s: float | None, existing: _Existing
    ) -> None:
        place, client = self._place(tr), tr.client
        # The stored indexes are usually those of this code, so their entries are read in the same request.
        likely = self._records.exclusive_entries(place, rows)
        defined, *found = await client.get_many([place.definition, *map(place.records.__add__, rows), *likely])
        definition, writes = place.writable(defined), []
        columns = self._records.columns(definition)
        for (key, (record, row)), stored in zip(rows.items(), found, strict=False):
            if existing == "refuse" and stored is not None:
                raise place.duplicate((place.key_field,), key, key)
            old = self._records.shape.decode(stored)
            write = Write(key, old, columns(record, row).put(stored, old), ttl_s)
            writes.append(await keeping_ttl(client, place, write) if existing == "keep" and stored else write)
        holders = dict(zip(likely, found[len(rows) :], strict=True))
        await _writing.write(client, place, definition.indexes.values(), writes, holders)

    @transactional
    async def _update(self, tr: AsyncTransaction, key: RecordKey, change: Callable[[R], R]) -> R | None:
        if (record := await self.get(tr, key)) is None:
            return None
        await self.put(tr, changed := self._records.updated(record, change), keep_ttl=True)
        return changed

    @transactional
    async def _delete[T](self, tr: AsyncTransaction, keys: list[list[bytes]], result: Callable[[int], T]) -> T:
        place, decode = self._place(tr), self._records.shape.decode
        defined, found = await _look_up(tr.client.get_many, place, keys)
        writes = {key: Write(key, decode(stored), None) for key, stored in found if stored is not None}
        await _writing.write(tr.client, place, place.defined(defined).indexes.values(), [*writes.values()], {})
        return result(len(writes))

    def _get[T](
        self, db: _ReadSource, keys: Iterable[object], result: Callable[[list[R | None]], T]
    ) -> Coroutine[Any, Any, T]:
        place, wanted = self._place(db), [*map(self._records.spellings, keys)]

        async def read(get_many: _GetMany) -> T:
            defined, found = await _look_up(get_many, place, wanted)
            return result(self._records.reading(place, defined).each(found))

        if isinstance(db, AsyncDatabase):  # one call sees one moment, so it needs no transaction
            return read(functools.partial(db.client.get_many, consistency="read_index"))
        return _read(db, lambda tr: read(tr.get_many))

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
        spans = self._spans(place, values, None, None)

        async def read(tr: Reads) -> R | None:
            holder = await tr.get(entry := (await _first_used(tr, spans)).stem)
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
        spans = self._spans(place, values, begin, end)

        async def read(tr: Reads) -> Page[R]:
            pairs, cursor = await (await _first_used(tr, spans)).read(tr, limit, after, reverse=reverse)
            reading, found = await self._fetch(tr, place, pairs)
            return reading.page(found, cursor, skips=skip_unreadable)

        return _read(db, read)

    async def count(self, db: _ReadSource, *values: object, begin: object = None, end: object = None) -> int:
        """Count the records that `page` selects. A node scans their entries."""
        place = self._table._place(db)
        spans = self._spans(place, values, begin, end)
        return await _count(db, place, await _read(db, lambda tr: _first_used(tr, spans)), self._spec)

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

    def _spans(self, place: Place, values: tuple[object, ...], begin: object, end: object) -> list[Span]:
        if self._spec.items and any(path.endswith(ITEMS) for path in self._spec.fields[len(values) :]):
            msg = f"an index on {', '.join(self._spec.fields)} needs a value of its list, or records would repeat"
            raise TypeError(msg)
        if len(values) + (begin is not None or end is not None) > len(self._lookups):
            msg = f"too many values for an index on {', '.join(self._spec.fields)}; bounds are for the next field"
            raise TypeError(msg)
        spellings = [lookup.spellings(value) for lookup, value in zip(self._lookups, values, strict=False)]
        following = self._lookups[len(values) :]
        bounds = [None if each is None else following[0].sort_key(following[0].bound(each)) for each in (begin, end)]
        stem = place.prefix + self._spec.name
        return [Span(b"".join((stem, *keys)), *bounds) for keys in itertools.product(*spellings)]


async def _first_used(tr: Reads, spans: list[Span]) -> Span:
    """Of the spellings of some values, the first that a record has. The last one needs no request."""
    for span in spans[:-1]:
        if await tr.get_range(span.stem, span.stem + BEHIND_ALL, limit=1):
            return span
    return spans[-1]


async def _look_up(
    get_many: _GetMany, place: Place, keys: list[list[bytes]]
) -> tuple[bytes | None, list[tuple[bytes, bytes | None]]]:
    """The definition; and for each key, the first of its spellings that has a record, with that record."""
    spelt = [key for spellings in keys for key in spellings]
    defined, *values = await get_many([place.definition, *map(place.records.__add__, spelt)])
    stored = dict(zip(spelt, values, strict=True))
    chosen = [spellings[0 if stored[spellings[0]] is not None else -1] for spellings in keys]
    return defined, [(key, stored[key]) for key in chosen]


def _in_parts_else[T](db: object, call: Coroutine[Any, Any, T]) -> Coroutine[Any, Any, T]:
    """A batch that is a transaction of its own names the way out if it is too large."""

    async def advised() -> T:
        try:
            return await call
        except TooLargeError as error:
            way_out = "pass smaller parts, as itertools.batched makes them. Index entries count too"
            error.args = (f"{error}. Nothing was written: {way_out}",)
            raise

    return advised() if isinstance(db, AsyncDatabase) else call


def _ttl_s(ttl: Seconds | None) -> float | None:
    return None if ttl is None else ttl_of(ttl)


def _read[T](db: _ReadSource, work: Callable[[Reads], Awaitable[T]]) -> Coroutine[Any, Any, T]:
    """Do the reads of a call at one version. Outside a transaction nothing commits, so nothing can conflict."""
    if isinstance(db, AsyncDatabase):
        return db.client.run(lambda tr: work(tr.snapshot))
    if isinstance(db, AsyncTransaction):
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


def listed[T](db: object, given: Iterable[T], name: str) -> list[T]:
    """The keys or records of a batch. Each run of a transaction gets the same ones from an iterator."""
    if isinstance(given, str | bytes):
        msg = f"give a list of {name}: a {type(given).__name__} is one key"
        raise TypeError(msg)
    view = db._reads if isinstance(db, ReadTransaction) else db
    return [*for_this_run(getattr(getattr(view, "_whole", view), "client", None), given, name)]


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
