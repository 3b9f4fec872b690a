"""What a table needs of its class. This is the way into the modules that import pydantic, which is an extra."""

from __future__ import annotations

import copy
import functools
from typing import TYPE_CHECKING, Any

from pydantic import VERSION

from kvorum_client.tables._checks import Checks
from kvorum_client.tables._columns import Columns
from kvorum_client.tables._errors import UnfitError
from kvorum_client.tables._json import shown
from kvorum_client.tables._keys import Key
from kvorum_client.tables._lookups import Lookup
from kvorum_client.tables._reading import Reading
from kvorum_client.tables._rows import DAMAGED, ITEMS, Row
from kvorum_client.tables._shape import Shape
from kvorum_client.tables._stored import Spec, key_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from kvorum_client.tables._stored import Definition, Place

if tuple(map(int, VERSION.split(".")[:2])) < (2, 12):
    _TOO_OLD = f"found {VERSION}"
    raise ImportError(_TOO_OLD)


class Records[R]:
    """The class of a table's records, with its key and the indexes that the program defines."""

    def __init__(self, cls: type[R], key: tuple[str, ...]) -> None:
        self.shape = Shape(cls)
        self.key = Key(self.shape, key)
        self.specs: dict[bytes, Spec] = {}
        self._checks: dict[frozenset[str], Checks[R]] = {}

    def define(self, fields: tuple[str, ...], *, unique: bool) -> tuple[Spec, list[Lookup]]:
        """Add an index."""
        paths, lookups = self.shape.paths, [Lookup(self.shape, path) for path in fields]
        if len(lists := [path for path in fields if path.endswith(ITEMS)]) > 1:
            msg = f"an index may have one list, not {' and '.join(lists)}"
            raise ValueError(msg)
        defaults = [default for path in fields for default in paths.defaults(path, self.shape.outline)]
        spec = Spec(fields, unique, defaults, items=paths.type_of(lists[0]) if lists else None)
        self.specs[spec.name] = spec
        return spec, lookups

    def checks(self, stored: Iterable[Spec] = ()) -> Checks[R]:
        """What a read checks. Of the stored indexes, the filled ones count that the program defines."""
        fields = frozenset([path for spec in stored if spec.filled and spec.name in self.specs for path in spec.fields])
        if fields not in self._checks:
            self._checks[fields] = Checks(self.shape, fields)
        return self._checks[fields]

    def reading(self, place: Place, defined: bytes | None, through: Spec | None = None) -> Reading[R]:
        """For a call that has fetched the definition, and records by their keys or ``through`` an index."""
        return Reading(self.checks(place.defined(defined, through).indexes.values()), place, through)

    def unindexed(self, place: Place) -> Reading[R]:
        """For records of any moment, whatever indexes they had."""
        return Reading(self.checks(), place, None)

    def must_read(self, place: Place, definition: Definition, key: bytes, stored: bytes, row: Row | None) -> None:
        """Raise ValueError if a read of a record would, by its key or through an index."""
        specs = [spec for spec in definition.indexes.values() if spec.filled]
        checks = self.checks(specs)
        record = Reading(checks, place, None).record(key, stored)
        if row is None:
            raise ValueError(DAMAGED)
        for spec in specs:
            place.entries(spec, key, row)
            if spec.name in self.specs:
                checks.must_sort_as_read(record, row, spec.fields)

    def rows(self, records: Iterable[R]) -> dict[bytes, tuple[R, Row]]:
        """By packed key, what `Shape.row` gives. Of records with one key, the last counts."""
        rows = {}
        for given in records:
            try:
                record, row = self.shape.row(given)
            except UnfitError as error:
                error.args = (f"the record {self.key.of(given)!r} cannot be stored: {error}",)
                raise
            rows[self.key.packed(self.key.of(record))] = record, row
        return rows

    def exclusive_entries(self, place: Place, rows: dict[bytes, tuple[R, Row]]) -> list[bytes]:
        """The entries that rows would have in the unique indexes that the program defines."""
        specs = [spec for spec in self.specs.values() if spec.unique]
        found = (place.possible_entries(spec, key, row) for spec in specs for key, (_, row) in rows.items())
        return [entry for entries in found for entry, is_exclusive in entries.items() if is_exclusive]

    def columns(self, definition: Definition) -> Callable[[R, Row], Columns[R]]:
        """For a call that stores what `Shape.row` has given."""
        return functools.partial(Columns, self.checks(definition.indexes.values()), definition)

    def updated(self, record: R, change: Callable[[R], R]) -> R:
        """What the function of an update makes of a record."""
        key, changed = self.key.of(record), change(record)
        if type(changed) is not type(record):
            msg = f"change must return the {self.shape.name} to store, not {type(changed).__name__}"
            raise TypeError(msg)
        if self.key.of(changed) != key:
            msg = f"an update cannot change a key, as that of the record {key!r}"
            raise ValueError(msg)
        return changed

    def rewritten(
        self, change: Callable[[dict[str, Any]], object], definition: Definition, key: bytes, old: Row
    ) -> Row:
        """What the function of a rewrite makes of a row."""
        if not isinstance(fields := change(copy.deepcopy(old.fields)), dict):
            msg = f"change must return the fields as a dict, not {type(fields).__name__}"
            raise TypeError(msg)
        given = Row(shown(fields), {})
        given.sort.update((path, each) for path, each in old.sort.items() if given.at(path) == old.at(path))
        record, row = self.shape.row(self.checks().reshaped(given))
        if self.key.packed(self.key.of(record)) != key:
            msg = f"a rewrite cannot change a key, as that of the record {key_of(key)!r}"
            raise ValueError(msg)
        return self.columns(definition)(record, row).rewritten(given)
