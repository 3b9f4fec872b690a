"""
Values as `CBOR <https://cbor.io>`_, which has more types than JSON. Reading one runs no code of its writer.

Integers of 64 bits are stored as `JsonCodec` stores them, so that the cluster can count. What CBOR has no tag for is
written with tag 27, as the name of a type and its arguments.
"""

from __future__ import annotations

import io
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

import cbor2
from cbor2 import CBORDecoder, CBOREncoder, CBORError, CBORTag

from kvorum_client.tuples import Versionstamp
from kvorum_idl.values import COUNTER_BYTES, as_counter, is_counter

NESTING_MAX: Final = 100
"""Containers in containers; the library's encoder has no limit, and would overflow the stack."""

_OBJECT: Final = 27
_MADE_BY: Final[dict[str, Any]] = {
    "datetime": lambda text: datetime.fromisoformat(text),  # noqa: PLW0108 - freezegun swaps the class
    "time": time.fromisoformat,
    "timedelta": timedelta,
    "Decimal": Decimal,
    "Versionstamp": Versionstamp,
}
_SELF_DESCRIBED: Final = b"\xd9\xd9\xf7"
"""A tag that means nothing. It lengthens what would have the length of a counter."""
_COUNTER_AS_TEXT: Final = re.compile(rb"-?[0-9]{17,19}")
_SCALARS: Final = (str, int, float, bytes, type(None), bytearray, memoryview, date, time, timedelta, Decimal, UUID)
_PLAIN: Final = frozenset({str, int, float, bool, bytes, type(None)})
_UNREADABLE: Final = (CBORError, ArithmeticError, LookupError, MemoryError, RecursionError, TypeError, ValueError)
"""cbor2 6 raises only the first; cbor2 5 lets the others through."""
_IS_CBOR2_5: Final = hasattr(CBOREncoder(io.BytesIO()), "_encoders")
cbor2.loads(cbor2.dumps([date.min, datetime(2000, 1, 1, tzinfo=UTC)]))  # it keeps the classes that it finds first


class CborCodec:
    """What JSON takes, and bytes, dates and times, UUID, Decimal, sets, and dicts with any of these as keys."""

    __module__ = "kvorum_client.database.cbor"  # as pickles record it; this module loads after `keep_former_paths`
    reads_counters = True

    def encode(self, value: Any) -> bytes:
        """Encode; None is refused, because a missing key reads as None."""
        if (counter := as_counter(value)) is not None:
            return counter
        if value is None:
            msg = "None cannot be stored: a missing key reads as None; delete the key instead"
            raise TypeError(msg)
        needs_encoders = _check((value,), 0)
        try:
            encoded = _dumps(value, needs_encoders=needs_encoders)
        except CBORError as error:
            raise TypeError(str(error)) from None
        return _SELF_DESCRIBED + encoded if len(encoded) == COUNTER_BYTES else encoded

    def decode(self, value: bytes) -> Any:
        """Decode; raises ValueError for what no such codec has written."""
        if is_counter(value):
            return int.from_bytes(value, "little", signed=True)
        if _COUNTER_AS_TEXT.fullmatch(value):
            return int(value)
        stream = io.BytesIO(value.removeprefix(_SELF_DESCRIBED))
        try:
            found = CBORDecoder(stream, tag_hook=_from_tag).decode()
        except _UNREADABLE as error:
            cause = str(error)
        else:
            if not stream.read(1):
                return found
            cause = "more follows its end"
        msg = f"the value {value[:40]!r} is not CBOR ({cause}): was it written with other values=, or another client?"
        raise ValueError(msg)


