"""Sort keys: for each value one packed tuple element, whose bytes sort as the values do."""

from __future__ import annotations

from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, Final
from uuid import UUID

from kvorum_client.tuples import Element, pack

MISSING: Final = pack((None,))
"""The sort key of None, which comes before all others."""

SORT_KEY_BYTES_MAX: Final = 1000
"""With `FIELDS_MAX` of them, an index entry stays below the cluster's limit for keys."""
FIELDS_MAX: Final = 8

KINDS: Final[tuple[Any, ...]] = (bool, (int, float, Decimal), str, bytes, UUID, datetime, date, timedelta)
"""The types that have an order. Only values of one kind compare. A subclass stands before its base."""
KIND_NAMES: Final = ("bool", "number", "str", "bytes", "UUID", "datetime", "date", "timedelta")
"""How a table's stored definition names them."""

_NUMBER, _DATE, _MOMENT, _DURATION = range(4)
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND: Final = timedelta(microseconds=1)


def kind_of(cls: type) -> int | None:
    """The position of a type in `KINDS`, or None."""
    return next((number for number, kind in enumerate(KINDS) if issubclass(cls, kind)), None)


def sort_key(value: object) -> bytes:
    """Raises TypeError for a type without an order, and ValueError for a value that no index takes."""
    packed = pack((_element(value),))
    if len(packed) > SORT_KEY_BYTES_MAX:
        msg = f"an indexed value may take {SORT_KEY_BYTES_MAX:,} bytes, not {len(packed):,}"
        raise ValueError(msg)
    return packed


def _element(value: object) -> Element:
    if isinstance(value, Enum):
        return _element(value.value)
    if value is None or isinstance(value, str | bool | bytes | UUID):
        return value
    if isinstance(value, int | float | Decimal):
        return _NUMBER, *_number(Decimal(value))
    if isinstance(value, datetime):
        if value.utcoffset() is None:
            msg = "a time without a zone has no place in an index: use datetime.now(UTC), or set tzinfo"
            raise ValueError(msg)
        return _MOMENT, (value - _EPOCH) // _MICROSECOND
    if isinstance(value, date):
        return _DATE, value.toordinal()
    if isinstance(value, timedelta):
        return _DURATION, value // _MICROSECOND
    msg = f"an index cannot sort a {type(value).__name__}; if JSON has it as text, pass that text"
    raise TypeError(msg)


def _number(value: Decimal) -> tuple[Element, ...]:
    """The exact value as its class, its magnitude and its digits. So 1, 1.0 and Decimal("1.00") are one."""
    if value.is_nan():
        return (3,)
    if value.is_infinite():
        return (-2 if value.is_signed() else 2,)
    if not value:
        return (0,)
    digits = value.as_tuple().digits
    if value.is_signed():
        return -1, -value.adjusted(), "".join(str(9 - digit) for digit in digits).rstrip("9") + "~"
    return 1, value.adjusted(), "".join(map(str, digits)).rstrip("0")
