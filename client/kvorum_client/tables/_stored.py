"""The keys of a table, its stored definition, and the one function that writes records with their index entries."""

from __future__ import annotations

import functools
import json
import math
import re
from binascii import unhexlify
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum_client._base.interrupts import pass_on
from kvorum_client.errors import InvalidRequestError
from kvorum_client.tables._errors import DuplicateError, NotPreparedError, UnreadableRecordError
from kvorum_client.tables._order import MISSING
from kvorum_client.tables._rows import Row
from kvorum_client.toolkit import KEY_TTL
from kvorum_client.tuples import pack, unpack

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from kvorum_client._transactions.transaction import SnapshotReads, Transaction
    from kvorum_client.subspace import Subspace

type Reads = Transaction | SnapshotReads

FORMAT: Final = 1
INDEXES_MAX: Final = 64

_DEFINITION, _RECORD, _WALK = (pack((name,)) for name in ("definition", "record", "walk"))
_AFTER_NAME: Final = re.compile(rb"\x02(?:definition|record|walk|index|unique)\0")
_ENCODED_DEFINITION: Final = re.compile(rb'\{"format": \d+, "key": ".*", "indexes": \[')


class Spec(NamedTuple):
    """What is stored of an index."""

    fields: tuple[str, ...]
    unique: bool
    defaults: Sequence[tuple[str, Any, dict[str, str]]] = ()
    """The arguments of `Row.with_default` for records that lack an indexed field."""
    filled: bool = False

    @property
    def name(self) -> bytes:
        """What tells it from the table's other indexes, and begins its entries."""
        return _index_name("unique" if self.unique else "index", self.fields)

    def with_defaults_of(self, other: Spec) -> Spec:
        """The index with the other's defaults for the fields that have none. An object stands before its fields."""
        paths = {path for path, _, _ in self.defaults}
        added = [default for default in other.defaults if default[0] not in paths]
        return self._replace(defaults=sorted([*self.defaults, *added], key=itemgetter(0))) if added else self


@functools.lru_cache(maxsize=1024)
def _index_name(kind: str, fields: tuple[str, ...]) -> bytes:
    return pack((kind, ",".join(fields)))


class Definition(NamedTuple):
    """What is stored of a table. Every write obeys this, and not the indexes that its own code declares."""

    key: str
    indexes: dict[bytes, Spec]
    types: dict[str, str]
    """By path, the types of the key and of the indexed fields. Another type would give a value another sort key."""
    nested: dict[str, list[Any]]
    """By "column.name", the default of the nested fields of that name as one item. No item if they have none."""

    def encode(self) -> bytes:
        """As JSON."""
        indexes = [spec._asdict() for spec in self.indexes.values()]
        found = {"format": FORMAT, "key": self.key, "indexes": indexes, "types": self.types}
        return json.dumps(found | {"nested": self.nested} if self.nested else found).encode()

    def with_nested(self, own: dict[str, list[Any]]) -> Definition:
        """The definition with the nested defaults of one more class. A default that two classes differ in is none."""
        added = {name: each if repr(self.nested.get(name, each)) == repr(each) else [] for name, each in own.items()}
        return self._replace(nested=self.nested | added)

    def with_indexes(self, indexes: dict[bytes, Spec], type_of: Callable[[str], str | None]) -> Definition:
        """The definition with these indexes. A field keeps its type, or gets the one that ``type_of`` names."""
        paths = [self.key, *(path for spec in indexes.values() for path in spec.fields)]
        types = {path: name for path in paths if (name := self.types.get(path) or type_of(path))}
        return self._replace(indexes=indexes, types=types)

    def completed(self, row: Row) -> Row:
        """The row with the defaults of the indexed fields that it lacks."""
        for spec in self.indexes.values():
            for default in spec.defaults:
                row = row.with_default(*default)
        return row


@functools.lru_cache(maxsize=256)
def _decode(name: str, stored: bytes) -> Definition:
    found = json.loads(stored)
    if found["format"] > FORMAT:
        msg = f"the table {name!r} has format {found['format']}, and this kvorum knows {FORMAT}: upgrade it"
        raise InvalidRequestError(msg)
    specs = [Spec(tuple(each["fields"]), each["unique"], each["defaults"], each["filled"]) for each in found["indexes"]]
    indexes = {spec.name: spec for spec in specs}
    return Definition(found["key"], indexes, found.get("types", {}), found.get("nested", {}))


