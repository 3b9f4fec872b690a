"""Increments of counters, whose form is in `kvorum_idl.values`."""

from __future__ import annotations

from kvorum.core.errors import ErrorCode, Refusal
from kvorum_idl.values import COUNTER_LIMIT, counter_of


def incremented(found: bytes | None, operand: bytes) -> int | Refusal:
    """The sum of a value, which is 0 if there is none, and an amount."""
    number = 0 if found is None else counter_of(found)
    if number is None:
        return Refusal(ErrorCode.NOT_A_COUNTER, "the key has a value that is no counter; set an integer, or delete it")
    number += int.from_bytes(operand, "little", signed=True)
    if not -COUNTER_LIMIT <= number < COUNTER_LIMIT:
        return Refusal(ErrorCode.OVERFLOW, "the sum does not fit into a signed integer of 64 bits")
    return number
