"""The Python values of a record: which fields and defaults a class has, and whether two values are the same."""

from __future__ import annotations

import dataclasses
import functools
from collections import deque
from datetime import UTC, datetime
from decimal import Decimal
from enum import Enum
from itertools import zip_longest
from types import FunctionType, NoneType
from typing import Any, Final, get_origin, get_type_hints

from pydantic import BaseModel
from pydantic.dataclasses import is_pydantic_dataclass, rebuild_dataclass
from pydantic.fields import FieldInfo

from kvorum_client.tables._rows import ABSENT

_PLAIN: Final = frozenset({str, int, bool, bytes, NoneType})


def is_model(cls: Any) -> bool:
    """Whether this is a dataclass or a pydantic model."""
    return isinstance(cls, type) and (dataclasses.is_dataclass(cls) or issubclass(cls, BaseModel))


@functools.lru_cache(maxsize=1024)
def fields_of(cls: Any) -> dict[str, FieldInfo]:
    """The fields of a dataclass or a pydantic model by name, with forward references resolved. Others have none."""
    if not is_model(cls):
        return {}
    if issubclass(cls, BaseModel):
        cls.model_rebuild()
        return dict(cls.model_fields)
    if is_pydantic_dataclass(cls):
        rebuild_dataclass(cls)
        return dict(cls.__pydantic_fields__)
    hints = get_type_hints(cls, include_extras=True)
    return {each.name: FieldInfo.from_annotated_attribute(hints[each.name], each) for each in dataclasses.fields(cls)}


def default_of(field: FieldInfo) -> Any:
    """A field's constant default, or `ABSENT`."""
    factory: Any = field.default_factory
    if factory is None:
        return ABSENT if field.is_required() else field.default
    return factory() if is_constant(factory) else ABSENT


def is_constant(factory: Any) -> bool:
    """Whether a factory always gives the same: `list`, a model of constants, or a function that names nothing."""
    if isinstance(factory, FunctionType):
        code = factory.__code__
        has_inner_code = any(isinstance(each, type(code)) for each in code.co_consts)
        return not (code.co_names or code.co_freevars or code.co_varnames or has_inner_code)
    if is_model(factory):
        return all(default_of(field) is not ABSENT for field in fields_of(factory).values())
    cls = get_origin(factory) or factory
    return isinstance(cls, type) and cls.__module__ in ("builtins", "collections", "decimal")


def value_at(record: Any, path: str) -> Any:
    """The value of a field such as ``address.city``. None if the record has no such field."""
    if "." not in path:
        return getattr(record, path, None)
    for name in path.split("."):
        record = getattr(record, name, None)
    return record


def first_change(given: Any, read: Any) -> list[object] | None:
    """The path to the first value that was read back with another type or value, or None."""
    if given is read:
        return None
    pairs = _pairs(given, read) if type(given) is type(read) and type(given) not in _PLAIN else None
    if pairs is None:
        return None if _is_same(given, read) else []
    for name, before, after in pairs:
        if (path := first_change(before, after)) is not None:
            return [name, *path]
    return None


def _pairs(given: Any, read: Any) -> list[tuple[object, Any, Any]] | None:
    """What two values of one class hold, side by side. None for single values."""
    cls: Any = type(given)
    if fields := fields_of(cls):
        own = [(name, getattr(given, name, None), getattr(read, name, None)) for name in fields]
        extras = getattr(given, "__pydantic_extra__", None), getattr(read, "__pydantic_extra__", None)
        return [*own, *_keyed_pairs(extras[0] or {}, extras[1] or {})] if any(extras) else [*own]
    if isinstance(given, list | tuple | deque):
        return [(at, *pair) for at, pair in enumerate(zip_longest(given, read, fillvalue=ABSENT))]
    if isinstance(given, dict):
        return _keyed_pairs(given, read)
    if isinstance(given, set | frozenset):
        return _keyed_pairs(dict.fromkeys(given), dict.fromkeys(read))
    return None


def _keyed_pairs(given: dict[Any, Any], read: dict[Any, Any]) -> list[tuple[object, Any, Any]]:
    """Keys are compared too, because ``==`` finds the key 1 by True, and a model by its own equality."""
    twins = {key: key for key in read}
    keys = [(key, key, twins.pop(key, ABSENT)) for key in given]
    values = [(key, value, read.get(key, ABSENT)) for key, value in given.items()]
    return [*keys, *values, *((key, ABSENT, key) for key in twins)]


def _is_same(given: Any, read: Any) -> bool:
    """For single values. An `int` may stand for a `float`, as in Python's typing."""
    cls: Any = type(given)
    if isinstance(given, datetime) and isinstance(read, datetime):
        return _moment(given) == _moment(read)
    if cls is not type(read):
        return (cls, type(read)) == (int, float) and bool(given == read)
    if cls in (float, Decimal):
        return repr(given) == repr(read)  # NaN is NaN, and 1.0 is not 1.00
    if isinstance(is_equal := given == read, bool) and (
        cls.__eq__ is not vars(object)["__eq__"] or isinstance(given, Enum)
    ):
        return is_equal
    return first_change(given.__reduce_ex__(2)[1:3], read.__reduce_ex__(2)[1:3]) is None  # the state that a copy gets


def _moment(value: datetime) -> object:
    """A time is its instant and its offset. ``==`` is false in an hour that a zone has twice."""
    return value.replace(tzinfo=UTC), value.utcoffset()
