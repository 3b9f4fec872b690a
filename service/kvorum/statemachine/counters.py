"""
Counters: signed integers of 64 bits, in the form in which the Python client stores integers (contract section 3.5).

That is eight bytes, the lowest first. Eight bytes that are JSON are some other value, so the rare integer that would
look like that is its decimal digits instead.
"""

from __future__ import annotations

import json
from typing import Final

from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.operations import COUNTER_BYTES

_LIMIT: Final = 1 << 63
_DIGITS_MAX: Final = 19


def incremented(found: bytes | None, operand: bytes) -> int | Refusal:
    """The sum of a value, which is 0 if there is none, and an amount."""
    number = 0 if found is None else _number(found)
    if number is None:
        return Refusal(ErrorCode.NOT_A_COUNTER, "the key has a value that is no counter; set an integer, or delete it")
    number += int.from_bytes(operand, "little", signed=True)
    if not -_LIMIT <= number < _LIMIT:
        return Refusal(ErrorCode.OVERFLOW, "the sum does not fit into a signed integer of 64 bits")
    return number


def stored(number: int) -> bytes:
    """The value of a counter."""
    value = number.to_bytes(COUNTER_BYTES, "little", signed=True)
    return b"%d" % number if _is_json(value) else value


def can_be_added_to(found: bytes | None) -> bool:
    """Whether ADD of eight bytes makes a counter of a value."""
    return found is None or (len(found) == COUNTER_BYTES and not _is_json(found))


def _number(value: bytes) -> int | None:
    if len(value) == COUNTER_BYTES:
        return None if _is_json(value) else int.from_bytes(value, "little", signed=True)
    if len(value) <= _DIGITS_MAX and value.isdigit() and int(value) < _LIMIT and stored(int(value)) == value:
        return int(value)
    return None


def _is_json(value: bytes) -> bool:
    if value[-1] in (0x00, 0xFF):
        return False
    try:
        json.loads(value)
    except ValueError:
        return False
    return True
