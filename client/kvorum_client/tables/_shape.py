"""Converts between the records of one class and rows."""

from __future__ import annotations

import base64
import functools
import json
import operator
from contextlib import suppress
from datetime import date, datetime
from decimal import Decimal
from enum import EnumType
from types import NoneType
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal, NewType, TypeAliasType, Union, get_args, get_origin

import pydantic
from pydantic import VERSION, TypeAdapter, ValidationError

from kvorum_client._base.interrupts import pass_on
from kvorum_client.tables._merging import Kept, kept_keys, merged
from kvorum_client.tables._order import KIND_NAMES, MISSING, kind_of, sort_key
from kvorum_client.tables._rows import Row, fields_json
from kvorum_client.tables._schema import Schema
from kvorum_client.tables._values import fields_of, first_change, is_model

if TYPE_CHECKING:
    from collections.abc import Container, Iterator, Sequence

    from pydantic.fields import FieldInfo

if tuple(map(int, VERSION.split(".")[:2])) < (2, 12):
    _TOO_OLD = f"found {VERSION}"
    raise ImportError(_TOO_OLD)


_ANY: Final[TypeAdapter[Any]] = TypeAdapter(Any, config={"ser_json_inf_nan": "constants"})
_BYTES: Final = "$bytes"
_BYTES_BEGIN: Final = b'{"$bytes":'
_STANDS_FOR: Final[dict[Any, type]] = {
    **dict.fromkeys((pydantic.AwareDatetime, pydantic.PastDatetime, pydantic.FutureDatetime), datetime),
    **dict.fromkeys((pydantic.PastDate, pydantic.FutureDate), date),
    pydantic.EmailStr: str,
}
"""The annotations of pydantic that are classes, but not those of their values."""


