"""Turns the values that a program looks for into those that a field would hold."""

from __future__ import annotations

from decimal import Decimal
from enum import Enum
from functools import partial
from typing import TYPE_CHECKING, Any

from kvorum_client._base.interrupts import pass_on
from kvorum_client.tables._json import as_null
from kvorum_client.tables._order import kind_of, sort_key
from kvorum_client.tables._rows import ITEMS, names_of
from kvorum_client.tables._values import default_of, fields_of, first_change

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from kvorum_client.tables._shape import Shape


class Lookup:
    """The key of a table, or one field of an index."""

    def __init__(self, shape: Shape[Any], path: str) -> None:
        self._path, self._type = path, shape.paths.type_of(path)
        self.kinds = shape.paths.kinds(path)
        """The kinds of value that the field may have. None among them stands for any."""
        self._name, owners = names_of(path)[-1], shape.paths.owners(path)
        self._defaults = [default_of(fields_of(cls)[self._name]) for cls in owners]
        fields = [shape.outline.alone(cls, self._name) for cls in owners]
        # A field behind a union has a reader and a writer in each member.
        self._readers = [partial(each.validate_python, strict=False) for each, _ in fields if shape.may_change(path)]
        self._writers = [partial(each.to_python, mode="json", warnings=False, fallback=as_null) for _, each in fields]

    def bound(self, value: object) -> object:
        """The value in the field's type of number. Another kind, such as "17" for 17, would silently find nothing."""
        plain = value.value if isinstance(value, Enum) else value
        if plain is not None and self.kinds.isdisjoint({None, kind_of(type(plain))}) and not self._is_default(value):
            msg = f"the field {self._path!r} holds no {type(plain).__name__}: pass one value of its type"
            raise TypeError(msg)
        if isinstance(plain, float) and self._type == "Decimal":
            return Decimal(str(plain))
        if isinstance(plain, Decimal) and self._type == "number" and plain != plain.to_integral_value():
            return float(plain)
        return value

    def spellings(self, value: object) -> list[bytes]:
        """The sort keys to look for, in turn: that of the value itself, and those of its conversions."""
        bound = self.bound(value)
        keys = _results(partial(self.sort_key, each) for each in (value, bound, *self.conversions(bound)))
        return [*dict.fromkeys(keys)] or [self.sort_key(bound)]

    def conversions(self, value: object) -> list[object]:
        """What a record has if it was made with this value, such as an address in lower case."""
        return [] if value is None else _results(partial(self._through, each, value) for each in self._readers)

    def sort_key(self, value: object) -> bytes:
        """A value without an order, such as a URL, sorts as its JSON. A default without JSON sorts as None."""
        try:
            return sort_key(value)
        except TypeError:
            written = next(iter(_results(partial(self._through, each, value) for each in self._writers)), None)
            if written is None and not self._is_default(value):
                raise
        return sort_key(written)

    def _is_default(self, value: object) -> bool:
        return any(not first_change(default, value) for default in self._defaults)

    def _through(self, call: Callable[[Any], Any], value: object) -> object:
        if not self._path.endswith(ITEMS):
            return call({self._name: value})[self._name]
        (item,) = call({self._name: [value]})[self._name]
        return item


def _results[T](calls: Iterable[Callable[[], T]]) -> list[T]:
    """The results of the calls that succeed. A field's code may raise anything without its record."""
    results = []
    for call in calls:
        try:
            results.append(call())
        except Exception as error:  # noqa: BLE001 - see above
            pass_on(error)
    return results
