"""
What atomic operations make of a value, so that a transaction can show the effect of its own before it commits.

The cluster decides at commit; docs/contract.md, section 3.5, has the same as a table.
"""

from __future__ import annotations

import operator
from typing import TYPE_CHECKING, Final

from kvorum_client.counters import incremented

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

VALUE_BYTES_MAX: Final = 100_000
"""Longer values are never made by appending."""


def _integers(combine: Callable[[int, int], int]) -> Callable[[bytes, bytes], bytes]:
    """An operation on little-endian integers as long as the operand."""

    def combined(found: bytes, operand: bytes) -> bytes:
        size = len(operand)
        result = combine(int.from_bytes(found[:size], "little"), int.from_bytes(operand, "little"))
        return (result & (1 << 8 * size) - 1).to_bytes(size, "little")

    return combined


def _append_if_fits(found: bytes, operand: bytes) -> bytes:
    return found + operand if len(found) + len(operand) <= VALUE_BYTES_MAX else found


COMPARE_AND_CLEAR: Final = "COMPARE_AND_CLEAR"

_COMBINE: Final[Mapping[str, Callable[[bytes, bytes], bytes | None]]] = {
    "ADD": _integers(operator.add),
    "MIN": _integers(min),
    "MAX": _integers(max),
    "BYTE_MIN": min,
    "BYTE_MAX": max,
    "AND": _integers(operator.and_),
    "OR": _integers(operator.or_),
    "XOR": _integers(operator.xor),
    "APPEND_IF_FITS": _append_if_fits,
    COMPARE_AND_CLEAR: lambda found, operand: None if found == operand else found,
}


def combined(kind: str, found: bytes | None, operand: bytes) -> bytes | None:
    """Value after an operation on the one before; None is a key that does not exist."""
    if kind == "INCREMENT":
        return incremented(found, operand)
    if found is None:
        return None if kind == COMPARE_AND_CLEAR else operand
    return _COMBINE[kind](found, operand)


class Pending:
    """Atomic operations on a value that this transaction has not read."""

    __slots__ = ("_count", "_operations")

    def __init__(self, operations: list[tuple[str, bytes]]) -> None:
        self._operations = operations
        """Shared with later ones, which append to it."""
        self._count = len(operations)

    def then(self, kind: str, operand: bytes) -> Pending:
        """The newest of a key with one more operation; a read that is under way keeps what it has."""
        self._operations.append((kind, operand))
        return Pending(self._operations)

    def over(self, found: bytes | None) -> bytes | None:
        """The value that they make of the one that the server shows."""
        for kind, operand in self._operations[: self._count]:
            found = combined(kind, found, operand)
        return found
