"""Indexed values as people read and type them, for tools that have no class. What is shown can be typed again."""

from __future__ import annotations

import ast
import contextlib
import json
import re
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from uuid import UUID

from kvorum_client.tables._stored import pointed
from kvorum_client.tuples import pack, unpack

if TYPE_CHECKING:
    from collections.abc import Callable

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_FROM_NINE: Final = str.maketrans("0123456789", "9876543210", "~")
_WHOLE_DIGITS_MAX: Final = 40
_DURATION: Final = re.compile(r"(-?)P(?=.)(?:(\d+)Y)?(?:(\d+)D)?(?:T(?:(\d+)H)?(?:(\d+)M)?(?:(\d+(?:\.\d+)?)S)?)?")
_UNITS_S: Final = (365 * 86_400, 86_400, 3600, 60, 1)


class IndexEntry(NamedTuple):
    """What a key and its value say, if they belong to an index."""

    table: bytes
    """The prefix of the table."""
    record: bytes
    """The whole key of the record."""
    values: dict[str, str]
    """By field."""

    def __str__(self) -> str:
        values = ", ".join(f"{field}={value}" for field, value in self.values.items())
        key = [*map(show_value, unpack(self.record.removeprefix(self.table))[1:])]
        return f"record {key[0]}: {values}" if len(key) == 1 else f"record ({', '.join(key)}): {values}"


def entry_of(key: bytes, value: bytes) -> IndexEntry | None:
    """None unless they have the form of an entry. Only a definition tells whether there is such a table."""
    try:
        elements, record = unpack(key), unpack(pointed(value))
    except ValueError:
        return None
    for at in range(1, len(elements)):
        match elements[at:]:
            case ("index" | "unique", str(names), *rest) if record and names.isprintable():
                fields = names.split(",")
                if len(rest) >= len(fields) and rest[len(fields) :] in ([], [*record]):
                    values = dict(zip(fields, map(show_value, rest), strict=False))
                    return IndexEntry(table := pack(elements[:at]), pack(("record", *record), table), values)
    return None


def show_value(element: object) -> str:
    """A field of a record's key, or an unpacked sort key, on one line."""
    if isinstance(element, tuple):
        with contextlib.suppress(ValueError, TypeError, LookupError, ArithmeticError):
            return _show_nested(*element)
    if isinstance(element, str | bool | None):
        return json.dumps(element, ensure_ascii=not str(element).isprintable())
    return str(element)


def _show_nested(kind: int, number: int, *magnitude: Any) -> str:
    match kind, magnitude:
        case 0, ():
            return {-2: "-Infinity", 0: "0", 2: "Infinity", 3: "NaN"}[number]
        case 0, (exponent, str(digits)):
            digits = f"-0.{digits.translate(_FROM_NINE)}" if number < 0 else f"0.{digits}"
            return _show_number(Decimal(f"{digits}e{number * exponent + 1}"))
        case 1, ():
            return date.fromordinal(number).isoformat()
        case 2, ():
            return (_EPOCH + timedelta(microseconds=number)).isoformat().replace("+00:00", "Z")
        case 3, ():
            return f"{'-' * (number < 0)}PT{Decimal(abs(number)) / 1_000_000:f}S"
    raise ValueError(kind)


def _show_number(exact: Decimal) -> str:
    """A float's sort key has all of its digits, of which people know only the first."""
    if exact.adjusted() < _WHOLE_DIGITS_MAX and exact == int(exact):
        return str(int(exact))
    return repr(float(exact)) if Decimal(float(exact)) == exact else str(exact)


def _read_number(text: str) -> float:
    try:
        return int(text)
    except ValueError:
        return float(text)


def _read_moment(text: str) -> datetime:
    moment = datetime.fromisoformat(text.strip())
    return moment if moment.tzinfo else moment.replace(tzinfo=UTC)


def _read_duration(text: str) -> timedelta:
    """ISO 8601, as a record has it."""
    if not (found := _DURATION.fullmatch(text.strip())):
        raise ValueError(text)
    sign, *parts = found.groups("0")
    seconds = sum(Decimal(part) * unit for part, unit in zip(parts, _UNITS_S, strict=True))
    return timedelta(microseconds=int(seconds * 1_000_000)) * (-1 if sign else 1)


_READERS: Final[dict[str, Callable[[str], object]]] = {
    "bool": lambda text: {"true": True, "false": False}[text.strip().lower()],
    "Decimal": Decimal,
    "number": _read_number,
    "UUID": lambda text: UUID(text.strip()),
    "date": lambda text: date.fromisoformat(text.strip()),
    "datetime": _read_moment,
    "timedelta": _read_duration,
    "str": str,
    "bytes": lambda text: ast.literal_eval(text) if text.startswith(("b'", 'b"')) else text.encode(),
}
"""By the definition's names of types. A union takes the first that fits."""


def read_value(text: str, types: str) -> object:
    """The value that a text means in a field of these types. Raises ValueError. Quotes mean text, if it takes text."""
    names = types.replace("other", "bool | number | str").split(" | ")
    if text == "null":
        return None
    with contextlib.suppress(ValueError):
        if text.startswith('"'):
            text = json.loads(text)
            names = ["str"] if "str" in names else names
    for name in filter(names.__contains__, _READERS):
        with contextlib.suppress(ValueError, LookupError, ArithmeticError, SyntaxError):
            return _READERS[name](text)
    msg = f"{text[:40]!r} is no {' or '.join(names)}"
    raise ValueError(msg)
