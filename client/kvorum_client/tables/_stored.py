"""The keys of a table, and its stored definition."""

from __future__ import annotations

import functools
import itertools
import json
import re
from binascii import unhexlify
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from uuid import UUID

from kvorum_client._base.interrupts import pass_on
from kvorum_client.errors import InvalidRequestError
from kvorum_client.tables._errors import DuplicateError, NotPreparedError, UnreadableRecordError
from kvorum_client.tables._order import MISSING, SORT_KEY_BYTES_MAX
from kvorum_client.tables._rows import ITEMS, Row
from kvorum_client.tuples import pack, unpack

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from kvorum_client._transactions.transaction import SnapshotReads, Transaction
    from kvorum_client.subspace import Subspace

type Reads = Transaction | SnapshotReads
type Entries = dict[bytes, bool]
"""The keys that a record has in an index. Each is exclusive if another record with those values would have it too."""

FORMAT: Final = 3
"""Only a table with several key fields has it. One with an index on a list has format 2, and all others have 1."""
INDEXES_MAX: Final = 64

_DEFINITION, _RECORD, _WALK = (pack((name,)) for name in ("definition", "record", "walk"))
_POINTER_BYTES_MAX: Final = 2 * SORT_KEY_BYTES_MAX + 2
_KEY_TYPES: Final = {int: "number", str: "str", UUID: "UUID"}
_AFTER_NAME: Final = re.compile(rb"\x02(?:definition|record|walk|index|unique)\0")
_ENCODED_DEFINITION: Final = re.compile(rb'\{"format": \d+, "key": ".*", "indexes": \[')


class Spec(NamedTuple):
    """What is stored of an index."""

    fields: tuple[str, ...]
    unique: bool
    defaults: Sequence[tuple[str, Any, dict[str, str]]] = ()
    """The arguments of `Row.with_default` for records that lack an indexed field."""
    filled: bool = False
    items: str | None = None
    """If a field is a list, the type of its items. `Definition.types` stores that."""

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
    """The fields of the key, joined by commas."""
    indexes: dict[bytes, Spec]
    types: dict[str, str]
    """By path, the types of the key and of the indexed fields. Another type would give a value another sort key."""
    nested: dict[str, list[Any]]
    """By "column.name", the default of the nested fields of that name as one item. No item if they have none."""

    def encode(self) -> bytes:
        """As JSON."""
        specs = self.indexes.values()
        indexes = [{name: value for name, value in spec._asdict().items() if name != "items"} for spec in specs]
        needed = 3 if "," in self.key else 2 if any(spec.items for spec in specs) else 1
        found = {"format": needed, "key": self.key, "indexes": indexes, "types": self.types}
        return json.dumps(found | {"nested": self.nested} if self.nested else found).encode()

    def with_nested(self, own: dict[str, list[Any]]) -> Definition:
        """The definition with the nested defaults of one more class. A default that two classes differ in is none."""
        added = {name: each if repr(self.nested.get(name, each)) == repr(each) else [] for name, each in own.items()}
        return self._replace(nested=self.nested | added)

    def with_indexes(self, indexes: dict[bytes, Spec], type_of: Callable[[str], str | None]) -> Definition:
        """The definition with these indexes. A field keeps its type, or gets the one that ``type_of`` names."""
        paths = [*self.key.split(","), *(path for spec in indexes.values() for path in spec.fields)]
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
    try:
        if (found := json.loads(stored))["format"] <= FORMAT:
            types = found.get("types", {})
            specs = [_spec(each, types) for each in found["indexes"]]
            return Definition(found["key"], {spec.name: spec for spec in specs}, types, found.get("nested", {}))
        msg = f"the table {name!r} has format {found['format']}, and this kvorum knows {FORMAT}: upgrade it"
    except ValueError, TypeError, KeyError:
        msg = f"the definition of the table {name!r} is damaged: put back an earlier version of its key 'definition'"
    raise InvalidRequestError(msg)


def _spec(stored: dict[str, Any], types: dict[str, str]) -> Spec:
    items = next((types[path] for path in stored["fields"] if path.endswith(ITEMS)), None)
    return Spec(tuple(stored["fields"]), stored["unique"], stored["defaults"], stored["filled"], items)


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
        return unhexlify(value[1:-1]) if len(value) <= _POINTER_BYTES_MAX else b""
    except ValueError as error:
        pass_on(error)
        return b""


def key_of(packed: bytes) -> Any:
    """The key of a record as a program knows it. None if a plain write has put no tuple there."""
    try:
        key = unpack(packed)
    except ValueError as error:
        pass_on(error)
        return None
    return key[0] if len(key) == 1 else key or None


