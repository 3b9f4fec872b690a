"""
The caches of a node as a tree of subspaces, which decides who gives way when bytes or places run out.

A name is a packed tuple, and each of its elements is a level of the tree. Neighbours on a level have equal shares. So a
site gains nothing from more prefixes, nor from more subspaces within its own.
"""

from __future__ import annotations

import re
from operator import attrgetter
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.cache.cache import Cache

LEVELS_MAX: Final = 8
"""Further elements of a name count as one."""

ZERO: Final = 0x14
"""In a packed tuple, a number of n bytes begins with this code plus n, or minus n if the number is negative."""
NUMBER_BYTES_MAX: Final = 8

_TEXT_OR_BYTES: Final = rb"[\x01\x02](?:[^\0]++|\0\xff)*+\0"
_UUID: Final = rb"\x30.{16}"
_NUMBERS: Final = [rb"[\x%02x\x%02x].{%d}" % (ZERO - size, ZERO + size, size) for size in range(NUMBER_BYTES_MAX + 1)]
_ELEMENT: Final = re.compile(b"|".join([_TEXT_OR_BYTES, _UUID, *_NUMBERS]), re.DOTALL)

_BYTES: Final = attrgetter("table.bytes")


def path_of(name: bytes) -> list[bytes]:
    """The elements of a name, and then its rest, which is usually empty. So no path is the beginning of another."""
    elements: list[bytes] = []
    end = 0
    while len(elements) < LEVELS_MAX and (element := _ELEMENT.match(name, end)):
        elements.append(element[0])
        end = element.end()
    return [*elements, name[end:]]


class Subspace:
    """The caches whose names begin with the same elements. The public methods are for the root."""

    def __init__(self) -> None:
        self.caches: dict[bytes, Cache] = {}
        """By name, including those of the children."""
        self._children: dict[bytes, Subspace] = {}

    def add(self, name: bytes, cache: Cache) -> None:
        """Give a cache a place."""
        self.caches[name] = cache
        subspace = self
        for element in path_of(name):
            subspace = subspace._children.setdefault(element, Subspace())
            subspace.caches[name] = cache

    def remove(self, name: bytes) -> Cache:
        """Free the place of a cache."""
        parent = self
        for element in path_of(name):
            child = parent._children[element]
            del child.caches[name]
            if not child.caches:
                del parent._children[element]
            parent = child
        return self.caches.pop(name)

    def largest(self) -> Cache:
        """The largest cache of the largest subspace."""
        return max(self._heaviest(Subspace._bytes).values(), key=_BYTES)

    def displaced_by(self, name: bytes) -> bytes | None:
        """The cache that must give its place to this new one; None if the new one's subspaces have their shares."""
        parent = self
        for element in path_of(name):
            own = parent._children.get(element, Subspace())
            fullest = max(parent._children.values(), key=Subspace._places, default=own)
            if len(fullest.caches) > len(own.caches) + 1:  # else the two would take one place from each other in turn
                candidates = Subspace._heaviest(fullest, Subspace._places)
                return min(candidates, key=lambda other: self.caches[other].used_at)
            parent = own
        return None

    def _heaviest(self, weight: Callable[[Subspace], int]) -> dict[bytes, Cache]:
        """Follow the heaviest child down to a level on which each child has one cache; returns those caches."""
        subspace = self
        while len(subspace.caches) > len(subspace._children):
            children = [*subspace._children.values()]
            subspace = max(children, key=weight) if len(children) > 1 else children[0]
        return subspace.caches

    def _bytes(self) -> int:
        return sum(map(_BYTES, self.caches.values()))

    def _places(self) -> int:
        return len(self.caches)
