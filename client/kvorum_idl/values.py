"""
The forms of values that nodes and clients must agree on: counters, atomic operations and sizes (contract section 3.5).

Nodes apply their log with this module, so any change of a result needs a new cluster version. It is pure, as they are.
"""

from __future__ import annotations

import json
import operator
from typing import TYPE_CHECKING, Final

from kvorum_idl.interrupts import pass_on

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

STAMP_BYTES: Final = 10
"""A versionstamp replaces the end of a buffer at commit: the version, 8 bytes, and an ordinal, 2 bytes."""

CLIENT_ID_BYTES: Final = 16

FENCED_MAX: Final = 2048
"""Writes that one fence can exclude: as many as an async client can have open."""

HOLDER_BYTES_MAX: Final = 512
"""Longest value of a place in the queue of a lock that the grant of a lease can write."""

BEHIND_ALL: Final = b"\x34"
"""Every element of a tuple begins with a lower byte; keys that were not packed mostly with a higher one."""

ATOMIC_VALUE_BYTES_MAX: Final = 100_000
"""
Largest value that an atomic operation works on or makes, as in FoundationDB.

The whole value is written anew for an operand of a few bytes, so larger ones would let small requests fill the disks.
"""

COUNTER_BYTES: Final = 8
COUNTER_LIMIT: Final = 1 << 63
"""Integers from here on are no counters."""

INCREMENTS_MAX: Final = 30
"""Increments of one commit that return their sum. Its session keeps those for a retry, in 255 bytes."""

_COUNTER_DIGITS_MAX: Final = 19


def as_counter(value: object) -> bytes | None:
    """
    The stored form of a signed integer of 64 bits; None for any other value.

    That is eight bytes, the lowest first. The rare integer whose bytes are JSON is stored as its digits instead.
    """
    if type(value) is not int or not -COUNTER_LIMIT <= value < COUNTER_LIMIT:
        return None
    packed = value.to_bytes(COUNTER_BYTES, "little", signed=True)
    return packed if is_counter(packed) else b"%d" % value


def is_counter(value: bytes) -> bool:
    """Whether these are the eight bytes of an integer, and no JSON."""
    if len(value) != COUNTER_BYTES:
        return False
    if value[-1] in (0x00, 0xFF):
        return True  # no text ends like this, and nearly every integer does
    try:
        json.loads(value)
    except ValueError as error:
        pass_on(error)
        return True
    return False


def counter_of(value: bytes) -> int | None:
    """The integer that `as_counter` stores like this; None if there is none."""
    if is_counter(value):
        return int.from_bytes(value, "little", signed=True)
    if len(value) <= _COUNTER_DIGITS_MAX and value.isdigit() and as_counter(int(value)) == value:
        return int(value)
    return None


def _on_integers(combine: Callable[[int, int], int]) -> Callable[[bytes, bytes], bytes]:
    """An operation on little-endian integers as long as the operand: the value is cut or gets zeros."""

    def combined_integers(found: bytes, operand: bytes) -> bytes:
        size = len(operand)
        result = combine(int.from_bytes(found[:size], "little"), int.from_bytes(operand, "little"))
        return (result & (1 << 8 * size) - 1).to_bytes(size, "little")

    return combined_integers


def _append_if_fits(found: bytes, operand: bytes) -> bytes:
    return found + operand if len(found) + len(operand) <= ATOMIC_VALUE_BYTES_MAX else found


ATOMIC_OPERATIONS: Final[Mapping[str, Callable[[bytes, bytes], bytes | None]]] = {
    "ADD": _on_integers(operator.add),
    "MIN": _on_integers(min),
    "MAX": _on_integers(max),
    "BYTE_MIN": min,
    "BYTE_MAX": max,
    "AND": _on_integers(operator.and_),
    "OR": _on_integers(operator.or_),
    "XOR": _on_integers(operator.xor),
    "APPEND_IF_FITS": _append_if_fits,
    "COMPARE_AND_CLEAR": lambda found, operand: None if found == operand else found,
}
"""What each makes of an existing value and an operand, with the meaning that FoundationDB gives it."""


def combined(name: str, found: bytes | None, operand: bytes) -> bytes | None:
    """The value of a key after an atomic operation on the one found; None is a key that does not exist."""
    if found is None:
        return None if name == "COMPARE_AND_CLEAR" else operand
    return ATOMIC_OPERATIONS[name](found, operand)
