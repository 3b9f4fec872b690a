"""The key of a table's records: its fields, and how their values are stored."""

from __future__ import annotations

import itertools
from operator import attrgetter
from typing import TYPE_CHECKING, Any

from kvorum_client.tables._lookups import Lookup
from kvorum_client.tables._order import FIELDS_MAX, SORT_KEY_BYTES_MAX, kind_of
from kvorum_client.tables._reading import KEY_TYPES
from kvorum_client.tables._rows import names_of
from kvorum_client.tuples import pack

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum_client.tables._shape import Shape


class KeyField(Lookup):
    """One field of a key. Its values are stored as they are, not as the sort keys of an index."""

    def __init__(self, shape: Shape[Any], name: str) -> None:
        super().__init__(shape, name)
        if names_of(name) != (name,) or not self.kinds <= {None, *map(kind_of, KEY_TYPES)}:
            msg = f"the key must be a field of the record itself that holds a str, an int or a UUID; {name!r} is not"
            raise TypeError(msg)
        self._types: set[type] = set()
        """The types that have proved to suit the field."""

    def bound(self, value: object) -> object:
        """The value itself, if the field can have it."""
        if type(value) not in self._types:
            if not isinstance(value, KEY_TYPES) or isinstance(value, bool):
                msg = f"the key of a record is a str, an int or a UUID, not {type(value).__name__}"
                raise TypeError(msg)
            super().bound(value)
            self._types.add(type(value))
        return value

    def spellings(self, value: object) -> list[bytes]:
        """A value as it is, and as the field would convert it. The first may be in a record of an older class."""
        converted = [held for held in self.conversions(self.bound(value)) if held != value]
        return [*map(self.sort_key, (value, *converted))]

    def sort_key(self, value: Any) -> bytes:
        """The packed value."""
        return pack((value,))


class Key:
    """A program gives a key of one field as that value, and a key of several fields as a tuple."""

    def __init__(self, shape: Shape[Any], names: tuple[str, ...]) -> None:
        if not 1 <= len({*names}) == len(names) <= FIELDS_MAX:
            msg = f"a key has 1 to {FIELDS_MAX} different fields, not {names}"
            raise ValueError(msg)
        self.name, self.fields = ",".join(names), [KeyField(shape, name) for name in names]
        self.of = attrgetter(*names)
        """Gives the key of a record."""

    def packed(self, key: object) -> bytes:
        """A key as it is stored."""
        return _joined([field.sort_key(field.bound(value)) for field, value in self._pairs(key)])

    def spellings(self, key: object) -> list[bytes]:
        """The stored keys to look for, in turn."""
        return [*map(_joined, itertools.product(*[field.spellings(value) for field, value in self._pairs(key)]))]

    def _pairs(self, key: object) -> zip[tuple[KeyField, object]]:
        values = key if isinstance(key, tuple | list) else (key,)  # JSON makes a list of a tuple
        if len(values) != len(self.fields):
            msg = f"the key of a record has a value for each of ({self.name}), but this has {len(values)}"
            raise TypeError(msg)
        return zip(self.fields, values, strict=True)


def _joined(elements: Sequence[bytes]) -> bytes:
    if len(packed := b"".join(elements)) > SORT_KEY_BYTES_MAX:
        msg = f"the key of a record may take {SORT_KEY_BYTES_MAX:,} bytes, not {len(packed):,}"
        raise ValueError(msg)
    return packed
