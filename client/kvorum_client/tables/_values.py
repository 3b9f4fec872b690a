"""The Python values of a record: which fields and defaults a class has, and whether two values are the same."""

from __future__ import annotations

import dataclasses
import functools
import inspect
from collections import deque
from datetime import datetime
from decimal import Decimal
from enum import Enum, EnumType
from itertools import zip_longest
from types import FunctionType, NoneType
from typing import TYPE_CHECKING, Any, Final, NamedTuple, get_origin, get_type_hints

from pydantic import BaseModel
from pydantic.dataclasses import is_pydantic_dataclass, rebuild_dataclass
from pydantic.fields import FieldInfo

from kvorum_client.tables._rows import ABSENT, names_of

if TYPE_CHECKING:
    from collections.abc import Iterable

type _Pair = tuple[object, Any, Any]

_PLAIN: Final = frozenset({str, int, float, bool, bytes, NoneType})
_SEQUENCES: Final = (list, tuple, deque)
_SETS: Final = (set, frozenset)
_CONTAINERS: Final = (*_SEQUENCES, dict, _SETS)


def is_model(cls: Any) -> bool:
    """Whether this is a dataclass or a pydantic model."""
    return isinstance(cls, type) and (dataclasses.is_dataclass(cls) or issubclass(cls, BaseModel))


@functools.lru_cache(maxsize=1024)
def fields_of(cls: Any) -> dict[str, FieldInfo]:
    """The fields of a dataclass or a pydantic model by name, with forward references resolved. Others have none."""
    if not is_model(cls) or cls is BaseModel:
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
    """Whether a factory always gives the same: `list`, a model of constants, or a function of literals and those."""
    if isinstance(factory, FunctionType):
        return _names_only_constants(factory)
    if is_model(factory):
        return all(default_of(field) is not ABSENT for field in fields_of(factory).values())
    cls = get_origin(factory) or factory
    return isinstance(cls, type) and cls.__module__ in ("builtins", "collections", "decimal")


def _names_only_constants(function: FunctionType) -> bool:
    """Such as ``lambda: [Role.USER]``. Any other attribute may be a method that reads the clock."""
    code, found = function.__code__, inspect.getclosurevars(function)
    if code.co_varnames or any(map(inspect.iscode, code.co_consts)):
        return False
    names = set(code.co_names)
    for name, value in {**found.builtins, **found.globals, **found.nonlocals}.items():
        if isinstance(value, EnumType):
            names -= value.__members__.keys()
        elif not isinstance(value, type) or not is_constant(value):
            return False
        names.discard(name)
    return not names


def value_at(record: Any, path: str) -> Any:
    """The value of a field such as ``address.city``. None if the record has no such field."""
    for name in names_of(path):
        record = getattr(record, name, None)
    return record


class Change(NamedTuple):
    """A value that was read back as another one."""

    path: tuple[object, ...]
    given: Any
    read: Any


def first_change(given: Any, read: Any, *, heeds_order: bool = False, by_value: bool = False) -> Change | None:
    """
    The first difference in a type or a value. The order of a dict counts only with ``heeds_order``.

    With ``by_value``, equal values may have different types, as a `Counter` and a `dict` do.
    """
    if given is read:
        return None
    if (pairs := _pairs(given, read, heeds_order=heeds_order, by_value=by_value)) is None:
        return None if _is_same(given, read) or (by_value and _is_equal(given, read)) else Change((), given, read)
    for name, before, after in pairs:
        is_same = type(before) is type(after) in _PLAIN and before == after  # this saves most calls
        if not is_same and (change := first_change(before, after, heeds_order=heeds_order, by_value=by_value)):
            return change._replace(path=(name, *change.path))
    return None


def _pairs(given: Any, read: Any, *, heeds_order: bool, by_value: bool) -> Iterable[_Pair] | None:
    """What two values of one kind hold, side by side. None for single values, and for those of two kinds."""
    if type(given) is not type(read) and not (by_value and _are_alike(given, read)):
        return None
    cls: Any = type(given)
    if fields := fields_of(cls):
        return _field_pairs(given, read, fields)
    if isinstance(given, _SEQUENCES):
        return zip_longest(range(max(len(given), len(read))), given, read, fillvalue=ABSENT)
    if isinstance(given, dict):
        return [*_keyed_pairs(given, read), *([("order", [*given], [*read])] if heeds_order else [])]
    if isinstance(given, _SETS):
        return _keyed_pairs(dict.fromkeys(given), dict.fromkeys(read))
    return None


def _are_alike(given: Any, read: Any) -> bool:
    """Whether two classes differ only as a `Counter` does from a `dict`, or a generic model from its origin."""
    return any(isinstance(given, kind) and isinstance(read, kind) for kind in _CONTAINERS) or _is_equal(given, read)


def _is_equal(given: Any, read: Any) -> bool:
    """Members of two enums may be equal, but they mean different things."""
    return (given == read) is True and not (isinstance(given, Enum) and isinstance(read, Enum))


def _field_pairs(given: Any, read: Any, names: Iterable[str]) -> list[_Pair]:
    pairs: list[_Pair] = [(name, getattr(given, name, None), getattr(read, name, None)) for name in names]
    if isinstance(extras := getattr(given, "__pydantic_extra__", None), dict):
        pairs += _keyed_pairs(extras, read.__pydantic_extra__ or {})
    return pairs


def _keyed_pairs(given: dict[Any, Any], read: dict[Any, Any]) -> list[_Pair]:
    """Keys are compared too, because ``==`` finds the key 1 by True, and a model by its own equality."""
    twins = {key: key for key in read}
    keys = [(key, key, twins.pop(key, ABSENT)) for key in given]
    values = [(key, value, read.get(key, ABSENT)) for key, value in given.items()]
    return [*keys, *values, *((key, ABSENT, key) for key in twins)]


def _is_same(given: Any, read: Any) -> bool:
    """For single values. An `int` may stand for a `float`, as in Python's typing."""
    cls: Any = type(given)
    if isinstance(given, datetime) and isinstance(read, datetime):
        return _is_same_time(given, read)
    if cls is not type(read):
        return (cls, type(read)) == (int, float) and bool(given == read)
    if cls in (float, Decimal):
        return repr(given) == repr(read)  # NaN is NaN, and 1.0 is not 1.00
    if isinstance(is_equal := given == read, bool) and (
        cls.__eq__ is not vars(object)["__eq__"] or isinstance(given, Enum)
    ):
        return is_equal
    return first_change(given.__reduce_ex__(2)[1:3], read.__reduce_ex__(2)[1:3]) is None  # the state that a copy gets


def _is_same_time(given: datetime, read: datetime) -> bool:
    """A time is its instant and its offset. ``==`` is false in an hour that a zone has twice."""
    is_same_instant = given == read or given.replace(tzinfo=None) == read.replace(tzinfo=None)
    return is_same_instant and given.utcoffset() == read.utcoffset()
