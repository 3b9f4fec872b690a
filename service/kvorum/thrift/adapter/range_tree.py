"""
An index of ranges that may overlap: a B-tree by their begins, in which each node knows the span of all below it.

Adding or removing a range visits one node of each level. So does a search, for each key and for each range it finds.
"""

from __future__ import annotations

from bisect import bisect_right, insort
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


CHILDREN_MAX: Final = 16
_BEGIN: Final = attrgetter("begin")
_END: Final = attrgetter("end")
_NO_CHILDREN: Final[list[Any]] = []


class Span[Owner]:
    """A range with its owner, or a node that covers the spans of its children."""

    __slots__ = ("begin", "children", "end", "owner", "parent")

    def __init__(self, begin: bytes, end: bytes, owner: Owner | None = None) -> None:
        self.begin, self.end, self.owner = begin, end, owner
        self.children: list[Span[Owner]] = [] if owner is None else _NO_CHILDREN
        self.parent: Span[Owner] | None = None


class RangeTree[Owner]:
    """An index of ranges that may overlap, as a B-tree ordered by their begins."""

    def __init__(self) -> None:
        self._root: Span[Owner] = Span(b"", b"")

    def add(self, begin: bytes, end: bytes, owner: Owner) -> Span[Owner]:
        """Note a range; `remove` takes what this returns."""
        node = self._root
        while node.children and node.children[0].owner is None:
            node = node.children[max(bisect_right(node.children, begin, key=_BEGIN) - 1, 0)]
        span = Span(begin, end, owner)
        span.parent = node
        insort(node.children, span, key=_BEGIN)
        self._mend(node)
        return span

    def remove(self, span: Span[Owner]) -> None:
        """Forget a range, and the nodes that it leaves empty."""
        while span.parent is not None and not span.children:
            span.parent.children.remove(span)
            span = span.parent
        if span.children:
            self._mend(span)

    def _mend(self, node: Span[Owner]) -> None:
        """Split the nodes that are too full, and correct the spans, from this node upwards."""
        while len(node.children) > CHILDREN_MAX:
            # Safety: both halves are new, for a search that has paused must still find all children in the old node.
            halves = [_node_of(node.children[: CHILDREN_MAX // 2]), _node_of(node.children[CHILDREN_MAX // 2 :])]
            if (parent := node.parent) is None:
                self._root = _node_of(halves)
                return
            place = parent.children.index(node)
            parent.children[place : place + 1] = halves
            node = halves[0].parent = halves[1].parent = parent
        while (bounds := _bounds(node.children)) != (node.begin, node.end):
            node.begin, node.end = bounds
            node = node.parent or node

    def search(self, reaches: Callable[[bytes, bytes], bool]) -> Iterator[Owner | None]:
        """The owner of each range that is reached, and None after each node. The tree may change in between."""
        spans = [self._root]
        while spans:
            span = spans.pop()
            spans += [child for child in reversed(span.children) if reaches(child.begin, child.end)]
            yield span.owner


def _bounds[Owner](children: list[Span[Owner]]) -> tuple[bytes, bytes]:
    return children[0].begin, max(map(_END, children))


def _node_of[Owner](children: list[Span[Owner]]) -> Span[Owner]:
    node: Span[Owner] = Span(*_bounds(children))
    node.children = children
    for child in children:
        child.parent = node
    return node
