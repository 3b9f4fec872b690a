"""Sort keys: for each value one packed tuple element, whose bytes sort as the values do."""

from __future__ import annotations

from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from types import NoneType
from typing import TYPE_CHECKING, Any, Final
from uuid import UUID

from kvorum_client._base.interrupts import pass_on
from kvorum_client.tuples import Element, pack

if TYPE_CHECKING:
    from collections.abc import Callable

MISSING: Final = pack((None,))
"""The sort key of None, which comes before all others."""

SORT_KEY_BYTES_MAX: Final = 1000
"""With `FIELDS_MAX` of them, an index entry stays below the cluster's limit for keys."""
FIELDS_MAX: Final = 8

KINDS: Final[tuple[Any, ...]] = (bool, (int, float, Decimal), str, bytes, UUID, datetime, date, timedelta)
"""The types that have an order. Only values of one kind compare. A subclass stands before its base."""
KIND_NAMES: Final = ("bool", "number", "str", "bytes", "UUID", "datetime", "date", "timedelta")
"""How a table's stored definition names them."""
FROM_TEXT: Final[dict[str, Callable[[str], object]]] = {
    "Decimal": Decimal,
    "UUID": UUID,
    "datetime": datetime.fromisoformat,
    "date": date.fromisoformat,
}
"""By the name of a type that JSON has as text, what reads that text."""

_NUMBER, _DATE, _MOMENT, _DURATION = (pack(((kind,),))[:-1] for kind in range(4))
"""How the nested tuple of each kind begins. `pack` is quicker for the flat rest."""
_END: Final = b"\0"
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND: Final = timedelta(microseconds=1)
_THEMSELVES: Final = (str, NoneType, bool, bytes, UUID)
_NUMBERS: Final = (int, float, Decimal)
_FROM_NINE: Final = str.maketrans("0123456789", "9876543210")


def kind_of(cls: type) -> int | None:
    """The position of a type in `KINDS`, or None."""
    for number, kind in enumerate(KINDS):
        if issubclass(cls, kind):
            return number
    return None


def has_order(value: object) -> bool:
    """Whether a value has a sort key of its own. Others, such as a URL, sort as their JSON."""
    return value is None or isinstance(value, Enum) or kind_of(type(value)) is not None


def from_text(text: str, type_name: str) -> object:
    """The value that JSON has as this text. Raises ValueError if the text is none of that type."""
    try:
        return FROM_TEXT.get(type_name, str)(text)
    except (ValueError, ArithmeticError) as error:
        pass_on(error)
    msg = f"an item is no {type_name}"
    raise ValueError(msg)


def sort_key(value: object) -> bytes:
    """Raises TypeError for a type without an order, and ValueError for a value that no index takes."""
    packed = pack((value,)) if isinstance(value, _THEMSELVES) else _packed(value)
    if len(packed) > SORT_KEY_BYTES_MAX:
        msg = f"an indexed value may take {SORT_KEY_BYTES_MAX:,} bytes, not {len(packed):,}"
        raise ValueError(msg)
    return packed


def _packed(value: object) -> bytes:
    if isinstance(value, datetime):
        if value.tzinfo is None:
            msg = "a time without a zone has no place in an index: use datetime.now(UTC), or set tzinfo"
            raise ValueError(msg)
        return pack(((value - _EPOCH) // _MICROSECOND,), _MOMENT) + _END
    if isinstance(value, Enum):
        return sort_key(value.value)
    if isinstance(value, _NUMBERS):
        return pack(_number(Decimal(value)), _NUMBER) + _END
    if isinstance(value, date):
        return pack((value.toordinal(),), _DATE) + _END
    if isinstance(value, timedelta):
        return pack((value // _MICROSECOND,), _DURATION) + _END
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
    digits = f"{value:e}".partition("e")[0].replace(".", "").strip("-0")
    if value.is_signed():
        return -1, -value.adjusted(), digits.translate(_FROM_NINE) + "~"
    return 1, value.adjusted(), digits
