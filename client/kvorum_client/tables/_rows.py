"""A row is a record as it is stored. Code without the record's class can index it, and keep its fields."""

from __future__ import annotations

import json
from typing import Any, Final, NamedTuple

from kvorum_client.tables._order import sort_key

ABSENT: Final = object()
_SORT: Final = "$sort"
_SORT_BEGINS: Final = b',"$sort":'
_to_json: Final = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode


class Row(NamedTuple):
    """The fields of a record as JSON has them."""

    fields: dict[str, Any]
    sort: dict[str, str]
    """By path, the sort keys in hex that the JSON doesn't tell. Empty for a value that no index takes."""

    @classmethod
    def decode(cls, stored: bytes) -> Row:
        """Read what `encode` wrote."""
        fields = json.loads(stored)
        return cls(fields, fields.pop(_SORT))

    def encode(self) -> bytes:
        """One JSON object, which ends with the sort keys."""
        if _SORT in self.fields:
            msg = f"a record cannot have a field {_SORT!r}"
            raise ValueError(msg)
        return _to_json({**self.fields, _SORT: self.sort}).encode()

    def at(self, path: str) -> Any:
        """The value of a field such as ``address.city``, or `ABSENT`."""
        found: Any = self.fields
        for name in path.split("."):
            found = found.get(name, ABSENT) if isinstance(found, dict) else ABSENT
        return found

    def sort_key(self, path: str) -> bytes:
        """The sort key of a field. An absent one sorts as None does."""
        if path not in self.sort:
            return sort_key(None if (value := self.at(path)) is ABSENT else value)
        if not self.sort[path]:
            msg = "an index takes no time without a zone, and no long value"
            raise ValueError(msg)
        return bytes.fromhex(self.sort[path])

    def with_default(self, path: str, value: Any, sort: dict[str, str]) -> Row:
        """The row with a value for a field, if the field is absent from an object that is there."""
        parent = path.rpartition(".")[0]
        if self.at(path) is not ABSENT or (parent and not isinstance(self.at(parent), dict)):
            return self
        return Row(_with(self.fields, path, value), self.sort | sort)


def fields_json(stored: bytes) -> bytes:
    """The JSON of a stored row without its sort keys."""
    return stored.rpartition(_SORT_BEGINS)[0] + b"}"


def _with(fields: dict[str, Any], path: str, value: Any) -> dict[str, Any]:
    name, _, rest = path.partition(".")
    return fields | {name: _with(fields[name], rest, value) if rest else value}
