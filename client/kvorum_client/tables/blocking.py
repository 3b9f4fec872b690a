"""`Table` and `Index`, for code without asyncio. Each call runs its async twin."""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING, Any, cast

from kvorum_client.database import (
    AsyncDatabase,
    AsyncReadTransaction,
    Commits,
    Database,
    ReadTransaction,
    Transaction,
    transactional,
)
from kvorum_client.tables._steps import Steps
from kvorum_client.tables.aio import AsyncTable, listed, next_records
from kvorum_client.toolkit import Bridge

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Iterable, Iterator

    from kvorum_client.tables._audit import Problem
    from kvorum_client.tables._pages import Page
    from kvorum_client.tables.aio import AsyncIndex, Change, RecordKey
    from kvorum_client.toolkit import Seconds


class _Ranges[R]:
    """The calls that select records by the first fields of the key, or of an index."""

    _logic: AsyncTable[R] | AsyncIndex[R]

    def page(
        self,
        db: Database | ReadTransaction,
        *values: object,
        begin: object = None,
        end: object = None,
        reverse: bool = False,
        limit: int = 100,
        after: str | None = None,
        skip_unreadable: bool = False,
    ) -> Page[R]:
        """
        Return the records whose first fields have these values, in the order of the key or of the index.

        Args:
            db: A database, a transaction, or its ``snapshot``.
            *values: Values for the first fields of the key or the index. Without any, all records are selected.
            begin: The lower bound of the next field, inclusive.
            end: The upper bound of the next field, exclusive.
            reverse: Begin with the last record.
            limit: The maximum number of records, up to 10,000.
            after: The `Page.cursor` of an earlier page, of either direction. Any other text raises `CursorError`.
            skip_unreadable: List the unreadable records in `Page.unreadable`, instead of raising for the first.
        """
        page = functools.partial(self._logic.page, begin=begin, end=end, reverse=reverse, limit=limit, after=after)
        return _run(db, lambda twin: page(twin, *values, skip_unreadable=skip_unreadable))

    def count(self, db: Database | ReadTransaction, *values: object, begin: object = None, end: object = None) -> int:
        """Count the records that `page` selects. A node scans their keys."""
        return _run(db, lambda twin: self._logic.count(twin, *values, begin=begin, end=end))

    def items(
        self,
        db: Database | ReadTransaction,
        *values: object,
        begin: object = None,
        end: object = None,
        reverse: bool = False,
    ) -> Iterator[R]:
        """Iterate over all records that `page` selects. On a database, each page is read from its own snapshot."""
        _must_be_blocking(db)
        twin = db.db if isinstance(db, Database) else db._reads  # noqa: SLF001 - of this package
        return _records_of(db, Steps(self._logic._range(twin, values, begin, end), reverse=reverse))  # noqa: SLF001 - one class in two faces

    def delete_range(
        self, db: Database | Transaction, *values: object, begin: object = None, end: object = None
    ) -> int:
        """
        Delete the records that `page` selects, and return how many. It needs a value or a bound.

        On a database it commits in batches, so call it again after a crash. In a transaction it is all or nothing.
        """
        return _run(db, lambda twin: self._logic.delete_range(twin, *values, begin=begin, end=end))