def _check(items: Any, depth: int) -> bool:
    """Refuse what is nested too deeply, and types that are not promised to come back; whether `_ENCODERS` matter."""
    if depth > NESTING_MAX:
        msg = f"a value may be nested {NESTING_MAX} deep, and must not contain itself"
        raise ValueError(msg)
    needs_encoders = False
    for item in items:
        if type(item) in _PLAIN:
            continue
        if isinstance(item, dict):  # the usual containers come first, because tests for abstract classes are slow
            needs_encoders |= _check([*item.values(), *item], depth + 1)
        elif type(item) is list:
            needs_encoders |= _check(item, depth + 1)
        else:
            needs_encoders |= _check_other(item, depth)
    return needs_encoders


def _check_other(item: Any, depth: int) -> bool:
    if isinstance(item, datetime):
        return item.utcoffset() is None
    if isinstance(item, _SCALARS):
        return isinstance(item, tuple(_ENCODERS))
    if isinstance(item, Mapping):
        return _check([*item.values(), *item], depth + 1)
    if isinstance(item, Sequence | set | frozenset):
        return _check(item, depth + 1) or isinstance(item, Versionstamp)
    msg = f"values=cbor cannot store a {type(item).__name__}: make a dict of it, or use a codec of your own"
    raise TypeError(msg)


def _dumps(value: Any, *, needs_encoders: bool) -> bytes:
    if not _IS_CBOR2_5:  # with any encoders, the library takes twice as long for each item
        return cbor2.dumps(value, encoders=_ENCODERS if needs_encoders else None, default=_write_other)
    stream = io.BytesIO()
    encoder: Any = CBOREncoder(stream, default=_write_other)
    encoders = encoder._encoders  # noqa: SLF001 - cbor2 5 has no argument for them
    encoders.pop(("decimal", "Decimal"), None)  # the library would import it later, and replace our entry
    encoders.update(_ENCODERS | _ENCODERS_OF_5)
    with suppress(AttributeError):  # only its encoder in C has this
        encoder.enc_style = 2  # look up every type, also datetime
    encoder.encode(value)
    return stream.getvalue()


def _write_object(encoder: Any, *name_and_arguments: object) -> None:
    encoder.encode(CBORTag(_OBJECT, name_and_arguments))


def _write_datetime(encoder: Any, value: datetime) -> None:
    if value.utcoffset() is None:
        _write_object(encoder, "datetime", value.isoformat())
    else:
        encoder.encode_datetime(value)


def _write_other(encoder: Any, value: object) -> None:
    """The library knows one class of dates, but under freezegun there are two."""
    if isinstance(value, datetime):
        _write_datetime(encoder, value)
    elif isinstance(value, date):
        encoder.encode_date(value)
    else:
        msg = f"cannot encode type {type(value)}"
        raise TypeError(msg)


def _write_decimal(encoder: Any, value: Decimal) -> None:
    if value.is_finite() and (value or not value.is_signed()):
        encoder.encode_decimal(value)
    else:  # would come back as a float, or without its sign
        _write_object(encoder, "Decimal", str(value))


_ENCODERS: Final[dict[type, Any]] = {
    **{kind: _write_datetime for kind in datetime.__mro__ if hasattr(kind, "hour")},
    Decimal: _write_decimal,
    time: lambda encoder, value: _write_object(encoder, "time", value.isoformat()),
    timedelta: lambda encoder, value: _write_object(
        encoder, "timedelta", value.days, value.seconds, value.microseconds
    ),
    Versionstamp: lambda encoder, value: _write_object(encoder, "Versionstamp", *value),
    memoryview: lambda encoder, value: encoder.encode(bytes(value)),
}
_ENCODERS_OF_5: Final[dict[type, Any]] = {
    Mapping: lambda encoder, value: encoder.encode(dict(value)),
    Sequence: lambda encoder, value: encoder.encode(list(value)),
}
"""What cbor2 6 knows by itself."""


def _from_tag(first: Any, second: Any) -> Any:
    tag = second if _IS_CBOR2_5 else first
    if tag.tag != _OBJECT:
        msg = f"unknown tag {tag.tag}"
        raise ValueError(msg)
    name, *arguments = tag.value
    return _MADE_BY[name](*arguments)
