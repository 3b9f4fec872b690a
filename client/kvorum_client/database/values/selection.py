"""
The keys that ``items``, ``keys``, ``count`` and ``clear`` select. A number in a bound goes by its value.

Every integer is stored before every float. So the keys between two numbers lie in several spans of bytes.
"""

from __future__ import annotations

import contextlib
import math
import sys
from itertools import batched, product
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base.interrupts import pass_on
from kvorum_client.subspace import _items
from kvorum_client.tuples import SingleFloat, Versionstamp, pack, unpack

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator

    from kvorum_client.subspace import Key, Subspace

type Span = tuple[bytes, bytes]
type _Part = bytes | float
"""A number, or what a key has between its numbers."""

NUMBERS_MAX: Final = 8
"""Each number of a bound doubles its spans."""

_INTEGERS, _SINGLES, _FLOATS = b"\x0b", b"\x20", b"\x21"
"""Where the elements of each type begin."""


class Selection:
    """The arguments are those of `Subspace.range`."""

    def __init__(
        self, space: Subspace, start: Key = (), begin: Key = None, end: Key = None, prefix: Key = None
    ) -> None:
        self.stored = space.range(start, begin=begin, end=end, prefix=prefix)
        """The span in the stored order. It is right for keys whose numbers have the types of the bounds."""
        self._types: set[tuple[int, bool]] = set()
        """The place of each number in the bounds, and whether it is a float."""
        if begin is not None or end is not None:
            self._space, self._start, self._prefix, self._begin, self._end = space, start, prefix, begin, end
            self._stem, skip = space.pack(start), len(_items(start))
            self._bounds = [None if each is None else [*_parts(_items(each)[skip:])] for each in (begin, end)]
            self._types = {each for parts in self._bounds for each in _types(parts or ())}

    def spans(self) -> list[Span]:
        """The spans of the selected keys, in order."""
        if not self._types:
            return [self.stored]
        if any(len(_types(parts or ())) > NUMBERS_MAX for parts in self._bounds):
            msg = f"a bound may have {NUMBERS_MAX} numbers after start: give more of its elements as start"
            raise ValueError(msg)
        low, high = self._space.range(self._start, prefix=self._prefix)
        begins, ends = ([] if parts is None else _edges(self._stem, parts) for parts in self._bounds)
        above, below = (
            batched([*(begins or [low]), high], 2, strict=True),
            batched([low, *(ends or [high])], 2, strict=True),
        )
        return _common(_common(above, below), [(low, high)])

    def pages[T](
        self, read: Callable[..., AsyncIterator[list[T]]], *, limit: int | None, reverse: bool
    ) -> AsyncIterator[list[T]]:
        """The selected keys or pairs. ``read(begin, end, limit=, reverse=)`` gives those of one span."""
        if not self._types or limit == 0:
            return read(*self.stored, limit=limit, reverse=reverse)
        if limit is None:
            return self._by_value(read, self._space.range(self._start), None, reverse=reverse)
        return self._pages(read, limit, reverse=reverse)

    async def listed[T](self, get: Callable[..., Awaitable[list[T]]], *, limit: int | None, reverse: bool) -> list[T]:
        """Like `pages`, for a read that gives all at once."""
        if not self._types:
            return await get(*self.stored, limit=limit, reverse=reverse)

        async def read(*span: bytes, **options: Any) -> AsyncIterator[list[T]]:
            yield await get(*span, **options)

        return [each async for page in self.pages(read, limit=limit, reverse=reverse) for each in page]

    async def count(self, count: Callable[[bytes, bytes], Awaitable[int]]) -> int:
        """How many keys are selected. ``count(begin, end)`` counts those of one span."""
        return sum([await count(*each) for each in self.spans()])

    async def _pages(self, read: Callable[..., Any], left: int, *, reverse: bool) -> AsyncIterator[list[Any]]:
        """Read the stored span, as long as its keys have the types of the bounds. Else go on by value."""
        low, high = self._space.range(self._start)
        stands, is_first = False, self._last_key(reverse=reverse) is None
        if not is_first or _common(spans := self.spans(), [self.stored]) == spans:
            async with contextlib.aclosing(read(*self.stored, limit=left, reverse=reverse)) as pages:
                async for page in pages:
                    if not page:
                        continue
                    first, last = _key(page[0]), _key(page[-1])
                    if not (stands := self._are_alike(first, last)):
                        break
                    low, high = (low, last) if reverse else (last + b"\x00", high)
                    left -= len(page)
                    yield page
        if not stands:
            go_on = self._first_page if is_first else self._by_value
            async for page in go_on(read, (low, high), left, reverse=reverse):
                yield page

    async def _first_page(
        self, read: Callable[..., Any], rest: Span, left: int, *, reverse: bool
    ) -> AsyncIterator[list[Any]]:
        """A full page looks into every span. The next page no longer has both bounds, and would miss a type."""
        seen: list[bytes] = []
        for span in sorted(_common(self.spans(), [rest]), reverse=reverse):
            async for page in read(*span, limit=left or 1, reverse=reverse):
                seen += map(_key, page[:1])
                if left:
                    left -= len(page)
                    yield page
        found = self._types_of(seen)
        if not left and any({(place, False), (place, True)} <= found for place, _ in self._types):
            msg = "the keys between these bounds have both integers and floats, so pages would miss some: give no limit"
            raise ValueError(msg)

    async def _by_value(
        self, read: Callable[..., Any], rest: Span, left: int | None, *, reverse: bool
    ) -> AsyncIterator[list[Any]]:
        may_resume = left is not None or not reverse  # backwards, only the limit tells a page from a bound
        spans = [self.stored] if may_resume and await self._resumes(read, reverse=reverse) else self.spans()
        for span in sorted(_common(spans, [rest]), reverse=reverse):
            async for page in read(*span, limit=left, reverse=reverse):
                yield page
                if (left := left and left - len(page)) == 0:
                    return

    async def _resumes(self, read: Callable[..., Any], *, reverse: bool) -> bool:
        """Whether the read goes on after a stored key. Pages follow the stored order, or they would skip keys."""
        key = self._last_key(reverse=reverse)
        if key is None or not self._are_alike(key):
            return False
        return any([page async for page in read(key, key + b"\x00", limit=1, reverse=False)])

    def _last_key(self, *, reverse: bool) -> bytes | None:
        """The last key of the previous page, if a bound has the form of one."""
        if reverse:
            return None if self._end is None else self._space.pack(self._end)
        if self._begin is not None and _items(self._begin)[-1:] == (None,):
            return self._space.pack(self._begin)[:-1]
        return None

    def _are_alike(self, *keys: bytes) -> bool:
        """Whether the keys show the type of each number in the bounds, and not the other one."""
        found = self._types_of(keys)
        return all((place, is_float) in found and (place, not is_float) not in found for place, is_float in self._types)

    def _types_of(self, keys: Iterable[bytes]) -> set[tuple[int, bool]]:
        try:
            return {each for key in keys for each in _types(_parts(unpack(key, len(self._stem))))}
        except ValueError as problem:  # decoding that key raises it
            pass_on(problem)
            return set()


