"""The writes of a transaction in their order, and what its reads make of them. Pure: no I/O, no clock."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any

from kvorum_client._base.counters import CounterOverflowError, NotACounterError
from kvorum_client._transactions.overlay import DEFAULT_FAMILY, UNDECIDED, Overlay, family_name
from kvorum_client._transactions.undoable import UndoableOverlay

if TYPE_CHECKING:
    from collections.abc import Iterator


class WriteLog:
    """A write only appends its operation. The overlay takes that in at the next read, so a savepoint is a length."""

    __slots__ = ("_applied", "_overlay", "operations")

    def __init__(self, operations: list[Any]) -> None:
        self.operations = operations
        """As the commit sends them."""
        self._overlay: Overlay | None = None
        self._applied = 0
        """How many of the operations the overlay has taken in."""

    def overlay(self) -> Overlay:
        """What all the operations make of the keys."""
        # Safety: if a signal's handler raises halfway, the next call begins with a new overlay.
        overlay, self._overlay = self._overlay, None
        if overlay is None:
            overlay, self._applied = Overlay(), 0
        if new := self.operations[self._applied :]:
            if type(overlay) is UndoableOverlay:
                for step in new:
                    overlay.undos.append([])
                    _apply(overlay, [step])
            else:
                _apply(overlay, new)
            self._applied += len(new)
        self._overlay = overlay
        return overlay

    def cut(self, length: int) -> None:
        """Undo all but the first operations. Only a transaction that has undone something pays for undos."""
        if self._applied > length:
            overlay, self._overlay = self._overlay, None
            if type(overlay) is UndoableOverlay:
                overlay.cut(length)
                self._applied, self._overlay = length, overlay
            else:
                self._applied, self._overlay = 0, UndoableOverlay()
        del self.operations[length:]

    def within(self, begin: bytes, end: bytes, since: int) -> Iterator[Any]:
        """The operations from the index ``since`` on that reach into a range of the default family."""
        for step in self.operations[since:]:
            reaches_begin = (not step.value or step.value > begin) if step.type == "CLEAR_RANGE" else step.key >= begin
            if reaches_begin and step.key < end and family_name(step.column_family) == DEFAULT_FAMILY:
                yield step


def _apply(overlay: Overlay, operations: list[Any]) -> None:
    for step in operations:
        family = step.column_family or DEFAULT_FAMILY
        match step.type:
            case "set" | "SET_KEEP_TTL" | "delete":
                overlay.write(family, step.key, step.value)
            case "CLEAR_RANGE":
                overlay.clear(family, step.key, step.value or None)
            case "SET_VERSIONSTAMPED_KEY":
                overlay.write_stamped_key(family, step.key)
            case "SET_VERSIONSTAMPED_VALUE":
                overlay.write(family, step.key, UNDECIDED)
            case "INCREMENT":
                with contextlib.suppress(NotACounterError, CounterOverflowError):  # the commit raises it
                    overlay.operate(family, step.key, "INCREMENT", step.value)
            case kind if kind != "EXPIRE":
                overlay.operate(family, step.key, kind, step.value)
