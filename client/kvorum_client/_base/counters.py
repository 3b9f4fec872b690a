"""Increments as the cluster makes them, so that a transaction can show its own; the form is in `kvorum_idl.values`."""

from __future__ import annotations

from typing import Any, Final

from kvorum_client.errors import InvalidRequestError
from kvorum_idl.values import COUNTER_BYTES, COUNTER_LIMIT, as_counter, counter_of

_TOO_LARGE: Final = "counters and their amounts are signed integers of 64 bits, and this one does not fit"
_IF_JSON: Final = ". If it is an integer in JSON, db.increment(key, 0) makes it a counter"


class _CounterError(Exception):
    """What the two errors of an increment share."""

    key: Any = None
    """After a failed commit: the key of this increment, as `ConflictError.key` has it."""

    def __str__(self) -> str:
        text = super().__str__()
        return text if self.key is None else f"key {self.key!r}: {text}"


class NotACounterError(InvalidRequestError, _CounterError, TypeError):
    """An increment found a value that is not an integer. Nothing was written."""


class CounterOverflowError(InvalidRequestError, _CounterError):
    """An increment would overflow a signed 64-bit integer. Nothing was written."""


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
    if not -COUNTER_LIMIT <= amount < COUNTER_LIMIT:
        raise CounterOverflowError(_TOO_LARGE)
    return amount.to_bytes(COUNTER_BYTES, "little", signed=True)


def incremented(found: bytes | None, amount: bytes) -> bytes:
    """The value after an increment; raises what the commit would."""
    number = 0 if found is None else counter_of(found)
    if number is None:
        text = "the key has a value that is no counter; set an integer, or delete it"
        raise NotACounterError(text + _IF_JSON)
    value = as_counter(number + int.from_bytes(amount, "little", signed=True))
    if value is None:
        raise CounterOverflowError(_TOO_LARGE)
    return value