class Place:
    """One table in one subspace."""

    def __init__(self, space: Subspace, name: str, key: str, type_of: Callable[[str], str | None]) -> None:
        self.name, self.key_field, self.type_of = name, key, type_of
        self.key_fields = tuple(key.split(","))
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
            if found.key.startswith("("):  # the notice of an import
                msg = f"the table {self.name!r} is incomplete: {found.key[1:].partition(')')[0]}"
            raise InvalidRequestError(msg)
        if reading is not None and not found.indexes.get(reading.name, reading).filled:
            msg = f"the index of {self.name!r} on {', '.join(reading.fields)} is not filled: call the table's prepare"
            raise NotPreparedError(msg)
        self._must_have_types(found, (*self.key_fields, *(reading.fields if reading else ())))
        return found

    def writable(self, stored: bytes | None) -> Definition:
        """Like `defined`, for code that makes sort keys for every index."""
        found = self.defined(stored)
        self._must_have_types(found, found.types)
        return found

    def _must_have_types(self, found: Definition, paths: Iterable[str]) -> None:
        for path in paths:
            stored, own, is_key = found.types.get(path), self.type_of(path), path in self.key_fields
            # A key is packed as its value is, so the table can tell its type later, as for a forward reference.
            if stored and own and stored != own and not (is_key and stored == "other"):
                way_out = "use a new table" if is_key else "use a new field, or drop its indexes and rewrite"
                msg = f"the table {self.name!r} sorts the field {path!r} as {stored}, not as {own}: {way_out}"
                raise InvalidRequestError(msg)

    def entries(self, spec: Spec, key: bytes, row: Row) -> Entries:
        """A record's entries in an index. Raises ValueError if a value has no place there."""
        try:
            choices = _with_items(spec, spec.items, row) if spec.items else [[*map(row.sort_key, spec.fields)]]
        except (TypeError, ValueError) as error:
            pass_on(error)
            msg = f"the record {key_of(key)!r} of {self.name!r} cannot be indexed on {', '.join(spec.fields)}: {error}"
            raise ValueError(msg) from None
        stem, entries = self.prefix + spec.name, {}
        for values in choices:
            is_exclusive = spec.unique and MISSING not in values
            entries[b"".join((stem, *values, b"" if is_exclusive else key))] = is_exclusive
        return entries

    def possible_entries(self, spec: Spec, key: bytes, row: Row | None) -> Entries:
        """Like `entries`, but none where there can be none."""
        try:
            return {} if row is None else self.entries(spec, key, row)
        except ValueError as error:
            pass_on(error)
            return {}

    def owns(self, spec: Spec, entry: bytes, key: bytes, row: Row | None) -> bool:
        """Whether a stored record has this entry. An entry can outlive its record, and plain writes can change one."""
        return entry in self.possible_entries(spec, key, row)

    def unreadable(self, key: bytes, why: object) -> UnreadableRecordError:
        """The error that names a record."""
        if not self._may_be_key(key_of(key)):
            why = "no record can have that key. Remove it with the database's own delete"
        error = UnreadableRecordError(f"the record {key_of(key)!r} of {self.name!r} is unreadable: {why}")
        error.key = key_of(key)
        return error

    def _may_be_key(self, key: object) -> bool:
        values = key if isinstance(key, tuple) else (key,)
        return len(values) == len(self.key_fields) and all(map(self._may_hold, self.key_fields, values, strict=True))

    def _may_hold(self, field: str, value: object) -> bool:
        types = (self.type_of(field) or "other").split(" | ")
        return (name := _KEY_TYPES.get(type(value))) is not None and (name in types or "other" in types)

    def duplicate(self, fields: tuple[str, ...], holder: bytes, key: bytes) -> DuplicateError:
        """The error for a record whose values the record ``holder`` has already. It shows no values of fields."""
        keys = key_of(holder), key_of(key)
        error = DuplicateError(
            f"the record {keys[0]!r} of {self.name!r} exists already"
            if holder == key
            else f"the records {keys[0]!r} and {keys[1]!r} of {self.name!r} cannot have the same {', '.join(fields)}"
        )
        error.fields, error.keys = fields, keys
        return error


def _with_items(spec: Spec, items: str, row: Row) -> Iterable[Sequence[bytes]]:
    """The sort keys of all fields, for each item of the one that is a list."""
    keys = [
        sorted(row.item_keys(path, items)) if path.endswith(ITEMS) else [row.sort_key(path)] for path in spec.fields
    ]
    return [*itertools.product(*keys)]
