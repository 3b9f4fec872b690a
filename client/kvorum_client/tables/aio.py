"""`AsyncTable` and `AsyncIndex`, which hold the logic of both faces."""

# ruff: noqa: SLF001 - a table and its indexes are one unit

from __future__ import annotations

import functools
import inspect
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Any
from uuid import UUID

from kvorum_client._base.interrupts import pass_on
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
from kvorum_client.tables import _changes, _walks
from kvorum_client.tables._audit import Audit, Problem
from kvorum_client.tables._errors import DuplicateError
from kvorum_client.tables._feed import RecordCommits
from kvorum_client.tables._order import FIELDS_MAX
from kvorum_client.tables._ranges import Range
from kvorum_client.tables._steps import Steps
from kvorum_client.tables._stored import Place, Spec
from kvorum_client.toolkit import ttl_of

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Sequence

    from kvorum_client.database import AsyncCommits
    from kvorum_client.tables._lookups import Lookup
    from kvorum_client.tables._pages import Page
    from kvorum_client.tables._rows import Row
    from kvorum_client.tables._stored import Reads
    from kvorum_client.toolkit import Seconds


type _Element = str | int | UUID
type RecordKey = _Element | tuple[_Element, ...]
type Change = Callable[[dict[str, Any]], dict[str, Any]]
_Source = AsyncDatabase | AsyncTransaction
_ReadSource = AsyncDatabase | AsyncReadTransaction


class _AsyncRanges[R](ABC):
    """The calls that select records by the first fields of the key, or of an index."""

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
        """Return the records whose first fields have these values, in order. See `Table.page`."""
        selected = self._range(db, values, begin, end)
        return _read(db, lambda tr: selected.page(tr, limit, after, reverse=reverse, skips=skip_unreadable))

    def items(
        self, db: _ReadSource, *values: object, begin: object = None, end: object = None, reverse: bool = False
    ) -> AsyncIterator[R]:
        """Give ``async for`` all records that `page` selects. See `Table.items`."""
        return _records_of(db, Steps(self._range(db, values, begin, end), reverse=reverse))

    async def count(self, db: _ReadSource, *values: object, begin: object = None, end: object = None) -> int:
        """Count the records that `page` selects. A node scans their keys."""
        selected = self._range(db, values, begin, end)
        if isinstance(db, AsyncDatabase):
            return await selected.count(tr := db.client.transaction(), tr)
        return await _read(db, lambda tr: selected.count(tr, None))

    @inspect.markcoroutinefunction
    def delete_range(
        self, db: _Source, *values: object, begin: object = None, end: object = None
    ) -> Coroutine[Any, Any, int]:
        """Delete the records that `page` selects, and return how many. See `Table.delete_range`."""
        if (selected := self._range(_writable(db), values, begin, end)).is_whole:
            msg = "delete_range needs a value or a bound. The database's clear deletes a whole table"
            raise TypeError(msg)
        return _delete_in_steps(db, Steps(selected)) if isinstance(db, AsyncDatabase) else _delete_at_once(db, selected)

    @abstractmethod
    def _range(self, db: object, values: Sequence[object], begin: object, end: object) -> Range[R]: ...


