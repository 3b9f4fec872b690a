"""A row is a record as it is stored. Code without the record's class can index it, and keep its fields."""

from __future__ import annotations

import functools
import json
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum_client._base.interrupts import pass_on
from kvorum_client.tables._order import SORT_KEY_BYTES_MAX, from_text, sort_key

if TYPE_CHECKING:
    from collections.abc import Callable

ABSENT: Final = object()
DAMAGED: Final = "it is damaged, or was not written through its table. Replace it with put, or delete it"
ITEMS: Final = "[]"
"""Ends the path that stands for each item of a list."""
ITEMS_MAX: Final = 1000
_SORT: Final = "$sort"
_SORT_BEGINS: Final = b',"$sort":'
_to_json: Final = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode
_from_json: Final = json.JSONDecoder().raw_decode


class Row(NamedTuple):
    """The fields of a record as JSON has them."""

    fields: dict[str, Any]
    sort: dict[str, str]
    """By path, the sort keys in hex that the JSON doesn't tell. Empty for a value that no index takes."""

    @classmethod
    def decode(cls, stored: bytes | None, parse: Callable[[bytes], Any] = json.loads) -> Row | None:
        """Read what `encode` wrote. None if there is no record, or if it is no JSON object."""
        try:
            fields = None if stored is None else parse(stored)
        except (ValueError, RecursionError) as error:
            pass_on(error)
            return None
        return (
            cls(fields, sort) if isinstance(fields, dict) and isinstance(sort := fields.pop(_SORT, {}), dict) else None
        )

    def encode(self) -> bytes:
        """One JSON object, which ends with the sort keys."""
        if _SORT in self.fields:
            msg = f"a record cannot have a field {_SORT!r}"
            raise ValueError(msg)
        return _to_json({**self.fields, _SORT: self.sort}).encode()

    def at(self, path: str) -> Any:
        """The value of a field such as ``address.city``, or `ABSENT`."""
        found: Any = self.fields
        for name in names_of(path):
            found = found.get(name, ABSENT) if isinstance(found, dict) else ABSENT
        return found

    def sort_key(self, path: str) -> bytes:
        """The sort key of a field. An absent one sorts as None does."""
        if path not in self.sort:
            return sort_key(None if (value := self.at(path)) is ABSENT else value)
        if not 0 < len(self.sort[path]) <= 2 * SORT_KEY_BYTES_MAX:
            msg = "an index takes no time without a zone, and no long value"
            raise ValueError(msg)
        return bytes.fromhex(self.sort[path])

    def item_keys(self, path: str, type_name: str) -> set[bytes]:
        """The sort keys of the items of a list such as ``tags[]``. The name of their type tells what a text means."""
        if (items := self.at(path)) is ABSENT or items is None:
            return set()
        if not isinstance(items, list):
            msg = f"{path.removesuffix(ITEMS)!r} is no list"
            raise TypeError(msg)
        keys = {sort_key(from_text(item, type_name) if isinstance(item, str) else item) for item in items}
        if len(keys) > ITEMS_MAX:
            msg = f"an indexed list may have {ITEMS_MAX:,} different values, not {len(keys):,}"
            raise ValueError(msg)
        return keys

    def stored_type(self, path: str) -> tuple[type, str]:
        """What tells the type that a field's writer had: that of its JSON, and how its sort key begins."""
        key = str(self.sort.get(path, ""))
        return type(self.at(path)), key[:6] if key.startswith("05") else key[:2]

    def sorts_as(self, path: str, value: object) -> bool:
        """Whether a field's JSON is this very value, and tells its sort key."""
        return path not in self.sort and type(found := self.at(path)) is type(value) is not list and found == value

    def with_default(self, path: str, value: Any, sort: dict[str, str]) -> Row:
        """The row with a value for a field, if an object that is there lacks the field, and its sort key."""
        parent = path.rpartition(".")[0]
        if self.at(path) is not ABSENT or path in self.sort or (parent and not isinstance(self.at(parent), dict)):
            return self
        return Row(_with(self.fields, path, value), self.sort | sort)


NOTHING: Final = Row({}, {})


@functools.lru_cache(maxsize=1024)
def names_of(path: str) -> tuple[str, ...]:
    """The names of the fields along a path."""
    return tuple(path.removesuffix(ITEMS).split("."))


def is_intact(stored: bytes) -> bool:
    """Whether a stored value ends as `Row.encode` ends it."""
    return _SORT_BEGINS in stored


def fields_json(stored: bytes) -> bytes:
    """The JSON of a stored row without its sort keys."""
    fields, found, _ = stored.rpartition(_SORT_BEGINS)
    if not found:
        raise ValueError(DAMAGED)
    return fields + b"}"


def sort_of(stored: bytes) -> dict[str, str]:
    """The `Row.sort` of a stored row, without the time that its fields would take."""
    found = _from_json(stored.rpartition(_SORT_BEGINS)[2][:-1].decode(errors="replace"))[0]
    return found if isinstance(found, dict) else {}


def _with(fields: dict[str, Any], path: str, value: Any) -> dict[str, Any]:
    name, _, rest = path.partition(".")
    return fields | {name: _with(fields[name], rest, value) if rest else value}
