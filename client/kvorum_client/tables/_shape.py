"""Converts between the records of one class and rows. Only this module of the client uses pydantic."""

from __future__ import annotations

import dataclasses
import functools
import json
from contextlib import suppress
from enum import Enum
from types import NoneType, UnionType
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar, Union, get_args, get_origin, get_type_hints

from pydantic import VERSION, BaseModel, TypeAdapter, ValidationError
from pydantic.fields import FieldInfo

from kvorum_client._base.interrupts import pass_on
from kvorum_client.tables._order import kind_of, sort_key
from kvorum_client.tables._rows import Row, fields_json, merged

if TYPE_CHECKING:
    from collections.abc import Iterator

if tuple(map(int, VERSION.split(".")[:2])) < (2, 12):
    _TOO_OLD = f"found {VERSION}"
    raise ImportError(_TOO_OLD)

R = TypeVar("R")

_ANY: Final[TypeAdapter[Any]] = TypeAdapter(Any, config={"ser_json_inf_nan": "constants"})
_HIDDEN_SECRET: Final = b'"**********"'


class Shape(Generic[R]):
    """A dataclass or a pydantic model. Fields are stored under their names, whatever their aliases are."""

    def __init__(self, cls: type[R]) -> None:
        if not _is_model(cls):
            msg = f"the records of a table are of a dataclass or a pydantic model, not of {cls!r}"
            raise TypeError(msg)
        self._cls: Any = cls
        self._adapter = TypeAdapter(cls)
        self._names = {*_fields_of(cls)}  # type: ignore[arg-type]  # a class is hashable

    def record(self, stored: bytes) -> R:
        """The record of a stored row. Raises ValueError if the row does not fit the class."""
        return self._load(fields_json(stored))

    def row(self, record: R) -> Row:
        """The row of a record. Refuses a record that could not be read again."""
        if type(record) is not self._cls:
            msg = f"this table holds records of {self._cls.__name__}, not of {type(record).__name__}"
            raise TypeError(msg)
        fields = self._dump(record)
        text = _ANY.dump_json(fields)
        again = self._load(text)
        if _HIDDEN_SECRET in text and again != record:
            msg = "pydantic writes a secret as asterisks: give the field a serializer that reveals it, or use str"
            raise TypeError(msg)
        return Row(fields, dict(_sort_keys(again, fields, "")))

    def over(self, row: Row, old: Row, stored: bytes) -> Row:
        """A row that replaces a stored one, with the stored fields that the class does not know."""
        try:
            known = self._dump(self.record(stored))
        except ValidationError:
            known = {name: value for name, value in old.fields.items() if name in self._names}
        return self._keeping(row, old, known)

    def reshaped(self, fields: dict[str, Any], old: Row) -> tuple[R, Row]:
        """The record and the row for fields that a program has made of those of ``old``."""
        text = _ANY.dump_json(fields, by_alias=False)
        record, given = self._load(text), Row(json.loads(text), {})
        given.sort.update((path, key) for path, key in old.sort.items() if given.at(path) == old.at(path))
        row = self.row(record)
        return record, self._keeping(row, given, row.fields)

    def _keeping(self, row: Row, old: Row, known: dict[str, Any]) -> Row:
        whole = Row(merged(row.fields, old.fields, known), dict(row.sort))
        for path in old.sort.keys() - row.sort.keys():
            if whole.at(path) == old.at(path) and not self._declares(path):
                whole.sort[path] = old.sort[path]
        return whole

    def _declares(self, path: str) -> bool:
        return len([*self._along(path)]) > path.count(".")

    def _load(self, text: bytes) -> R:
        try:
            return self._adapter.validate_json(text, by_alias=False, by_name=True)
        except ValidationError:  # a class that forbids other fields still reads what newer code has written
            return self._adapter.validate_json(text, by_alias=False, by_name=True, extra="ignore")

    def _dump(self, record: R) -> dict[str, Any]:
        fields: dict[str, Any] = self._adapter.dump_python(
            record, mode="json", by_alias=False, round_trip=True, warnings="error"
        )
        return fields

    def kinds(self, path: str) -> set[int | None]:
        """The kinds of value that a field may have. None among them stands for any."""
        if not self._declares(path):
            msg = f"{self._cls.__name__} stores no field {path!r}"
            raise ValueError(msg)
        *_, (_, field) = self._along(path)
        classes = _members(field.annotation)
        if all(_is_model(cls) or (get_origin(cls) or cls) in (list, set, frozenset, tuple, dict) for cls in classes):
            msg = f"the field {path!r} holds no single value, so it has no order"
            raise TypeError(msg)
        return {kind_of(cls) if isinstance(cls, type) and not issubclass(cls, Enum) else None for cls in classes}

    def defaults(self, path: str) -> Iterator[tuple[str, Any, dict[str, str]]]:
        """The arguments of `Row.with_default` for a field and for those around it, if their defaults are constant."""
        for at, field in self._along(path):
            if _is_model(field.default_factory):
                yield at, {}, {}
            elif field.default_factory is None and not field.is_required() and field.default is not None:
                shown = _ANY.dump_python(field.default, mode="json", by_alias=False)
                yield at, shown, dict(_sort_keys(field.default, shown, at))

    def _along(self, path: str) -> Iterator[tuple[str, FieldInfo]]:
        """The fields on a path, as far as the classes declare them."""
        classes, names = [self._cls], path.split(".")
        for depth, name in enumerate(names, 1):
            field = next((found for cls in filter(_is_model, classes) if (found := _fields_of(cls).get(name))), None)
            if field is None or field.exclude:
                return
            yield ".".join(names[:depth]), field
            classes = _members(field.annotation)


def _is_model(cls: Any) -> bool:
    return isinstance(cls, type) and (dataclasses.is_dataclass(cls) or issubclass(cls, BaseModel))


def _members(annotation: Any) -> list[Any]:
    members = get_args(annotation) if get_origin(annotation) in (Union, UnionType) else [annotation]
    return [member for member in members if member is not NoneType]


@functools.lru_cache(maxsize=256)
def _fields_of(cls: Any) -> dict[str, FieldInfo]:
    if hasattr(cls, "__pydantic_fields__"):
        return dict(cls.__pydantic_fields__)
    hints = get_type_hints(cls, include_extras=True)
    return {each.name: FieldInfo.from_annotated_attribute(hints[each.name], each) for each in dataclasses.fields(cls)}


def _sort_keys(value: Any, shown: Any, path: str) -> Iterator[tuple[str, str]]:
    """The items of `Row.sort` for a value, which JSON shows as ``shown``."""
    if isinstance(shown, dict) and _is_model(type(value)):
        for name, inner in shown.items():
            if (held := getattr(value, name, inner)) is not inner:
                yield from _sort_keys(held, inner, f"{path}.{name}" if path else name)
    elif not isinstance(shown, list | dict) and value != shown:
        with suppress(TypeError):  # such as a URL, which sorts as its text
            try:
                yield path, sort_key(value).hex()
            except ValueError as error:
                pass_on(error)
                yield path, ""