class AsyncTable[R](_AsyncRanges[R]):
    """
    Typed records with indexes, for asyncio. This is `Table` with calls to await; the arguments are the same.

    Calls that are gathered in one transaction take turns.
    """

    def __init__(self, name: str, record: type[R], *, key: str | tuple[str, ...]) -> None:
        try:
            from kvorum_client.tables._records import Records  # noqa: PLC0415 - pydantic is an extra
        except ImportError as error:
            msg = f"tables need pydantic 2.12 or later ({error}): in kvorum's source, run pip install '.[tables]'"
            raise ImportError(msg) from error
        names = tuple(_text("key", each) for each in (key if isinstance(key, tuple | list) else [key]))
        self._name, self._records = _text("name", name), Records(record, names)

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
        return self._delete(_writable(db), [self._records.key.spellings(key)], bool)

    @inspect.markcoroutinefunction
    def delete_many(self, db: _Source, keys: Iterable[RecordKey]) -> Coroutine[Any, Any, int]:
        """Delete these records in one transaction, and return how many of them existed."""
        wanted = [*map(self._records.key.spellings, listed(db, keys, "keys"))]
        return _in_parts_else(db, self._delete(_writable(db), wanted, int))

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
        self, tr: AsyncTransaction, rows: dict[bytes, tuple[R, Row]], ttl_s: float | None, existing: _changes.Existing
    ) -> None:
        await _changes.put(tr.client, self._place(tr), self._records, rows, ttl_s=ttl_s, existing=existing)

    @transactional
    async def _update(self, tr: AsyncTransaction, key: RecordKey, change: Callable[[R], R]) -> R | None:
        if (record := await self._before_update(tr, key)) is None:
            return None
        await self.put(tr, changed := self._records.updated(record, change), keep_ttl=True)
        return changed

    async def _before_update(self, tr: AsyncTransaction, key: RecordKey) -> R | None:
        return await _changes.before_update(tr.client, self._place(tr), self._records, self._records.key.spellings(key))

    @transactional
    async def _delete[T](self, tr: AsyncTransaction, keys: list[list[bytes]], result: Callable[[int], T]) -> T:
        return result(await _changes.delete(tr.client, self._place(tr), self._records, keys))

    def _get[T](
        self, db: _ReadSource, keys: Iterable[object], result: Callable[[list[R | None]], T]
    ) -> Coroutine[Any, Any, T]:
        place, wanted = self._place(db), [*map(self._records.key.spellings, keys)]

        async def read(get_many: _changes.GetMany) -> T:
            defined, found = await _changes.look_up(get_many, place, wanted)
            return result(self._records.reading(place, defined).each(found))

        if isinstance(db, AsyncDatabase):  # one call sees one moment, so it needs no transaction
            return read(functools.partial(db.client.get_many, consistency="read_index"))
        return _read(db, lambda tr: read(tr.get_many))

    async def _drop(self, db: AsyncDatabase, is_chosen: Callable[[Spec], bool]) -> bool:
        place = self._place(_database(db))
        return await db.run(lambda tr: _walks.drop(tr.client, place, is_chosen))

    def _place(self, db: object) -> Place:
        return Place(_readable(db).space, self._name, self._records.key.name, self._records.shape.paths.type_of)

    def _range(self, db: object, values: Sequence[object], begin: object, end: object) -> Range[R]:
        return Range(self._records, self._place(db), None, values, (begin, end))


class AsyncIndex[R](_AsyncRanges[R]):
    """An index of an `AsyncTable`. This is `Index` with calls to await."""

    def __init__(self, table: AsyncTable[R], spec: Spec, kinds: list[Lookup]) -> None:
        self._table, self._spec, self._lookups = table, spec, kinds

    @inspect.markcoroutinefunction
    def get(self, db: _ReadSource, *values: object) -> Coroutine[Any, Any, R | None]:
        """Return the record that has these values in a unique index, or None."""
        if not self._spec.unique or len(values) != len(self._lookups):
            msg = "get needs a unique index, and a value for each of its fields; use page"
            raise TypeError(msg)
        return _read(db, self._range(db, values, None, None).only)

    async def drop(self, db: AsyncDatabase) -> bool:
        """Delete this index from the database, and return whether it was there. The next ``prepare`` fills it anew."""
        return await self._table._drop(db, lambda spec: spec.name == self._spec.name)

    def _range(self, db: object, values: Sequence[object], begin: object, end: object) -> Range[R]:
        return Range(self._table._records, self._table._place(db), (self._spec, self._lookups), values, (begin, end))


async def _records_of[R](db: _ReadSource, steps: Steps[R]) -> AsyncIterator[R]:
    while not steps.is_over:
        for record in await next_records(db, steps):
            yield record


async def next_records[R](db: _ReadSource, steps: Steps[R]) -> list[R]:
    """One step of ``items``."""
    return steps.advance(await _read(db, steps.read))


@transactional
async def _delete_at_once(tr: AsyncTransaction, selected: Range[Any]) -> int:
    steps, total = Steps(selected), 0
    while not steps.is_over:
        total += steps.advance(await steps.delete(tr.client, tr.client))
    return total


async def _delete_in_steps(db: AsyncDatabase, steps: Steps[Any]) -> int:
    """A step conflicts only with changes of the records that it deletes, not with new ones."""
    total = 0
    while not steps.is_over:
        total += steps.advance(await db.client.run(lambda tr: steps.delete(tr, tr.snapshot)))
    return total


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
    return await tr.client._with_ttls(work(tr.client.snapshot if is_snapshot else tr.client))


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
