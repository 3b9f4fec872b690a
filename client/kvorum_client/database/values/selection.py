"""The keys that ``items``, ``keys``, ``page``, ``count`` and ``clear`` select, read in the order of `order`."""

from __future__ import annotations

import math
import sys
from bisect import bisect_left
from itertools import batched
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base.arguments import as_range
from kvorum_client.database.values.order import common, edges, has_floats, numbers, rank
from kvorum_client.database.values.pages import read_page
from kvorum_client.subspace import BEHIND_ALL

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from kvorum_client._api.reads import Scan, Scanned
    from kvorum_client.database.values.order import Span
    from kvorum_client.results import KeyValue
    from kvorum_client.subspace import Key, Subspace

type _Bound = tuple[bytes, bool]
"""A packed bound, and whether it is an end."""

NUMBERS_MAX: Final = 8
"""In a bound of ``count`` or ``clear``, whose spans double with each number."""


class Selection:
    """The arguments are those of `Subspace.range`."""

    def __init__(
        self, space: Subspace, start: Key = (), begin: Key = None, end: Key = None, prefix: Key = None
    ) -> None:
        self._stem = stem = space.pack(start)
        self._whole = (stem + b"\0", stem + BEHIND_ALL) if prefix is None else space.range(start, prefix=prefix)
        self._bounds: list[_Bound] = []
        for name, key in ("begin", begin), ("end", end):
            if key is not None:
                self._bounds.append((bound := space._bound(name, key, start), name == "end"))  # noqa: SLF001 - of this package
                if any(type(each) is float and math.isnan(each) for _, each, _ in numbers(bound, len(stem))):
                    msg = "a bound is nan, which is neither below nor above any key"
                    raise ValueError(msg)

    def spans(self) -> list[Span]:
        """The spans of the selected keys, in the stored order."""
        if any(len([*numbers(bound, len(self._stem))]) > NUMBERS_MAX for bound, _ in self._bounds):
            msg = f"a bound may have {NUMBERS_MAX} numbers after start: give more of its elements as start"
            raise ValueError(msg)
        return _within([self._whole], self._bounds, len(self._stem), None)

    async def count(self, count: Callable[[bytes, bytes], Awaitable[int]]) -> int:
        """How many keys are selected. ``count(begin, end)`` counts those of one span."""
        return sum([await count(*each) for each in self.spans() or [(self._whole[0], self._whole[0])]])

    def pages[T](
        self, scan: Scan[T], *, limit: int | None, reverse: bool, gap: bytes | None = None
    ) -> AsyncIterator[list[T]]:
        """The selected keys or pairs beyond a gap, in lists of about one reply."""
        as_range(b"", None, limit)
        bounds = self._bounds if gap is None else [*self._bounds, (gap, reverse)]
        return _Walk(self._whole, bounds, len(self._stem), reverse=reverse).pages(scan, limit)

    async def listed[T](self, scan: Scan[T], *, limit: int | None, reverse: bool, gap: bytes | None = None) -> list[T]:
        """All of `pages` at once."""
        return [each async for page in self.pages(scan, limit=limit, reverse=reverse, gap=gap) for each in page]

    async def page(
        self, scan: Scan[KeyValue], limit: int, after: str | None, *, reverse: bool
    ) -> tuple[list[KeyValue], str | None]:
        """The pairs of a `Page`, and its cursor."""

        def fetch(gap: bytes | None, size: int) -> Awaitable[list[KeyValue]]:
            return self.listed(scan, limit=size, reverse=reverse, gap=gap)

        return await read_page(self._stem, fetch, limit, after, reverse=reverse)


def scan_of[T](get: Callable[..., Awaitable[list[T]]]) -> Scan[T]:
    """The `Scan` of a transaction's ``get_range`` or ``get_keys``."""

    async def scan(span: Span, limit: int | None, *, reverse: bool, anew: bool) -> Scanned[T]:  # noqa: ARG001 - one snapshot
        found = await get(*span, limit=limit, reverse=reverse)
        return found, _key(found[-1]) + (b"" if reverse else b"\0") if len(found) == limit else None

    return scan