class Table[R](_Ranges[R]):
    """
    Typed records with indexes that always match them. It needs the extra ``tables``.

    ```python
    orders = kvorum.Table("order", Order, key="id")
    by_number = orders.index("number", unique=True)
    orders.prepare(db)
    orders.put(db, order)
    ```

    A table holds no connection, so threads, processes and databases may share it. A call that gets a database is a
    transaction. A call that gets a transaction joins it, and writes nothing if it raises.

    Args:
        name: The table owns the keys that begin with this name.
        record: The class of the records: a dataclass or a pydantic model.
        key: The field that identifies a record, or a tuple of fields. Each holds a str, an int or a UUID.
    """

    _logic: AsyncTable[R]

    def __init__(self, name: str, record: type[R], *, key: str | tuple[str, ...]) -> None:
        self._logic = AsyncTable(name, record, key=key)

    def index(self, *fields: str, unique: bool = False) -> Index[R]:
        """
        Define an index on these fields, which `prepare` then declares. ``"address.city"`` is a nested field.

        One field may be a list, written as ``"tags[]"``. A record is then found by each of its items.

        With ``unique``, no two records may have the same values, unless one of the values is None.
        """
        return Index(self._logic.index(*fields, unique=unique))

    def prepare(self, db: Database) -> None:
        """
        Declare the table and its indexes, and fill the new ones. Call it at each start, from any number of processes.

        Raises:
            DuplicateError: Two records break a new unique index. Change one of them, and call again.
        """
        _run(db, self._logic.prepare)

    def put(self, db: Database | Transaction, record: R, *, ttl: Seconds | None = None, keep_ttl: bool = False) -> None:
        """
        Store a record, in place of the one with its key. Stored columns that the class does not know are kept.

        Args:
            db: A database or a transaction.
            record: An instance of the table's class.
            ttl: The record expires after so many seconds. By default it never does, even if the old one would have.
            keep_ttl: The record expires when the old one would have.

        Raises:
            DuplicateError: Another record has the same values in a unique index.
            TypeError: The record would not be read back equal.
            ValueError: A changed column has stored members that the class does not know.
        """
        _run(db, lambda twin: self._logic.put(twin, record, ttl=ttl, keep_ttl=keep_ttl))

    def put_many(self, db: Database | Transaction, records: Iterable[R], *, ttl: Seconds | None = None) -> None:
        """
        Do `put` for all records in one transaction, or for none. Of records with one key, the last counts.

        Raises:
            TooLargeError: No transaction can hold the records and their entries. Pass them in parts.
        """
        records = listed(db, records, "records")  # a generator may block, so it runs in the caller's thread
        _run(db, lambda twin: self._logic.put_many(twin, records, ttl=ttl))

    def insert(self, db: Database | Transaction, record: R, *, ttl: Seconds | None = None) -> None:
        """
        Do `put` for a record whose key is new.

        Raises:
            DuplicateError: A record has this key, or the same values in a unique index.
        """
        _run(db, lambda twin: self._logic.insert(twin, record, ttl=ttl))

    def update(self, db: Database | Transaction, key: RecordKey, change: Callable[[R], R]) -> R | None:
        """
        Call ``change`` with a record, and store and return its result. Return None if the key has no record.

        This is one transaction, so ``change`` may run several times. The record keeps its key and its TTL.
        """
        _must_be_blocking(db)
        return self._update(db, key, change)

    @transactional
    def _update(self, tr: Transaction, key: RecordKey, change: Callable[[R], R]) -> R | None:
        """Unlike the twin, it calls ``change`` in the caller's thread, where that may block."""
        if (record := _run(tr, lambda twin: self._logic._before_update(twin, key))) is None:  # noqa: SLF001 - one class in two faces
            return None
        changed = self._logic._records.updated(record, change)  # noqa: SLF001 - one class in two faces
        self.put(tr, changed, keep_ttl=True)
        return changed

    def get(self, db: Database | ReadTransaction, key: RecordKey) -> R | None:
        """
        Return the record with this key, or None.

        Raises:
            UnreadableRecordError: The record is damaged, or does not fit the class.
        """
        return _run(db, lambda twin: self._logic.get(twin, key))

    def get_many(self, db: Database | ReadTransaction, keys: Iterable[RecordKey]) -> list[R | None]:
        """Return the record or None for each key, in the order of the keys and from one snapshot."""
        wanted = listed(db, keys, "keys")
        return _run(db, lambda twin: self._logic.get_many(twin, wanted))

    def delete_many(self, db: Database | Transaction, keys: Iterable[RecordKey]) -> int:
        """Delete these records in one transaction, and return how many of them existed."""
        wanted = listed(db, keys, "keys")
        return _run(db, lambda twin: self._logic.delete_many(twin, wanted))

    def delete(self, db: Database | Transaction, key: RecordKey) -> bool:
        """Delete the record with this key, and return whether it existed."""
        return _run(db, lambda twin: self._logic.delete(twin, key))

    def drop_index(self, db: Database, *fields: str) -> bool:
        """
        Delete the stored indexes on these fields that this object does not define; return whether there were any.

        `Index.drop` deletes an index that is still defined.
        """
        return _run(db, lambda twin: self._logic.drop_index(twin, *fields))

    def rewrite(self, db: Database, name: str, change: Change) -> None:
        """
        Pass the fields of each record through ``change``, beside live writes. Indexes and TTLs are kept.

        Args:
            db: The database.
            name: Names this rewrite. A call goes on where an earlier one of that name stopped, or does nothing.
            change: Gets a record's stored fields as JSON has them, and returns fields that fit the class. It may run
                several times for a record, and also gets records that have the new shape already.
        """
        _run(db, lambda twin: self._logic.rewrite(twin, name, change))

    def check(self, db: Database, *, repair: bool = False) -> list[Problem]:
        """
        Compare the records with the indexes beside live writes, and return the problems. A sound table has none.

        With ``repair``, it also mends the entries that it reports. It never changes a record.
        """
        return _run(db, lambda twin: self._logic.check(twin, repair=repair))

    def commits(self, db: Database, *, after: str | None = None, skip_unreadable: bool = False) -> Commits[R | None]:
        """
        Do `Database.commits` for the records. A change has a record's key, and the record or None.

        Args:
            db: The database.
            after: The `Commit.position` to go on from. By default the feed first loads all records.
            skip_unreadable: Give an unreadable record as None and log it. By default the feed raises for it.
        """
        if not isinstance(source := cast("object", db), Database):
            msg = f"a feed needs what connect gives, not {type(source).__name__}"
            raise TypeError(msg)
        feed = self._logic.commits(db.db, after=after, skip_unreadable=skip_unreadable)
        return Commits(feed, db._thread)  # noqa: SLF001 - of this package


