"""
The order of a database's keys: the stored one, but with integers and floats together, by value.

Every integer is stored before every float. So the keys between two numbers lie in several spans of bytes.
NaN sorts beyond the infinity of its sign, and a `SingleFloat` after all other numbers.
"""

from __future__ import annotations

import math
import re
import sys
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base.interrupts import pass_on
from kvorum_client.tuples import SingleFloat, _decode, pack

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

type Span = tuple[bytes, bytes]

_INTEGERS, _SINGLES, _FLOATS, _BEHIND_NUMBERS = b"\x0b", b"\x20", b"\x21", b"\x22"
"""Where the elements of each type begin."""
_OTHERS: Final = re.compile(rb"(?s:[\1\2](?:[^\0]++|\0\xff)*+\0|[\0\5\xff\x26\x27]|\x30.{16}|\x33.{12})*+")
"""Packed elements that are no numbers, and the bytes around nested tuples."""
_DEPTH_MAX: Final = 64
"""How many numbers of a bound `edges` follows."""


def numbers(key: bytes, at: int) -> Iterator[tuple[int, Any, int]]:
    """The numbers of a packed key from a byte on, each between its offset and its end."""
    while (begin := _OTHERS.match(key, at).end()) < len(key):  # type: ignore[union-attr] # it matches nothing too
        try:
            number, at = _decode(key, begin, 0)
        except ValueError as problem:  # decoding that key raises it
            pass_on(problem)
            break
        yield begin, number, at


def rank(key: bytes, at: int) -> list[Any]:
    """What a packed key sorts by, among keys with the same bytes before ``at``."""
    parts: list[Any] = []
    for begin, number, end in numbers(key, at):
        if type(number) is SingleFloat:
            continue
        if type(number) is float and math.isnan(number):
            parts += key[at:begin] + (b"\x13" if math.copysign(1, number) < 0 else b"\x15"), key[begin:end]
        else:
            parts += key[at:begin] + b"\x14", number
        at = end
    return [*parts, key[at:]]


def has_floats(keys: Sequence[bytes], at: int) -> bool:
    """Whether the stored order of the keys may differ from that of their ranks."""
    if _FLOATS not in b"".join(keys):
        return False
    suspects = [key for key in keys if key.find(0x21, at, -8) >= 0]
    return any(type(number) is float for key in suspects for _, number, _ in numbers(key, at))


def edges(bound: bytes, at: int, guides: Sequence[bytes] | None, beyond: bytes, depth: int = 0) -> list[bytes]:
    """
    The keys from the first edge on have reached the bound, those from the second on have not, and so on.

    Each number doubles the edges, because the bound can be spelt with either type. So with ``guides``, a spelling
    that none of those keys begins with gets one rough edge: its beginning, followed by ``beyond``.
    """
    if (first := next(numbers(bound, at), None)) is None:
        return [bound]
    begin, number, end = first
    stem, rest = bound[:begin], bound[end:]
    if depth == _DEPTH_MAX or (guides and not any(key.startswith(stem) for key in guides)):
        return [stem + beyond]

    def near(other: float | None = None) -> list[bytes]:
        packed = bound[:end] if other is None else pack((other,), stem)
        return edges(packed + rest, len(packed), guides, beyond, depth + 1) if other in (None, number) else [packed]

    return _around(number, stem, near, has_rest=bool(rest))


def _around(number: Any, stem: bytes, near: Callable[..., list[bytes]], *, has_rest: bool) -> list[bytes]:
    """The edges of a number in both types. ``near(other)`` gives those of another spelling, or of its own."""
    if type(number) is SingleFloat:
        return [*near(), stem + _FLOATS, stem + _BEHIND_NUMBERS]
    if number == 0:
        return [*near(0), stem + _FLOATS, *near(-0.0), *([pack((0.0,), stem), *near(0.0)] if has_rest else [])]
    if type(number) is int:
        close = float(max(-sys.float_info.max, min(number, sys.float_info.max)))
        return [*near(), stem + _FLOATS, *near(close if close >= number else math.nextafter(close, math.inf))]
    outermost = stem + (_INTEGERS if math.copysign(1, number) < 0 else _SINGLES)
    return [*(near(math.ceil(number)) if math.isfinite(number) else [outermost]), stem + _FLOATS, *near()]


def common(these: Iterable[tuple[bytes, ...]], those: Iterable[tuple[bytes, ...]]) -> list[Span]:
    """Where two lists of disjoint spans overlap, in order."""
    spans, reach = [], b""
    for low, high in sorted([*these, *those]):
        if low < min(high, reach):
            spans.append((low, min(high, reach)))
        reach = max(reach, high)
    return spans