def _key(found: Any) -> bytes:
    key: bytes = found if isinstance(found, bytes) else found.key
    return key


def _parts(elements: Iterable[Any], null: bytes = b"\x00") -> Iterator[_Part]:
    for each in elements:
        if isinstance(each, tuple | list) and not isinstance(each, Versionstamp | SingleFloat):
            yield from (b"\x05", *_parts(each, b"\x00\xff"), b"\x00")
        elif isinstance(each, int | float) and not isinstance(each, bool):
            yield each
        else:
            yield null if each is None else pack((each,))


def _types(parts: Iterable[_Part]) -> set[tuple[int, bool]]:
    return {(place, isinstance(each, float)) for place, each in enumerate(parts) if not isinstance(each, bytes)}


def _edges(stem: bytes, parts: list[_Part]) -> list[bytes]:
    """The keys from the first edge on have reached the bound, those from the second on have not, and so on."""
    if not parts:
        return [stem]
    head, *rest = parts
    if isinstance(head, bytes):
        return _edges(stem + head, rest)

    def at(number: float) -> list[bytes]:
        return _edges(pack((number,), stem), rest if number == head else [])

    if isinstance(head, int):
        near = float(max(-sys.float_info.max, min(head, sys.float_info.max)))
        return [*at(head), stem + _FLOATS, *at(near if near >= head else math.nextafter(near, math.inf))]
    if math.isnan(head):
        msg = "a bound is nan, which is neither below nor above any key"
        raise ValueError(msg)
    whole = at(math.ceil(head)) if math.isfinite(head) else [stem + (_SINGLES if head > 0 else _INTEGERS)]
    return [*whole, stem + _SINGLES, *at(head)]


def _common(these: Iterable[tuple[bytes, ...]], those: Iterable[tuple[bytes, ...]]) -> list[Span]:
    return [(max(a, c), min(b, d)) for (a, b), (c, d) in product(these, those) if max(a, c) < min(b, d)]
