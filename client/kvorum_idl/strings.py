"""
Reads many strings, each of which follows its length, without a step of the interpreter for each string.

The readers are chains of built-in iterators over one stream. `zip` makes several of them take turns.
"""

from __future__ import annotations

from io import BytesIO
from itertools import chain, compress, repeat
from operator import not_
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

BULK_MIN: Final = 8
"""Fewer items are quicker to handle one by one."""

_LENGTH_BYTES: Final = 4
_CACHED_LENGTH_MAX: Final = 2048


class OtherFormError(Exception):
    """The stream has other bytes than the expected ones, or has ended."""


class Heads(dict[bytes, int]):
    """The length that a head announces. A head is a fixed prefix, and then a big-endian length."""

    def __init__(self, prefix: bytes, length_bytes: int = _LENGTH_BYTES) -> None:
        self._prefix = prefix
        self.width = len(prefix) + length_bytes

    def __missing__(self, head: bytes) -> int:
        if len(head) != self.width or not head.startswith(self._prefix):
            raise OtherFormError
        length = int.from_bytes(head[len(self._prefix) :])
        if length <= _CACHED_LENGTH_MAX:
            self[head] = length
        return length

    def lengths(self, read: Callable[[int], bytes], count: int) -> Iterator[int]:
        """Each step reads a head."""
        return map(self.__getitem__, map(read, repeat(self.width, count)))

    def strings(self, read: Callable[[int], bytes], count: int) -> Iterator[bytes]:
        """Each step reads a head and its string. The caller must read on to notice a string that is cut short."""
        return map(read, self.lengths(read, count))


class StringStructs:
    """
    Reads those structs of a Thrift list that have strings in their first fields, and no other field.

    Args:
        made: The named tuple that a struct becomes.
        strings: How many strings a struct has. Their field ids count from 1.
        rest: The values of the tuple's other fields.
    """

    def __init__(self, made: type[tuple[Any, ...]], strings: int, *rest: object) -> None:
        self._made, self._rest = made, rest
        self._fields = [Heads(b"\x0b" + field_id.to_bytes(2)) for field_id in range(1, strings + 1)]
        self._stop = Heads(b"\0", 0)
        self._overhead = sum(heads.width for heads in (*self._fields, self._stop))

    def read(self, data: bytes, at: int, count: int) -> tuple[list[Any], int]:
        """At most ``count`` structs from ``data[at]`` on, up to the first one of another form; and where they end."""
        found: list[Any] = []
        if count < BULK_MIN:
            return found, at
        stream = BytesIO(data)
        stream.seek(at)
        columns = [heads.strings(stream.read, count) for heads in self._fields]
        structs = zip(*columns, *map(repeat, self._rest), strict=False)
        ended = compress(structs, map(not_, self._stop.lengths(stream.read, count)))
        try:
            found.extend(map(tuple.__new__, repeat(self._made), ended))
        except OtherFormError:
            strings = chain.from_iterable(struct[: len(columns)] for struct in found)
            return found, at + len(found) * self._overhead + sum(map(len, strings))
        return found, stream.tell()
