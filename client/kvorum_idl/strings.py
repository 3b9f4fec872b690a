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
        self.prefix = prefix
        self.width = len(prefix) + length_bytes

    def __missing__(self, head: bytes) -> int:
        if len(head) != self.width or not head.startswith(self.prefix):
            raise OtherFormError
        length = int.from_bytes(head[len(self.prefix) :])
        if length <= _CACHED_LENGTH_MAX:
            self[head] = length
        return length

    def lengths(self, read: Callable[[int], bytes], count: int) -> Iterator[int]:
        """Each step reads a head."""
        return map(self.__getitem__, map(read, repeat(self.width, count)))

    def strings(self, read: Callable[[int], bytes], count: int) -> Iterator[bytes]:
        """Each step reads a head and its string. The caller must read on to notice a string that is cut short."""
        return map(read, self.lengths(read, count))


_FIELDS: Final = [Heads(b"\x0b" + field_id.to_bytes(2)) for field_id in (1, 2, 3)]
"""Of the strings that a Thrift struct may begin with."""


def read_alike(first: tuple[Any, ...], data: bytes, begin: int, end: int, count: int) -> tuple[list[Any], int]:
    """
    Read on in a Thrift list while its structs differ from the first one only in the strings that they begin with.

    Args:
        first: The named tuple that ``data[begin:end]`` was read as. Its fields have the ids 1, 2 and so on.
        data: The message.
        begin: Where the first struct begins.
        end: Where it ends.
        count: How many structs to read at most, with the first one.

    Returns:
        The structs, with the first one, and where they end.
    """
    stream = BytesIO(data)
    stream.seek(begin)
    fields: list[Heads] = []
    while len(fields) < len(_FIELDS) and data.startswith((heads := _FIELDS[len(fields)]).prefix, stream.tell()):
        next(heads.strings(stream.read, 1))
        fields.append(heads)
    tail = Heads(stream.read(end - stream.tell()), 0)
    columns = [heads.strings(stream.read, count - 1) for heads in fields]
    structs = zip(*columns, *map(repeat, first[len(fields) :]), strict=False)
    ended = compress(structs, map(not_, tail.lengths(stream.read, count - 1)))
    found = [first]
    try:
        found.extend(map(tuple.__new__, repeat(type(first)), ended))
    except OtherFormError:
        strings = chain.from_iterable(struct[: len(fields)] for struct in found)
        return found, begin + len(found) * sum(heads.width for heads in (*fields, tail)) + sum(map(len, strings))
    return found, stream.tell()
