"""Converts between the records of one class and JSON."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final, Literal

from pydantic import TypeAdapter, ValidationError
from pydantic_core import from_json

from kvorum_client._base.interrupts import pass_on
from kvorum_client.tables._json import BYTES_BEGIN, shown, sort_keys, to_text, with_bytes
from kvorum_client.tables._outline import Outline
from kvorum_client.tables._paths import Paths
from kvorum_client.tables._rows import Row, names_of
from kvorum_client.tables._values import first_change, is_model

if TYPE_CHECKING:
    from collections.abc import Iterable


_FORBIDDEN: Final = ("extra_forbidden", "unexpected_keyword_argument")
"""The types of pydantic's errors for a member without a field."""
_ERRORS_SHOWN: Final = 5


class Shape[R]:
    """A dataclass or a pydantic model. Fields are stored under their names, whatever their aliases are."""

    def __init__(self, cls: type[R]) -> None:
        if not is_model(cls):
            msg = f"the records of a table are of a dataclass or a pydantic model, not of {cls!r}"
            raise TypeError(msg)
        self._cls: Any = cls
        adapter = TypeAdapter(cls)
        adapter.rebuild()
        self._validator, self._serializer = adapter.validator, adapter.serializer
        self.name, self.paths, self.outline = cls.__name__, Paths(cls), Outline(cls, adapter)

    def row(self, record: R) -> tuple[R, Row]:
        """A copy of a record, and its row. Refuses a record that would not be read back as it is."""
        if type(record) is not self._cls:
            msg = f"this table holds records of {self.name}, not of {type(record).__name__}"
            raise TypeError(msg)
        fields = self.dump(record, warnings="error")
        again = self._load(to_text(fields))
        if change := first_change(record, again):
            given, read = type(change.given).__name__, type(change.read).__name__
            msg = f"the field {'.'.join(map(str, change.path))!r} of {self.name} would be read back " + (
                "with another value. It must not be excluded, have init=False, be changed by a validator, or be a"
                " secret that pydantic writes as asterisks"
                if given == read
                else f"as {read}, not as {given}. Give it a value of the type that it is read as, declare its exact"
                " type, or tell the members of a union apart by a tag"
            )
            raise TypeError(msg)
        return again, Row(fields, dict(sort_keys(again, fields, "")))

    @staticmethod
    def decode(stored: bytes | None) -> Row | None:
        """`Row.decode` with pydantic's parser, which takes half the time."""
        return Row.decode(stored, from_json)

    def may_change(self, path: str) -> bool:
        """Whether the class has this field, and may read another value there than was stored."""
        return names_of(path)[0] in self.outline.watched_columns and self.paths.type_of(path) is not None

    def complaints(self, row: Row) -> list[tuple[tuple[Any, ...], Any, bool]]:
        """What the class cannot read of a row: each place, the value there, and whether no field has its name."""
        try:
            self._validate(to_text(row.fields), "forbid")
        except ValidationError as error:
            found = (each for each in error.errors() if each["type"] != "missing")
            return [(each["loc"], each["input"], each["type"] in _FORBIDDEN) for each in found]
        except Exception as error:  # noqa: BLE001 - a validator may raise anything
            pass_on(error)
            return [((), row.fields, False)]
        return []

    def read(self, text: bytes, extra: Literal["ignore"] | None = None) -> R:
        """What pydantic makes of some fields. Its own errors would show their values, so none is chained."""
        try:
            return self._load(text, extra)
        except ValidationError as error:
            why = ", ".join(f"{self.spelt(each['loc'])}: {each['type']}" for each in error.errors()[:_ERRORS_SHOWN])
        except Exception as error:  # noqa: BLE001 - a validator may raise anything
            pass_on(error)
            why = type(error).__name__
        msg = f"it does not fit {self.name} ({why}). Change the class, or the record's fields"
        raise ValueError(msg)

    def spelt(self, path: Iterable[object]) -> str:
        """A path for a message. It has only names of fields, because the keys of a dict are values."""
        return ".".join(str(name) for name in path if name in self.outline.names) or "the whole record"

    def _load(self, text: bytes, extra: Literal["ignore"] | None = None) -> R:
        """A class that forbids other fields still reads what newer code has written."""
        try:
            return self._validate(text, extra)
        except ValidationError as error:
            errors = error.errors() if self.outline.heeds_extras else []
        record = self._validate(text, "ignore")
        if not errors:
            return record
        # Only the columns that pydantic has refused may be read without their extra members.
        refused, stored, known = {each["loc"][0] for each in errors if each["loc"]}, json.loads(text), self.dump(record)
        fields = {name: stored[name] for name in stored if name not in refused}
        return self._validate(to_text(fields | {name: known[name] for name in known if name in refused}), None)

    def _validate(self, text: bytes, extra: Literal["ignore", "forbid"] | None) -> R:
        validator = self._validator
        record: R = (
            validator.validate_python(with_bytes(text), strict=False, by_alias=False, by_name=True, extra=extra)
            if BYTES_BEGIN in text
            else validator.validate_json(text, by_alias=False, by_name=True, extra=extra)
        )
        return record

    def text(self, record: R) -> bytes:
        """The JSON of a record as pydantic writes it. Empty if it can't, as for bytes that are no UTF-8."""
        try:
            return self._serializer.to_json(record, by_alias=False, round_trip=True, warnings=False)
        except ValueError as error:
            pass_on(error)
            return b""

    def dump(self, record: R, warnings: Literal["none", "error"] = "none") -> dict[str, Any]:
        """The fields of a record as JSON has them. ``warnings`` are about values that don't fit their annotations."""
        dump = self._serializer.to_python
        try:
            fields: dict[str, Any] = dump(record, mode="json", by_alias=False, round_trip=True, warnings=warnings)
        except UnicodeDecodeError:
            fields = shown(dump(record, mode="python", by_alias=False, round_trip=True, warnings=warnings))
        return fields