class Index[R](_Ranges[R]):
    """An index of a `Table`. Until ``prepare`` has filled it, its reads raise `NotPreparedError`."""

    _logic: AsyncIndex[R]

    def __init__(self, logic: AsyncIndex[R]) -> None:
        self._logic = logic

    def get(self, db: Database | ReadTransaction, *values: object) -> R | None:
        """Return the record that has these values in a unique index, or None."""
        return _run(db, lambda twin: self._logic.get(twin, *values))

    def drop(self, db: Database) -> bool:
        """Delete this index from the database, and return whether it was there. The next ``prepare`` fills it anew."""
        return _run(db, self._logic.drop)


def _records_of[R](db: Database | ReadTransaction, steps: Steps[R]) -> Iterator[R]:
    while not steps.is_over:
        yield from _run(db, lambda twin: next_records(twin, steps))


def _run[T](db: Database | ReadTransaction, call: Callable[[Any], Coroutine[Any, Any, T]]) -> T:
    """Run ``call`` with the async twin of a database, a transaction or a snapshot."""
    _must_be_blocking(db)
    if isinstance(db, Transaction):
        return db._run_step(call)  # noqa: SLF001 - of this package
    if isinstance(db, ReadTransaction):
        return Transaction(db._reads._whole, db._thread)._run_step(lambda tr: call(tr.snapshot))  # noqa: SLF001 - as above
    bridge = Bridge(db)
    return bridge.run(call(bridge.db))


def _must_be_blocking(db: object) -> None:
    if not isinstance(db, Database | ReadTransaction):
        msg = f"this needs what connect gives, or its transaction, not {type(db).__name__}"
        raise TypeError(f"{msg}; else use AsyncTable" if isinstance(db, AsyncDatabase | AsyncReadTransaction) else msg)