class _Walk:
    """
    One read in the order of values, made of replies in the stored order.

    Only the numbers of a list's last key can hide keys that belong before it. So a list is given out once the spans up
    to that key are read.
    """

    def __init__(self, whole: Span, bounds: list[_Bound], skip: int, *, reverse: bool) -> None:
        self._skip, self._reverse = skip, reverse
        self._rough = [bound for bound in bounds if len([*numbers(bound[0], skip)]) > 1]
        self._seen: list[bytes] = []
        """The last key of each reply that was cut short. Spans are exact around these keys, and rough elsewhere."""
        self._unread = _within([whole], bounds, skip, self._seen) or [(whole[0], whole[0])]
        """An empty range is read too, so that a closed database or transaction raises."""
        self._held: list[Any] = []
        """What was read and not given out, ascending."""
        self._reply_size = sys.maxsize

    async def pages[T](self, scan: Scan[T], left: int | None) -> AsyncIterator[list[T]]:
        """Equal keys stay together, also beyond the limit."""
        anew = True
        while left != 0 and (self._unread or self._held):
            size = min(left or sys.maxsize, self._reply_size)
            if wanted := self._wanted(size):
                span = wanted[-1 if self._reverse else 0]
                found, edge = await scan(span, left, reverse=self._reverse, anew=anew)
                if self._is_whole_result(found, edge, left):
                    yield found
                    return
                self._note(span, found, edge)
                anew = False
            else:
                page = self._take(size)
                left, anew = left and max(left - len(page), 0), True
                yield page

    def _is_whole_result(self, found: list[Any], edge: bytes | None, left: int | None) -> bool:
        """Whether the only reply can be given out as it is. Most reads end here."""
        if self._held or self._rough or len(self._unread) > 1:
            return False
        is_final = edge is None or (len(found) == left and not any(numbers(_key(found[-1]), self._skip)))
        return is_final and not has_floats(_keys(found), self._skip)

    def _rank(self, found: Any) -> list[Any]:
        return rank(_key(found), self._skip)

    def _wanted(self, size: int) -> list[Span]:
        """The unread spans that may have one of the next ``size`` keys."""
        if len(self._held) < size or not self._unread:
            return self._unread
        last = (_key(self._held[-size]), False) if self._reverse else (_key(self._held[size - 1]) + b"\0", True)
        return _within(self._unread, [last], self._skip, self._seen)

    def _note(self, span: Span, found: list[Any], edge: bytes | None) -> None:
        """Take in a reply."""
        low, high = span if edge is None else (edge, span[1]) if self._reverse else (span[0], edge)
        self._unread = common(self._unread, [(b"", low), (high, self._unread[-1][1])])
        if not found:
            return
        if edge is not None:
            self._reply_size = len(found)
            self._seen.append(_key(found[-1]))
        held = self._held = sorted(self._held + found) if self._held else found[::-1] if self._reverse else found
        if has_floats(_keys(held), self._skip):
            held.sort(key=self._rank)
        for bound in self._rough:
            self._drop_beyond(bound)

    def _drop_beyond(self, bound: _Bound) -> None:
        """A rough span has brought keys that are not selected: drop them, and read no more of their kind."""
        held, (key, is_end) = self._held, bound
        if held and (self._rank(held[-1 if is_end else 0]) >= (edge := self._rank(key))) == is_end:
            at = bisect_left(held, edge, key=self._rank)
            self._held = held[:at] if is_end else held[at:]
            self._unread = _within(self._unread, [bound], self._skip, self._seen)

    def _take(self, size: int) -> list[Any]:
        step = -1 if self._reverse else 1
        held = self._held[::step]
        while size < len(held) and self._rank(held[size]) == self._rank(held[size - 1]):
            size += 1
        self._held = held[size:][::step]
        return held[:size]


def _key(found: Any) -> bytes:
    key: bytes = found if isinstance(found, bytes) else found.key
    return key


def _keys(found: list[Any]) -> list[bytes]:
    return found if not found or isinstance(found[0], bytes) else [*map(itemgetter(0), found)]


def _within(spans: list[Span], bounds: list[_Bound], skip: int, seen: list[bytes] | None) -> list[Span]:
    """Narrow spans to the bounds. With ``seen``, they may stay too wide for spellings that none of those keys has."""
    for bound, is_end in bounds:
        found = edges(bound, skip, None if seen is None else (bound, *seen), BEHIND_ALL if is_end else b"")
        inside = [b"", *found] if is_end else [*found, bound[:skip] + BEHIND_ALL]
        spans = common(spans, batched(inside, 2, strict=True))
    return spans
