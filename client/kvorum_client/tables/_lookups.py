"""Turns the values that a program looks for into those that a field would hold."""

from __future__ import annotations

from decimal import Decimal
from enum import Enum
from functools import partial
from typing import TYPE_CHECKING, Any

from kvorum_client._base.interrupts import pass_on
from kvorum_client.tables._order import has_order, kind_of, sort_key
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
        self._shape, self._name, self._owners = shape, names_of(path)[-1], shape.paths.owners(path)
        self._converting = self._owners if shape.may_change(path) else []
        self._defaults = [default_of(fields_of(cls)[self._name]) for cls in self._owners]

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
        defaults = self._shape.indexed(self._path, value) if self._is_default(value) else []
        keys = _results(partial(self.sort_key, each) for each in (*defaults, value, bound, *self.conversions(bound)))
        return [*dict.fromkeys(keys)] or [self.sort_key(bound)]

    def conversions(self, value: object) -> list[object]:
        """What a record has if it was made with this value, such as an address in lower case."""
        return [] if value is None else _results(partial(self._converted, cls, value) for cls in self._converting)

    def sort_key(self, value: object) -> bytes:
        """A value without an order, such as a URL, sorts as its field writes it."""
        if has_order(value):
            return sort_key(value)
        written = self._of_one(partial(self._shape.outline.written, self._owners[0], self._name), value)
        return sort_key(value if written is None else written)

    def _is_default(self, value: object) -> bool:
        return any(not first_change(default, value) for default in self._defaults)

    def _converted(self, cls: Any, value: object) -> object:
        validator, name = self._shape.outline.alone(cls, self._name)[0], self._name
        return self._of_one(lambda held: validator.validate_python({name: held}, strict=False)[1][name], value)

    def _of_one(self, call: Callable[[object], Any], value: object) -> object:
        """What a call for the whole field makes of one value, which may be an item of a list."""
        (result,) = call([value]) if self._path.endswith(ITEMS) else [call(value)]
        return result


def _results[T](calls: Iterable[Callable[[], T]]) -> list[T]:
    """The results of the calls that succeed. A field's code may raise anything without its record."""
    results = []
    for call in calls:
        try:
            results.append(call())
        except Exception as error:  # noqa: BLE001 - see above
            pass_on(error)
    return results
