"""Rows as the group at hand leaves them: some entries read what earlier ones wrote, which a write batch cannot tell."""

from __future__ import annotations

from bisect import bisect_left, insort
from itertools import islice
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from kvorum.core.ports import View, WriteBatch


class StagedRows:
    """
    Rows of the store, and what the group has changed of them.

    Group borders differ between nodes, so whatever is read here must not depend on them: it never does.
    """

    def __init__(self, view: View) -> None:
        self._view = view
        self._changed: dict[bytes, bytes | None] = {}
        self._order: list[bytes] = []
        """Keys of what was changed, ascending; `iterate` adds the latest ones."""

    def get(self, key: bytes) -> bytes | None:
        """Value of a row; None if there is none."""
        if key in self._changed:
            return self._changed[key]
        return self._view.get(key)

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Values of many rows, in their order."""
        return list(map(self._changed.get, keys, self._view.multi_get(keys)))

    def put(self, key: bytes, value: bytes | None) -> None:
        """Set a row, or remove it."""
        self._changed[key] = value

    def put_many(self, rows: Iterable[tuple[bytes, bytes]]) -> None:
        """Set many rows."""
        self._changed.update(rows)

    def remove(self, keys: Iterable[bytes]) -> None:
        """Remove many rows."""
        self._changed.update(dict.fromkeys(keys))

    def iterate(self, begin: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Rows with begin <= key < end, ascending. While it runs, only rows that it has given may change."""
        changed, order = self._changed, self._order
        latest = list(islice(reversed(changed), len(changed) - len(order)))
        if len(latest) * 16 < len(order):  # a sort would look at them all
            for key in latest:
                insort(order, key)
        else:
            order += latest
            order.sort()
        at, stop = bisect_left(order, begin), bisect_left(order, end)
        for key, stored in self._view.iterate(begin, end):
            while at < stop and order[at] < key:
                if (value := changed[order[at]]) is not None:
                    yield order[at], value
                at += 1
            if at < stop and order[at] == key:
                continue  # the next turn, or the end, gives what it has become
            yield key, stored
        for key in order[at:stop]:
            if (value := changed[key]) is not None:
                yield key, value

    def write(self, batch: WriteBatch) -> None:
        """Put what was changed into the batch of the group."""
        for key, value in self._changed.items():
            if value is None:
                batch.delete(key)
            else:
                batch.put(key, value)