class Shape[R]:
    """A dataclass or a pydantic model. Fields are stored under their names, whatever their aliases are."""

    def __init__(self, cls: type[R]) -> None:
        if not is_model(cls):
            msg = f"the records of a table are of a dataclass or a pydantic model, not of {cls!r}"
            raise TypeError(msg)
        self._cls: Any = cls
        self._adapter = TypeAdapter(cls)
        self._types: dict[str, str | None] = {}

    def record(self, stored: bytes) -> R:
        """The record of a stored row. Raises ValueError if the row does not fit the class."""
        return self._load(fields_json(stored))

    def row(self, record: R) -> Row:
        """The row of a record. Refuses a record that would not be read back as it is."""
        if type(record) is not self._cls:
            msg = f"this table holds records of {self._cls.__name__}, not of {type(record).__name__}"
            raise TypeError(msg)
        fields = self._dump(record)
        again = self._load(_ANY.dump_json(fields))
        if (path := first_change(record, again)) is not None:
            msg = (
                f"the field {'.'.join(map(str, path))!r} of {self._cls.__name__} would be read back with another value."
                " Declare its exact type, not Any or a base class. It must not be excluded, have init=False,"
                " be changed by a validator, or be a secret that pydantic writes as asterisks"
            )
            raise TypeError(msg)
        return Row(fields, dict(_sort_keys(again, fields, "")))

    def over(self, row: Row, old: Row, stored: bytes) -> Row:
        """A row that replaces a stored one, with the stored fields that the class does not know."""
        try:
            known = self._dump(self.record(stored))
        except ValidationError:
            known = self._schema.declared(old.fields) | dict(self._readable_fields(row, old))
        whole = self._keeping(row, old, known)
        try:
            if whole.fields == row.fields or self._reads_alike(row, whole):
                return whole
        except ValidationError as error:
            msg = (
                f"{self._cls.__name__} would not read the record back with the stored fields that a put keeps."
                " Rewrite the table, or delete the record first"
            )
            raise ValueError(msg) from error
        return self._keeping_harmless(row, old, known, {*kept_keys(whole.fields, row.fields)})

    def _keeping_harmless(self, row: Row, old: Row, known: dict[str, Any], dropped: set[Kept]) -> Row:
        """Take back each dropped key that changes no reading. A validator, or a union's member, knows the others."""
        for key in sorted(dropped, key=operator.itemgetter(1)):
            try:
                if self._reads_alike(row, self._keeping(row, old, known, dropped - {key})):
                    dropped.remove(key)
            except Exception as error:  # noqa: BLE001 - a validator may raise anything for a part of the keys it takes
                pass_on(error)
        return self._keeping(row, old, known, dropped)

    def _reads_alike(self, row: Row, whole: Row) -> bool:
        """If the class forbids a kept key, it reads ``whole`` without any extra fields, so that reading counts too."""
        read, text = self.record(whole.encode()), _ANY.dump_json(row.fields)
        if first_change(self._load(text), read) is None:
            return True
        return first_change(self._validate(text, "ignore"), read) is None

    def _readable_fields(self, row: Row, old: Row) -> Iterator[tuple[str, Any]]:
        """The lists and objects of an unreadable row as the class reads them, each among the fields of a new row."""
        for name in fields_of(self._cls):
            if isinstance(stored := old.fields.get(name), list | dict):
                try:
                    yield name, self._dump(self._load(_ANY.dump_json(row.fields | {name: stored})))[name]
                except Exception as error:  # noqa: BLE001 - a validator may raise anything for such a mixture
                    pass_on(error)

    @functools.cached_property
    def _schema(self) -> Schema:
        return Schema(self._adapter)

    def reshaped(self, fields: dict[str, Any], old: Row) -> tuple[R, Row]:
        """The record and the row for fields that a program has made of those of ``old``."""
        given = Row(_shown(fields), {})
        record = self._load(_ANY.dump_json(given.fields))
        given.sort.update((path, key) for path, key in old.sort.items() if given.at(path) == old.at(path))
        row = self.row(record)
        return record, self._keeping(row, given, row.fields)

    def _keeping(self, row: Row, old: Row, known: dict[str, Any], dropped: Container[Kept] = ()) -> Row:
        whole = Row(merged(row.fields, old.fields, known, dropped), dict(row.sort))
        for path in old.sort.keys() - row.sort.keys():
            if whole.at(path) == old.at(path) and not self._declares(path):
                whole.sort[path] = old.sort[path]
        return whole

    def _declares(self, path: str) -> bool:
        return len([*self._along(path)]) > path.count(".")

    def _load(self, text: bytes) -> R:
        try:
            return self._validate(text, None)
        except ValidationError:  # a class that forbids other fields still reads what newer code has written
            return self._validate(text, "ignore")

    def _validate(self, text: bytes, extra: Literal["ignore"] | None) -> R:
        if _BYTES_BEGIN not in text:
            return self._adapter.validate_json(text, by_alias=False, by_name=True, extra=extra)
        fields = json.loads(text, object_hook=_without_tag)
        return self._adapter.validate_python(fields, strict=False, by_alias=False, by_name=True, extra=extra)

    def _dump(self, record: R) -> dict[str, Any]:
        dump = functools.partial(self._adapter.dump_python, record, by_alias=False, round_trip=True, warnings="error")
        try:
            fields: dict[str, Any] = dump(mode="json")
        except UnicodeDecodeError:
            fields = _shown(dump(mode="python"))
        return fields

    def kinds(self, path: str) -> set[int | None]:
        """The kinds of value that a field may have. None among them stands for any."""
        if not self._declares(path):
            msg = f"{self._cls.__name__} stores no field {path!r}"
            raise ValueError(msg)
        *_, (_, field) = self._along(path)
        classes = _members(field.annotation)
        if all(is_model(cls) or (get_origin(cls) or cls) in (list, set, frozenset, tuple, dict) for cls in classes):
            msg = f"the field {path!r} holds no single value, so it has no order"
            raise TypeError(msg)
        return {*map(_kind, classes)}

    def type_of(self, path: str) -> str | None:
        """The name of a field's type, as far as it decides sort keys. None if the class has no such field."""
        if path not in self._types:
            fields = dict(self._along(path))
            names = {*map(_type_name, _members(fields[path].annotation))} if path in fields else ()
            self._types[path] = " | ".join(sorted(names)) or None
        return self._types[path]

    def misread(self, row: Row, paths: Sequence[str]) -> str | None:
        """The first of these fields whose stored sort key is not that of the value which the class reads."""
        try:
            record = self._load(_ANY.dump_json(row.fields))
        except ValidationError:  # no read gives this record
            return None
        for path in paths:
            value, shown = record, row.at(path)
            for name in path.split("."):
                value = getattr(value, name, shown)
            read = Row(row.fields, dict(_sort_keys(value, shown, path)))
            if read.sort.get(path) != row.sort.get(path) and row.sort_key(path) not in (MISSING, read.sort_key(path)):
                return path
        return None

    def defaults(self, path: str) -> Iterator[tuple[str, Any, dict[str, str]]]:
        """The arguments of `Row.with_default` for a field and for those around it, if their defaults are constant."""
        for at, field in self._along(path):
            if is_model(field.default_factory):
                yield at, {}, {}
            elif field.default_factory is None and not field.is_required() and field.default is not None:
                shown = _shown(field.default)
                yield at, shown, dict(_sort_keys(field.default, shown, at))

    def _along(self, path: str) -> Iterator[tuple[str, FieldInfo]]:
        """The fields on a path, as far as the classes declare them."""
        classes, names = [self._cls], path.split(".")
        for depth, name in enumerate(names, 1):
            field = next((found for cls in filter(is_model, classes) if (found := fields_of(cls).get(name))), None)
            if field is None or field.exclude:
                return
            yield ".".join(names[:depth]), field
            classes = _members(field.annotation)


