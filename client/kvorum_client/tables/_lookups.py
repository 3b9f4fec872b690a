"""Turns the values that a program looks for into those that a field would hold."""

from __future__ import annotations

from decimal import Decimal
from enum import Enum
from typing import TYPE_CHECKING, Any

from kvorum_client._base.interrupts import pass_on
from kvorum_client.tables._json import shown
from kvorum_client.tables._order import kind_of, sort_key
from kvorum_client.tables._rows import ITEMS, names_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from pydantic_core import SchemaValidator

    from kvorum_client.tables._shape import Shape


class Lookup:
    """The key of a table, or one field of an index."""

    def __init__(self, shape: Shape[Any], path: str) -> None:
        self._path, self._type = path, shape.paths.type_of(path)
        self.kinds = shape.paths.kinds(path)
        """The kinds of value that the field may have. None among them stands for any."""
        owners = shape.paths.owners(path) if shape.may_change(path) else []
        self._validators = [*filter(None, (shape.outline.validator(cls, names_of(path)[-1]) for cls in owners))]

    def bound(self, value: object) -> object:
        """The value in the field's type of number. Another kind, such as "17" for 17, would silently find nothing."""
        plain = value.value if isinstance(value, Enum) else value
        if plain is not None and None not in self.kinds and kind_of(type(plain)) not in self.kinds:
            msg = f"the field {self._path!r} holds no {type(plain).__name__}: pass one value of its type"
            raise TypeError(msg)
        if isinstance(plain, float) and self._type == "Decimal":
            return Decimal(str(plain))
        if isinstance(plain, Decimal) and self._type == "number" and plain != plain.to_integral_value():
            return float(plain)
        return value

    def converted(self, value: object) -> object:
        """The value that a record has if it was made with this one, such as an address in lower case."""
        if value is None or not self._validators:
            return value
        found = dict(self._by_member(value))
        if len(found) > 1:
            msg = f"the members of a union convert this value of {self._path!r} differently: convert it first"
            raise TypeError(msg)
        return next(iter(found.values()), value)

    def _by_member(self, value: object) -> Iterator[tuple[bytes, object]]:
        """What each member of a union makes of the value, with its sort key. A member that refuses it gives none."""
        for validator in self._validators:
            try:
                held = self._validated(validator, value)
                if kind_of(type(held)) is None and not isinstance(held, Enum):
                    held = shown(held)  # such as a URL, which sorts as its text
                yield sort_key(held), held
            except Exception as error:  # noqa: BLE001 - a validator may raise anything without its record
                pass_on(error)

    def _validated(self, validator: SchemaValidator, value: object) -> Any:
        if not self._path.endswith(ITEMS):
            return validator.validate_python(value, strict=False)
        (item,) = validator.validate_python([value], strict=False)
        return item