def possible_definitions(key: bytes) -> list[bytes]:
    """Where the definition would be if a key belonged to a table. Most keys have no such place."""
    return [key[: found.start()] + _DEFINITION for found in _AFTER_NAME.finditer(key)]


def is_definition(stored: bytes | None) -> bool:
    """Whether `Definition.encode` has written a value."""
    return stored is not None and _ENCODED_DEFINITION.match(stored) is not None


def pointer(key: bytes) -> bytes:
    """A packed key as a value. It is JSON, like all values of a table."""
    return b'"%b"' % key.hex().encode()


def pointed(value: bytes) -> bytes:
    """The packed key of a `pointer`. It is empty for a damaged one, and no record has that key."""
    try:
        return unhexlify(value[1:-1])
    except ValueError as error:
        pass_on(error)
        return b""


class Entry(NamedTuple):
    """The key that a record has in an index."""

    key: bytes
    is_exclusive: bool
    """Whether another record with the same values would have the same key."""


class Write(NamedTuple):
    """The change of one record. ``key`` is packed; None is no record."""

    key: bytes
    old: Row | None
    new: Row | None
    ttl_s: float | None = None
    keeps_ttl: bool = False
    """Whether the record and the entries that stay keep their own end. ``ttl_s`` is then for new entries."""


class _Move(NamedTuple):
    """What a write does in one index."""

    spec: Spec
    write: Write
    old: Entry | None
    new: Entry | None

    def stays(self) -> bool:
        """Whether the entry exists, with the end that the record keeps."""
        return self.write.keeps_ttl and self.spec.filled and self.old == self.new

    def contested(self) -> list[bytes]:
        """The entries that another record may hold. Until the index is filled, the old one may be a duplicate's."""
        entries = [self.new] if self.spec.filled else [self.new, self.old]
        return [entry.key for entry in entries if entry and entry.is_exclusive]


