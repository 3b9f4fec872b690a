"""
An ordered map of bytes that never changes: a write makes a new map, which shares all untouched nodes with the old one.

So a snapshot is a reference, and any thread can read without a lock. The map is a B-tree. Its nodes split when they
are full, and go when they are empty; they are never merged.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

NODE_KEYS_MAX: Final = 32
"""A write copies one node of each level."""

type Change = tuple[bytes, bytes | None, bytes | None]
"""(key, value, None) puts, (key, None, None) deletes, (begin, None, end) deletes a range."""


class _Node:
    """A leaf has a value for each key. Any other node has a child for the keys from each key on, the first for less."""

    __slots__ = ("is_leaf", "items", "keys", "maker")

    def __init__(self, keys: list[bytes], items: list[Any], maker: object, *, is_leaf: bool) -> None:
        self.keys = keys
        self.items = items
        self.maker = maker
        """Stands for the write that has made it. Only that write may change it."""
        self.is_leaf = is_leaf

    def own(self, maker: object) -> _Node:
        return self if self.maker is maker else _Node(self.keys[:], self.items[:], maker, is_leaf=self.is_leaf)

    def split(self, index: int) -> None:
        """Make two of a child."""
        child, half = self.items[index], NODE_KEYS_MAX // 2
        self.keys.insert(index + 1, child.keys[half])
        self.items.insert(index + 1, _Node(child.keys[half:], child.items[half:], child.maker, is_leaf=child.is_leaf))
        del child.keys[half:], child.items[half:]

    def span(self, begin: bytes, end: bytes) -> range:
        """Where the keys with begin <= key < end are, or the children that may have some."""
        if self.is_leaf:
            return range(bisect_left(self.keys, begin), bisect_left(self.keys, end))
        return range(bisect_right(self.keys, begin, 1) - 1, bisect_left(self.keys, end, 1))

    def pairs(self, begin: bytes, end: bytes, step: int) -> Iterator[tuple[bytes, bytes]]:
        for index in self.span(begin, end)[::step]:
            if self.is_leaf:
                yield self.keys[index], self.items[index]
            else:
                yield from self.items[index].pairs(begin, end, step)


class SortedRows:
    """A `core.ports.View`, empty at first."""

    __slots__ = ("_root", "count", "size_bytes")

    def __init__(self) -> None:
        self._root = _Node([], [], None, is_leaf=True)
        self.count = 0
        self.size_bytes = 0
        """Of all keys and values."""

    def get(self, key: bytes) -> bytes | None:
        """Value of a key, or None."""
        node = self._root
        while not node.is_leaf:
            node = node.items[bisect_right(node.keys, key, 1) - 1]
        index = bisect_right(node.keys, key)
        return node.items[index - 1] if index and node.keys[index - 1] == key else None

    def multi_get(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Values of many keys in their order."""
        return list(map(self.get, keys))

    def iterate(self, begin: bytes, end: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """Pairs with begin <= key < end, in order or from the upper end down."""
        return self._root.pairs(begin, end, -1 if reverse else 1)

    def after(self, changes: Iterable[Change]) -> SortedRows:
        """The map with these changes."""
        rows = SortedRows()
        rows._root, rows.count, rows.size_bytes = self._root.own(object()), self.count, self.size_bytes
        for key, value, end in changes:
            if value is not None:
                rows._put(key, value)
            else:
                rows._delete(key, key + b"\0" if end is None else end)
        return rows

    def _put(self, key: bytes, value: bytes) -> None:
        node = self._root
        maker = node.maker
        if len(node.keys) >= NODE_KEYS_MAX:
            node = self._root = _Node([b""], [node], maker, is_leaf=False)
        while not node.is_leaf:
            index = bisect_right(node.keys, key, 1) - 1
            child = node.items[index] = node.items[index].own(maker)
            if len(child.keys) < NODE_KEYS_MAX:
                node = child
            else:
                node.split(index)
        index = bisect_right(node.keys, key)
        if index and node.keys[index - 1] == key:
            self.size_bytes += len(value) - len(node.items[index - 1])
            node.items[index - 1] = value
        else:
            self.count += 1
            self.size_bytes += len(key) + len(value)
            node.keys.insert(index, key)
            node.items.insert(index, value)

    def _delete(self, begin: bytes, end: bytes) -> None:
        self._delete_below(self._root, begin, end)
        self._root.is_leaf |= not self._root.keys

    def _delete_below(self, node: _Node, begin: bytes, end: bytes) -> None:
        span = node.span(begin, end)
        if node.is_leaf:
            gone = slice(span.start, span.stop)
            self.count -= len(span)
            self.size_bytes -= sum(map(len, node.keys[gone] + node.items[gone]))
            del node.keys[gone], node.items[gone]
            return
        for index in reversed(span):
            child = node.items[index] = node.items[index].own(node.maker)
            self._delete_below(child, begin, end)
            if not child.keys:
                del node.keys[index], node.items[index]
