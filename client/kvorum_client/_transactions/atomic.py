"""
What atomic operations make of a value, so that a transaction can show the effect of its own before it commits.

The cluster decides at commit; docs/contract.md, section 3.5, has the same as a table.
"""

from __future__ import annotations

from kvorum_client._base.counters import incremented
from kvorum_idl.values import combined as atomic_result


def combined(kind: str, found: bytes | None, operand: bytes) -> bytes | None:
    """Value after an operation on the one before; None is a key that does not exist."""
    return incremented(found, operand) if kind == "INCREMENT" else atomic_result(kind, found, operand)


class Pending:
    """Atomic operations on a value that this transaction has not read."""

    __slots__ = ("_count", "_operations")

    def __init__(self, operations: list[tuple[str, bytes]]) -> None:
        self._operations = operations
        """Shared with later ones, which append to it."""
        self._count = len(operations)

    def then(self, kind: str, operand: bytes) -> Pending:
        """The newest of a key with one more operation; a read that is under way keeps what it has."""
        self._operations[self._count :] = [(kind, operand)]  # in place of those that were undone
        return Pending(self._operations)

    def over(self, found: bytes | None) -> bytes | None:
        """The value that they make of the one that the server shows."""
        for kind, operand in self._operations[: self._count]:
            found = combined(kind, found, operand)
        return found