class Place:
    """One table in one subspace."""

    def __init__(self, space: Subspace, name: str, key: str, type_of: Callable[[str], str | None]) -> None:
        self.name, self.key_field, self.type_of = name, key, type_of
        self.prefix = space.pack(name)
        self.definition = self.prefix + _DEFINITION
        self.records = self.prefix + _RECORD
        self.walks = self.prefix + _WALK

    def defined(self, stored: bytes | None, reading: Spec | None = None) -> Definition:
        """Decode the definition. Refuses one that does not fit this code, or in which ``reading`` is not filled."""
        if stored is None:
            msg = f"the table {self.name!r} is not declared in this database: call its prepare first"
            raise NotPreparedError(msg)
        found = _decode(self.name, stored)
        if found.key != self.key_field:
            msg = f"the key of the table {self.name!r} is the field {found.key!r}, not {self.key_field!r}"
            raise InvalidRequestError(msg)
        if reading is not None and not found.indexes.get(reading.name, reading).filled:
            msg = f"the index of {self.name!r} on {', '.join(reading.fields)} is not filled: call the table's prepare"
            raise NotPreparedError(msg)
        self._must_have_types(found, (found.key, *(reading.fields if reading else ())))
        return found

    def writable(self, stored: bytes | None) -> Definition:
        """Like `defined`, for code that makes sort keys for every index."""
        found = self.defined(stored)
        self._must_have_types(found, found.types)
        return found

    def _must_have_types(self, found: Definition, paths: Iterable[str]) -> None:
        for path in paths:
            stored, own = found.types.get(path), self.type_of(path)
            # A key is packed as its value is, so the table can tell its type later, as for a forward reference.
            if stored and own and stored != own and (path, stored) != (found.key, "other"):
                way_out = "use a new table" if path == found.key else "use a new field, or drop its indexes and rewrite"
                msg = f"the table {self.name!r} sorts the field {path!r} as {stored}, not as {own}: {way_out}"
                raise InvalidRequestError(msg)

    def entry(self, spec: Spec, key: bytes, row: Row) -> Entry:
        """A record's entry in an index. Raises ValueError if a value has no place there."""
        try:
            values = [row.sort_key(path) for path in spec.fields]
        except (TypeError, ValueError) as error:
            pass_on(error)
            msg = f"the record {unpack(key)[0]!r} of {self.name!r} cannot be indexed on {', '.join(spec.fields)}"
            msg += f": {error}"
            raise ValueError(msg) from None
        is_exclusive = spec.unique and MISSING not in values
        return Entry(b"".join((self.prefix, spec.name, *values, b"" if is_exclusive else key)), is_exclusive)

    def possible_entry(self, spec: Spec, key: bytes, row: Row | None) -> Entry | None:
        """Like `entry`, but None where there can be none."""
        try:
            return None if row is None else self.entry(spec, key, row)
        except ValueError as error:
            pass_on(error)
            return None

    def owns(self, spec: Spec, entry: bytes, key: bytes, row: Row | None) -> bool:
        """Whether a stored record has this entry. An entry can outlive its record, and plain writes can change one."""
        own = self.possible_entry(spec, key, row)
        return own is not None and own.key == entry

    def unreadable(self, key: bytes, why: object) -> UnreadableRecordError:
        """The error that names a record."""
        error = UnreadableRecordError(f"the record {unpack(key)[0]!r} of {self.name!r} is unreadable: {why}")
        error.key = unpack(key)[0]
        return error

    async def with_ttls(self, tr: Transaction, writes: list[Write]) -> list[Write]:
        """Give each write the time that its record has left. If the record changes or ends, the commit conflicts."""
        keys = [self.records + write.key for write in writes]
        for key in keys:
            tr.add_read_conflict_key(key)
        shortest, longest, _ = KEY_TTL
        return [
            write if left == math.inf else write._replace(ttl_s=min(max(left or 0, shortest), longest))
            for write, left in zip(writes, await tr.ttl_many(keys), strict=True)
        ]

    async def keeping_ttl(self, tr: Transaction, write: Write) -> Write:
        """The write with the end of the record that it replaces, which this transaction may have written itself."""
        key = self.records + write.key
        if tr.written(key)[0]:
            for step in reversed(tr.scopes.log_of(tr.given).operations):
                if step.key == key and step.type == "set":
                    return write._replace(ttl_s=step.ttl_ms and step.ttl_ms / 1000)
        return (await self.with_ttls(tr, [write._replace(keeps_ttl=True)]))[0]

    def duplicate(self, spec: Spec, holder: bytes, key: bytes) -> DuplicateError:
        """The error for a record whose entry has the value ``holder`` already. It shows no values of fields."""
        keys = unpack(pointed(holder) + key)
        error = DuplicateError(
            f"the records {keys[0]!r} and {keys[1]!r} of {self.name!r} cannot have the same {', '.join(spec.fields)}"
        )
        error.fields, error.keys = spec.fields, keys
        return error

    async def write(
        self, tr: Transaction, specs: Iterable[Spec], writes: Sequence[Write], holders: dict[bytes, bytes | None]
    ) -> None:
        """Write records and their entries. ``holders`` has the entries that the transaction has just read."""
        moves = [self._planned(spec, each) for spec in specs for each in writes]
        if unread := [key for move in moves for key in move.contested() if key not in holders]:
            holders.update(zip(unread, await tr.get_many(unread), strict=True))
        await self._forget_orphans(tr, moves, holders)
        for move in moves:
            self._move(tr, holders, move)
        for each in writes:
            self._write_record(tr, each)

    def _write_record(self, tr: Transaction, write: Write) -> None:
        if write.new is None:
            tr.delete(self.records + write.key)
        elif write.keeps_ttl:
            tr.set(self.records + write.key, write.new.encode(), keep_ttl=True)
        else:
            tr.set(self.records + write.key, write.new.encode(), ttl_s=write.ttl_s)

    async def _forget_orphans(self, tr: Transaction, moves: list[_Move], holders: dict[bytes, bytes | None]) -> None:
        """Free the wanted entries that point to another record, which does not own them."""
        for spec, write, _, new in moves:
            if new and (holder := holders.get(new.key)) and (key := pointed(holder)) != write.key:
                is_owned = self.owns(spec, new.key, key, Row.decode(await tr.get(self.records + key)))
                holders[new.key] = holder if is_owned else None

    def _planned(self, spec: Spec, write: Write) -> _Move:
        new = None if write.new is None else self.entry(spec, write.key, write.new)
        return _Move(spec, write, self.possible_entry(spec, write.key, write.old), new)

    def _move(self, tr: Transaction, holders: dict[bytes, bytes | None], move: _Move) -> None:
        spec, write, old, new = move
        own = pointer(write.key)
        if old and old != new and holders.get(old.key, own) == own:
            tr.delete(old.key)
            holders[old.key] = None
        if new is None or move.stays():
            return
        holder = holders.get(new.key) or own
        if holder == own:
            tr.set(new.key, own, ttl_s=write.ttl_s)  # also if it stays, so that it ends with the record
            holders[new.key] = own
        elif spec.filled or old != new:  # else the duplicate is older than the index, and the filling reports it
            raise self.duplicate(spec, holder, write.key)
