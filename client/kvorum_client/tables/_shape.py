"""Converts between the records of one class and JSON."""

from __future__ import annotations

import functools
import json
from typing import TYPE_CHECKING, Any, Final, Literal

from pydantic import TypeAdapter, ValidationError
from pydantic_core import from_json

from kvorum_client._base.interrupts import pass_on
from kvorum_client.tables._errors import UnfitError
from kvorum_client.tables._json import as_null, shown, to_text, validated
from kvorum_client.tables._members import objects
from kvorum_client.tables._outline import Outline
from kvorum_client.tables._paths import Paths
from kvorum_client.tables._rows import ABSENT, Row, names_of
from kvorum_client.tables._sort_keys import sort_keys
from kvorum_client.tables._values import Change, first_change, is_model

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable


_FORBIDDEN: Final = ("extra_forbidden", "unexpected_keyword_argument")
"""The types of pydantic's errors for a member without a field."""
_ERRORS_SHOWN: Final = 5
_ATTEMPTS: Final = ("none", "unfit", "unset")
"""Which defaults a put leaves out, in turn. A field may not read its default, or a whole model may object to one."""


class Shape[R]:
    """A dataclass or a pydantic model. Fields are stored under their names, whatever their aliases are."""

    def __init__(self, cls: type[R]) -> None:
        if not is_model(cls):
            msg = f"the records of a table are of a dataclass or a pydantic model, not of {cls!r}"
            raise TypeError(msg)
        self._cls: Any = cls
        adapter = TypeAdapter(cls)
        adapter.rebuild()
        self._validate: Callable[..., R] = functools.partial(validated, adapter.validator)
        self._serializer = adapter.serializer
        self.name, self.paths, self.outline = cls.__name__, Paths(cls), Outline(cls, adapter)

    def row(self, record: R) -> tuple[R, Row]:
        """The record as a read would give it, and its row. Refuses a record that would not be read back equal."""
        if type(record) is not self._cls:
            msg = f"this table holds records of {self.name}, not of {type(record).__name__}"
            raise TypeError(msg)
        again, fields, is_same = self._round_trip(record)
        if not is_same:  # the JSON of the annotated types is what other writers index
            again, fields, _ = self._round_trip(again)
        return again, Row(fields, dict(sort_keys(self.outline, again, fields, "")))

    def _round_trip(self, record: R) -> tuple[R, dict[str, Any], bool]:
        """The record after a read, its JSON, and whether each type has stayed. Defaults go if they are in the way."""
        reasons: list[str] = []
        for attempt in _ATTEMPTS:
            try:
                fields = self.dump(record)
                if attempt != "none":
                    self._choose_defaults(record, fields, only_set=attempt == "unset")
                again = self._load(to_text(fields))
            except Exception as error:  # noqa: BLE001 - a validator may raise anything
                pass_on(error)
                reasons.append(self._misfit(error))
                continue
            is_same = not first_change(record, again)
            if is_same or not (change := first_change(record, again, by_value=True)):
                return again, fields, is_same
            reasons.append(self._described(change))
        is_sql = any(getattr(cls, "model_config", {}).get("table") for cls in self.outline.models)
        raise UnfitError(reasons[-2] + (". With SQLModel, use a class without table=True" if is_sql else ""))

    def _choose_defaults(self, record: R, fields: dict[str, Any], *, only_set: bool) -> None:
        """Give the JSON of a record all its values, except the defaults that their fields can't read."""
        for model, value, members, _ in objects(self.outline.models, record, fields, ()):
            for name, default in model.defaults.items():
                cls, held = type(value), getattr(value, name)
                is_unwanted = only_set and name not in getattr(value, "model_fields_set", ())
                if not first_change(default, held) and (
                    is_unwanted or self.outline.read_back(cls, name, held) is ABSENT
                ):
                    members.pop(name, None)
                elif name not in members:
                    members[name] = self.outline.written(cls, name, held)

    def indexed(self, path: str, value: object) -> list[object]:
        """`Outline.indexed` for each class that has the field of a path."""
        return [self.outline.indexed(cls, names_of(path)[-1], value) for cls in self.paths.owners(path)]

    def _described(self, change: Change) -> str:
        given, read = type(change.given).__name__, type(change.read).__name__
        return f"the field {'.'.join(map(str, change.path))!r} of {self.name} would be read back " + (
            "with another value. It must not be excluded, have init=False, be changed by a validator, or be a"
            " secret that pydantic writes as asterisks"
            if given == read
            else f"as {read}, not as {given}. Give it a value of the type that it is read as, declare its exact"
            " type, or tell the members of a union apart by a tag"
        )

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
        except Exception as error:  # noqa: BLE001 - a validator may raise anything
            pass_on(error)
            msg = self._misfit(error)
        raise ValueError(msg)

    def _misfit(self, error: Exception) -> str:
        errors = error.errors()[:_ERRORS_SHOWN] if isinstance(error, ValidationError) else []
        why = ", ".join(f"{self.spelt(each['loc'])}: {each['type']}" for each in errors) or type(error).__name__
        return f"it does not fit {self.name} ({why}). Change the class, or the record's fields"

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

    def text(self, record: R) -> bytes:
        """The JSON of a record as pydantic writes it. Empty if it can't, as for bytes that are no UTF-8."""
        try:
            return self._serializer.to_json(record, by_alias=False, round_trip=True, warnings=False)
        except ValueError:
            return b""

    def dump(self, record: R, *, exclude_defaults: bool = False) -> dict[str, Any]:
        """The fields of a record as JSON has them."""
        dump = functools.partial(self._serializer.to_python, by_alias=False, round_trip=True, warnings=False)
        try:
            fields: dict[str, Any] = dump(record, mode="json", exclude_defaults=exclude_defaults, fallback=as_null)
        except UnicodeDecodeError:
            fields = shown(dump(record, mode="python", exclude_defaults=exclude_defaults), as_null)
        except ValueError as error:  # a serializer may raise on a default
            pass_on(error)
            if exclude_defaults:
                raise
            self._choose_defaults(record, fields := self.dump(record, exclude_defaults=True), only_set=False)
        if self.outline.writes_aliases:
            for model, _, members, _ in objects(self.outline.models, record, fields, ()):
                for name, aliases in model.aliases.items():
                    if name not in members and (alias := next(filter(members.__contains__, aliases), None)):
                        members[name] = members.pop(alias)
        return fields
