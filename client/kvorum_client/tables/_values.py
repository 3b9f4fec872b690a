"""The Python values of a record: which fields a class has, and whether a value survives its trip through JSON."""

from __future__ import annotations

import dataclasses
import functools
from datetime import UTC, datetime
from enum import Enum
from typing import Any, get_type_hints

from pydantic import BaseModel
from pydantic.fields import FieldInfo


def is_model(cls: Any) -> bool:
    """Whether this is a dataclass or a pydantic model."""
    return isinstance(cls, type) and (dataclasses.is_dataclass(cls) or issubclass(cls, BaseModel))


@functools.lru_cache(maxsize=256)
def fields_of(cls: Any) -> dict[str, FieldInfo]:
    """The fields of a dataclass or a pydantic model, by name."""
    if hasattr(cls, "__pydantic_fields__"):
        return dict(cls.__pydantic_fields__)
    hints = get_type_hints(cls, include_extras=True)
    return {each.name: FieldInfo.from_annotated_attribute(hints[each.name], each) for each in dataclasses.fields(cls)}


def first_change(given: Any, read: Any) -> list[object] | None:
    """The path to the first value that was read back as another one, or None. A list may stand for a tuple."""
    before, after = _parts(given), _parts(read)
    if before is None or after is None:
        return None if _is_same(given, read) else []
    if before.keys() != after.keys() or (is_model(type(given)) and type(given) is not type(read)):
        return []
    for name, value in before.items():
        if (value == after[name]) is not True and (path := first_change(value, after[name])) is not None:
            return [name, *path]
    return None


def _parts(value: Any) -> dict[Any, Any] | None:
    """What a value holds, by name or position. None for a single value."""
    cls: Any = type(value)
    if is_model(cls):
        extra = getattr(value, "__pydantic_extra__", None) or {}
        return {name: getattr(value, name, None) for name in fields_of(cls)} | extra
    if isinstance(value, list | tuple):
        return dict(enumerate(value))
    return value if isinstance(value, dict) else None


def _is_same(given: Any, read: Any) -> bool:
    if type(given) is type(read) and type(given).__eq__ is vars(object)["__eq__"] and not isinstance(given, Enum):
        return True  # the class does not say what is equal
    given, read = _comparable(given), _comparable(read)
    return (given == read) is not False or (given != given and read != read)  # noqa: PLR0124 - both are NaN


def _comparable(value: Any) -> Any:
    if isinstance(value, datetime) and value.tzinfo:
        return value.astimezone(UTC)  # == is false in an hour that a zone has twice
    return value.value if isinstance(value, Enum) else value
