"""
Counters as the cluster keeps them, so that a transaction can show its own increments (contract section 3.5).

A counter is eight bytes, the lowest first, that are no JSON; the rare integer whose bytes are is its digits instead.
"""

from __future__ import annotations

import json
from typing import Final

from kvorum_client.errors import InvalidRequestError
from kvorum_client.interrupts import pass_on

_BYTES: Final = 8
_LIMIT: Final = 1 << 63
_DIGITS_MAX: Final = 19


class NotACounterError(InvalidRequestError):
    """An increment found a value that is no integer; nothing was written."""


class CounterOverflowError(InvalidRequestError):
    """An increment would leave the signed integers of 64 bits; nothing was written."""


def as_amount(amount: object) -> bytes:
    """
    What is added, as the cluster takes it.

    Raises:
        TypeError: It is no integer.
        CounterOverflowError: It is too large.
    """
    if not isinstance(amount, int):
        text = f"amount must be int, not {type(amount).__name__}"
        raise TypeError(text)
    return _packed(amount)


def incremented(found: bytes | None, amount: bytes) -> bytes:
    """The value after an increment; raises what the commit would."""
    number = (0 if found is None else _number(found)) + int.from_bytes(amount, "little", signed=True)
    return _stored(number)


def _packed(number: int) -> bytes:
    if not -_LIMIT <= number < _LIMIT:
        text = "counters and their amounts are signed integers of 64 bits, and this one does not fit"
        raise CounterOverflowError(text)
    return number.to_bytes(_BYTES, "little", signed=True)


def _stored(number: int) -> bytes:
    value = _packed(number)
    return b"%d" % number if _is_json(value) else value


def _number(value: bytes) -> int:
    if len(value) == _BYTES and not _is_json(value):
        return int.from_bytes(value, "little", signed=True)
    if len(value) <= _DIGITS_MAX and value.isdigit() and int(value) < _LIMIT and _stored(int(value)) == value:
        return int(value)
    text = "the key has a value that is no counter; set an integer, or delete it"
    raise NotACounterError(text)


def _is_json(value: bytes) -> bool:
    if value[-1] in (0x00, 0xFF):
        return False
    try:
        json.loads(value)
    except ValueError as error:
        pass_on(error)
        return False
    return True
