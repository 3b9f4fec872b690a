"""What the annotations of a class say of a path, such as ``address.city``: its types, and its defaults."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date, datetime
from decimal import Decimal
from enum import Enum, EnumType
from types import NoneType
from typing import (
    TYPE_CHECKING,
    Annotated,
    Any,
    Final,
    Literal,
    NamedTuple,
    NewType,
    TypeAliasType,
    Union,
    get_args,
    get_origin,
)

import pydantic

from kvorum_client.tables._order import FROM_TEXT, KIND_NAMES, kind_of
from kvorum_client.tables._rows import ABSENT, ITEMS, names_of
from kvorum_client.tables._sort_keys import sort_keys
from kvorum_client.tables._values import fields_of, is_model

if TYPE_CHECKING:
    from collections.abc import Iterator

    from pydantic.fields import FieldInfo

    from kvorum_client.tables._outline import Outline

_STANDS_FOR: Final[dict[Any, type]] = {
    pydantic.AwareDatetime: datetime,
    pydantic.PastDatetime: datetime,
    pydantic.PastDate: date,
    pydantic.EmailStr: str,
}
"""The annotations of pydantic that are classes, but not those of their values."""
_LISTS: Final = (list, set, frozenset, tuple, Sequence)


class _Step(NamedTuple):
    """One name of a path."""

    path: str
    fields: dict[Any, FieldInfo]
    """By class, the fields of that name. There are several behind a union."""
    is_in_union: bool
    of_items: bool = False

    def classes(self) -> list[Any]:
        """The classes of its values, or of their items. There are no items if a value may be no list."""
        classes = [cls for field in self.fields.values() for cls in _members(field.annotation)]
        markers = [type(field.default) for field in self.fields.values() if isinstance(field.default, Enum)]
        absent = [cls for marker in markers for cls in _members(marker)]
        return _items([cls for cls in classes if cls not in absent]) if self.of_items else classes


class Paths:
    """The paths of one class."""

    def __init__(self, cls: Any) -> None:
        self._cls = cls
        self._types: dict[str, str | None] = {}

    def kinds(self, path: str) -> set[int | None]:
        """The kinds of value that a field may have. None among them stands for any."""
        if (step := self._last(path)) is None:
            msg = f"{self._cls.__name__} stores no field {path!r}"
            msg += f": a path ends at a list's {ITEMS}" if ITEMS in path.removesuffix(ITEMS) else ""
            raise ValueError(msg)
        classes = step.classes()
        if all(is_model(cls) or (get_origin(cls) or cls) in (*_LISTS, dict) for cls in classes):
            holds = (
                "no list of single values" if step.of_items else f"no single value: for a list, use {path + ITEMS!r}"
            )
            msg = f"the field {step.path!r} holds {holds}"
            raise TypeError(msg)
        if step.of_items and not _is_told_by_json({*map(type_name, classes)}):
            msg = f"the items of {step.path!r} must be numbers, texts and booleans, or all of one of {[*FROM_TEXT]}"
            raise TypeError(msg)
        return {*map(_kind, classes)}

    def type_of(self, path: str) -> str | None:
        """The name of a field's type, as far as it decides sort keys. None if the class has no such field."""
        if path not in self._types:
            names = {*map(type_name, step.classes())} if (step := self._last(path)) else ()
            self._types[path] = " | ".join(sorted(names)) or None
        return self._types[path]

    def owners(self, path: str) -> list[Any]:
        """The classes that declare the last field of a path."""
        return [*step.fields] if (step := self._last(path)) else []

    def defaults(self, path: str, outline: Outline) -> Iterator[tuple[str, Any, dict[str, str]]]:
        """
        The arguments of `Row.with_default` for a field and for those around it, if their defaults are constant.

        There are none behind a union, because JSON does not tell which member an object is.
        """
        for step in self._along(path):
            if step.is_in_union:
                return
            ((cls, field),) = step.fields.items()
            name = names_of(step.path)[-1]
            if is_model(field.default_factory):
                yield step.path, {}, {}
            elif (default := outline.default(cls, name)) is not ABSENT:
                written = outline.written(cls, name, default := outline.indexed(cls, name, default))
                if written not in (None, []) and outline.read_back(cls, name, default) is not ABSENT:
                    yield step.path, written, dict(sort_keys(outline, default, written, step.path))

    def _last(self, path: str) -> _Step | None:
        steps = [*self._along(path)]
        return steps[-1]._replace(of_items=path.endswith(ITEMS)) if len(steps) == len(names_of(path)) else None

    def _along(self, path: str) -> Iterator[_Step]:
        """The steps of a path, as far as the classes declare them."""
        classes, names = [self._cls], names_of(path)
        for depth, name in enumerate(names, 1):
            fields = {cls: fields_of(cls).get(name) for cls in filter(is_model, classes)}
            stored = {cls: field for cls, field in fields.items() if field and not field.exclude}
            if not stored:
                return
            yield (step := _Step(".".join(names[:depth]), stored, len(classes) > 1))
            classes = step.classes()


def _items(classes: list[Any]) -> list[Any]:
    if not all((get_origin(cls) or cls) in _LISTS for cls in classes):
        return []
    return [item for cls in classes for each in get_args(cls) or [Any] if each is not ... for item in _members(each)]


def _is_told_by_json(types: set[str]) -> bool:
    """Whether each writer knows the sort key of an item from its JSON and from the names of these types."""
    return types <= {"bool", "number", "str", "other"} or (len(types) == 1 and types <= FROM_TEXT.keys())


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


def type_name(cls: Any) -> str:
    """A decimal is apart from the other numbers, because it reads the float 0.1 as another value."""
    if (kind := _kind(cls)) is None:
        return "other"
    return "Decimal" if issubclass(cls, Decimal) else KIND_NAMES[kind]