def _members(annotation: Any) -> list[Any]:
    """The classes of the values that an annotation allows, except None."""
    if inner := _wrapped(annotation):
        return [member for each in inner for member in _members(each)]
    return [] if annotation is NoneType else [annotation]


def _wrapped(annotation: Any) -> Sequence[Any]:
    """The annotations that this one is made of, if its values are theirs."""
    origin, arguments = get_origin(annotation), get_args(annotation)
    if origin is Annotated:
        return arguments[:1]
    if origin is Literal:
        return [*map(type, arguments)]
    if isinstance(annotation, NewType):
        return [annotation.__supertype__]
    if isinstance(annotation, TypeAliasType):
        return [annotation.__value__]
    if isinstance(annotation, EnumType):
        return [type(member.value) for member in annotation.__members__.values()]  # type: ignore[var-annotated]
    return arguments if origin is Union else []


def _kind(cls: Any) -> int | None:
    return kind_of(_STANDS_FOR.get(cls, cls)) if isinstance(cls, type) else None


def _type_name(cls: Any) -> str:
    """A decimal is apart from the other numbers, because it reads the float 0.1 as another value."""
    if (kind := _kind(cls)) is None:
        return "other"
    return "Decimal" if issubclass(cls, Decimal) else KIND_NAMES[kind]


def _shown(value: Any) -> Any:
    """A value as JSON has it."""
    return json.loads(_ANY.dump_json(_with_tags(value), by_alias=False))


def _with_tags(value: Any) -> Any:
    """Replace the bytes that are no UTF-8, which pydantic cannot write as JSON, by objects."""
    if isinstance(value, dict):
        return {name: _with_tags(inner) for name, inner in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return [_with_tags(inner) for inner in value]
    if isinstance(value, bytes) and value.decode(errors="ignore").encode() != value:
        return {_BYTES: base64.b64encode(value).decode()}
    return value


def _without_tag(found: dict[str, Any]) -> Any:
    return base64.b64decode(found[_BYTES]) if found.keys() == {_BYTES} else found


def _unwritten(cls: Any) -> dict[str, None]:
    """How an index sees the fields of a class if pydantic leaves them out, as it does computed ones."""
    return {name: None for name, field in fields_of(cls).items() if not field.exclude}


def _differs(value: Any, shown: Any) -> bool:
    """Whether a single value is another one than its JSON. Python takes True for 1, but an index does not."""
    return not isinstance(shown, list | dict) and (value != shown or (type(value) is bool) != (type(shown) is bool))


def _sort_keys(value: Any, shown: Any, path: str) -> Iterator[tuple[str, str]]:
    """The items of `Row.sort` for a value, which JSON shows as ``shown``."""
    if isinstance(shown, dict) and is_model(type(value)):
        for name, inner in (_unwritten(type(value)) | shown).items():
            if (held := getattr(value, name, inner)) is not inner:
                yield from _sort_keys(held, inner, f"{path}.{name}" if path else name)
    elif isinstance(value, bytes) or _differs(value, shown):
        with suppress(TypeError):  # such as a URL, which sorts as its text
            try:
                yield path, sort_key(value).hex()
            except ValueError as error:
                pass_on(error)
                yield path, ""
