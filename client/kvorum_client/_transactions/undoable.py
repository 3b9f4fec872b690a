"""An overlay that takes back its latest operations, at the cost of what they did. Pure: no I/O, no clock."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from functools import partial
from operator import itemgetter
from typing import TYPE_CHECKING

from kvorum_client._transactions.overlay import Overlay
from kvorum_idl.values import STAMP_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum_client._transactions.overlay import Written


class UndoableOverlay(Overlay):
    """An overlay of a transaction's writes that can take back its latest operations."""

    def __init__(self) -> None:
        super().__init__()
        self.undos: list[list[Callable[[], object]]] = []
        """For each operation, the calls that take it back. The owner adds an empty list before each operation."""

    def cut(self, length: int) -> None:
        """Take back all but the first operations."""
        while len(self.undos) > length:
            for undo in self.undos.pop():
                undo()

    def write(self, family: str, key: bytes, value: Written) -> None:
        """See `Overlay.write`."""
        self._note(family, key)
        super().write(family, key, value)

    def clear(self, family: str, begin: bytes, end: bytes | None) -> None:
        """See `Overlay.clear`."""
        order, spans = self._ordered(family), self._cleared.setdefault(family, [])
        for key in order[bisect_left(order, begin) : None if end is None else bisect_left(order, end)]:
            self._note(family, key)
        first = max(bisect_right(spans, begin, key=itemgetter(0)) - 1, 0)
        before = spans[first : None if end is None else bisect_right(spans, end, key=itemgetter(0))]
        others = len(spans) - len(before)
        super().clear(family, begin, end)
        self.undos[-1].append(partial(spans.__setitem__, slice(first, first + len(spans) - others), before))

    def write_stamped_key(self, family: str, buffer: bytes) -> None:
        """See `Overlay.write_stamped_key`."""
        stamped = self._stamped.setdefault(family, set())
        if (stem := buffer[:-STAMP_BYTES]) not in stamped:
            self.undos[-1].append(partial(stamped.remove, stem))
        super().write_stamped_key(family, buffer)

    def _note(self, family: str, key: bytes) -> None:
        written = self._written.get(family, {})
        undo = partial(super().write, value=written[key]) if key in written else self._forget
        self.undos[-1].append(partial(undo, family, key))

    def _forget(self, family: str, key: bytes) -> None:
        order = self._ordered(family)
        del order[bisect_left(order, key)], self._written[family][key]
