"""
Thrift's compact protocol, turned into the binary one and back.

Both say of every value what it is, so no IDL is needed. Bytes may come in any pieces: each function is a generator that
works on a `Feed` and yields when it needs more bytes, or when others should have their turn. What comes out is judged
by whoever reads it; here only that is refused which has no binary form.

Source: doc/specs/thrift-compact-protocol.md in Apache Thrift's repository.
"""

from __future__ import annotations

import struct
from collections.abc import Generator
from typing import Final

from kvorum.thrift.protocol.scanner import (
    BOOL,
    BYTE,
    DEPTH_MAX,
    DOUBLE,
    I16,
    I32,
    I64,
    LIST,
    MAP,
    NAME_BYTES_MAX,
    SET,
    STRING,
    STRUCT,
    Malformed,
    MalformedError,
)

PROTOCOL: Final = 0x82
"""First byte of every compact message."""
VERSION: Final = 1

STARVED: Final = 0
"""Go on when there are more bytes."""
TURN: Final = 1
"""Go on when others had their turn."""
TURN_VALUES: Final = 500
"""Values between two turns: about half a millisecond."""

_TRUE: Final = 1
_FALSE: Final = 2
_TO_BINARY: Final = (0, BOOL, BOOL, BYTE, I16, I32, I64, DOUBLE, STRING, LIST, SET, MAP, STRUCT)
"""Binary type by compact one."""
_TO_COMPACT: Final = {
    BOOL: 1,
    BYTE: 3,
    I16: 4,
    I32: 5,
    I64: 6,
    DOUBLE: 7,
    STRING: 8,
    LIST: 9,
    SET: 10,
    MAP: 11,
    STRUCT: 12,
}
_NUMBERS: Final = {I16: struct.Struct(">h"), I32: struct.Struct(">i"), I64: struct.Struct(">q")}
_LONG: Final = 15
"""In place of a size or an id that does not fit into four bits."""
_VARINT_BYTES_MAX: Final = 10
_i16: Final = struct.Struct(">h")
_i32: Final = struct.Struct(">i")

type Steps = Generator[int]


class Feed:
    """Bytes that came, and what has become of them."""

    __slots__ = ("_at", "_data", "_left", "out")

    def __init__(self) -> None:
        self._data = bytearray()
        self._at = 0
        self._left = TURN_VALUES
        self.out = bytearray()
        """Translated, for the caller to take."""

    def add(self, data: bytes | bytearray) -> None:
        """Take more bytes."""
        del self._data[: self._at]
        self._at = 0
        self._data += data

    @property
    def kept_bytes(self) -> int:
        """The number of received bytes that are held; what was translated is kept until the next `add`."""
        return len(self._data)

    def turn_is_over(self) -> bool:
        """Count one value."""
        self._left -= 1
        if self._left:
            return False
        self._left = TURN_VALUES
        return True

    def take(self, size: int) -> bytearray | None:
        """So many bytes, or None as long as there are fewer."""
        end = self._at + size
        if end > len(self._data):
            return None
        taken = self._data[self._at : end]
        self._at = end
        return taken

    def take_some(self, size_max: int) -> bytearray:
        """What there is, at most so much."""
        taken = self._data[self._at : self._at + size_max]
        self._at += len(taken)
        return taken

    def varint(self) -> int | None:
        """An unsigned number of seven bits a byte, or None as long as its end is missing."""
        number = 0
        for position in range(_VARINT_BYTES_MAX):
            if self._at + position >= len(self._data):
                return None
            byte = self._data[self._at + position]
            number |= (byte & 0x7F) << 7 * position
            if byte < 0x80:
                self._at += position + 1
                return number
        raise MalformedError(Malformed.LENGTH)


# --- compact to binary ------------------------------------------------------------------------------------------------


def to_binary(feed: Feed) -> Steps:
    """Translate one compact message after the other, without end."""
    while True:
        while (head := feed.take(2)) is None:
            yield STARVED
        if head[0] != PROTOCOL or head[1] & 0x1F != VERSION:
            raise MalformedError(Malformed.START)
        while (seqid := feed.varint()) is None:
            yield STARVED
        while (size := feed.varint()) is None:
            yield STARVED
        if size > NAME_BYTES_MAX:
            raise MalformedError(Malformed.NAME)
        while (name := feed.take(size)) is None:
            yield STARVED
        feed.out += bytes((0x80, 0x01, 0, head[1] >> 5)) + _i32.pack(size) + name
        feed.out += (seqid & 0xFFFFFFFF).to_bytes(4, "big")
        yield from _struct_to_binary(feed, 1)


def _struct_to_binary(feed: Feed, depth: int) -> Steps:
    if depth > DEPTH_MAX:
        raise MalformedError(Malformed.NESTING)
    field = 0
    while True:
        while (head := feed.take(1)) is None:
            yield STARVED
        if not head[0]:
            feed.out.append(0)
            return
        delta, kind = head[0] >> 4, head[0] & 0x0F
        if delta:
            field += delta
        else:
            while (number := feed.varint()) is None:
                yield STARVED
            field = _signed(number)
        if kind >= len(_TO_BINARY) or not kind:
            raise MalformedError(Malformed.WIRE_TYPE)
        if not -0x8000 <= field < 0x8000:
            raise MalformedError(Malformed.LENGTH)
        feed.out.append(_TO_BINARY[kind])
        feed.out += _i16.pack(field)
        if kind <= _FALSE:
            feed.out.append(kind == _TRUE)  # the value of such a field is its type
            if feed.turn_is_over():
                yield TURN
        else:
            yield from _value_to_binary(feed, kind, depth)


def _value_to_binary(feed: Feed, kind: int, depth: int) -> Steps:
    """One value that is no field of type bool."""
    if feed.turn_is_over():
        yield TURN
    binary = _TO_BINARY[kind]
    if binary == STRING:
        while (size := feed.varint()) is None:
            yield STARVED
        _put_size(feed, size)
        yield from _copied(feed, size)
    elif binary in _NUMBERS:
        while (number := feed.varint()) is None:
            yield STARVED
        try:
            feed.out += _NUMBERS[binary].pack(_signed(number))
        except struct.error:
            raise MalformedError(Malformed.LENGTH) from None
    elif binary == STRUCT:
        yield from _struct_to_binary(feed, depth + 1)
    elif binary in (LIST, SET):
        yield from _list_to_binary(feed, depth + 1)
    elif binary == MAP:
        yield from _map_to_binary(feed, depth + 1)
    else:
        while (data := feed.take(8 if binary == DOUBLE else 1)) is None:
            yield STARVED
        if binary == DOUBLE:
            data.reverse()
        feed.out += bytes((data[0] == _TRUE,)) if binary == BOOL else data


def _copied(feed: Feed, size: int) -> Steps:
    while size:
        some = feed.take_some(size)
        if not some:
            yield STARVED
        feed.out += some
        size -= len(some)


def _list_to_binary(feed: Feed, depth: int) -> Steps:
    if depth > DEPTH_MAX:
        raise MalformedError(Malformed.NESTING)
    while (head := feed.take(1)) is None:
        yield STARVED
    size: int | None = head[0] >> 4
    if size == _LONG:
        while (size := feed.varint()) is None:
            yield STARVED
    assert size is not None
    kind = _element(head[0] & 0x0F)
    feed.out.append(_TO_BINARY[kind])
    _put_size(feed, size)
    for _ in range(size):
        yield from _value_to_binary(feed, kind, depth)


def _map_to_binary(feed: Feed, depth: int) -> Steps:
    if depth > DEPTH_MAX:
        raise MalformedError(Malformed.NESTING)
    while (size := feed.varint()) is None:
        yield STARVED
    if not size:
        feed.out += bytes((BYTE, BYTE, 0, 0, 0, 0))  # an empty map does not say of what
        return
    while (types := feed.take(1)) is None:
        yield STARVED
    kinds = _element(types[0] >> 4), _element(types[0] & 0x0F)
    feed.out += bytes((_TO_BINARY[kinds[0]], _TO_BINARY[kinds[1]]))
    _put_size(feed, size)
    for _ in range(size):
        yield from _value_to_binary(feed, kinds[0], depth)
        yield from _value_to_binary(feed, kinds[1], depth)


def _element(kind: int) -> int:
    if not 0 < kind < len(_TO_BINARY):
        raise MalformedError(Malformed.WIRE_TYPE)
    return kind


def _put_size(feed: Feed, size: int) -> None:
    if size >= 1 << 31:
        raise MalformedError(Malformed.LENGTH)
    feed.out += _i32.pack(size)


def _signed(number: int) -> int:
    """Undo the zigzag: 0, -1, 1, -2 are 0, 1, 2, 3."""
    return number >> 1 ^ -(number & 1)


# --- binary to compact ------------------------------------------------------------------------------------------------


def to_compact(feed: Feed) -> Steps:
    """Translate one binary message that this node has made, and of which all bytes are there."""
    head = _known(feed, 8)
    name = _known(feed, _i32.unpack_from(head, 4)[0])
    seqid = int.from_bytes(_known(feed, 4), "big")
    feed.out += bytes((PROTOCOL, VERSION | head[3] << 5)) + _varint(seqid) + _varint(len(name)) + name
    yield from _struct_to_compact(feed)


def _struct_to_compact(feed: Feed) -> Steps:
    last = 0
    while kind := _known(feed, 1)[0]:
        (field,) = _i16.unpack(_known(feed, 2))
        compact = _TO_COMPACT[kind]
        if kind == BOOL:
            compact = _TRUE if _known(feed, 1)[0] else _FALSE
        delta, last = field - last, field
        if 0 < delta <= _LONG:
            feed.out.append(delta << 4 | compact)
        else:
            feed.out.append(compact)
            feed.out += _varint(_zigzag(field))
        if kind != BOOL:
            yield from _value_to_compact(feed, kind)
    feed.out.append(0)


def _value_to_compact(feed: Feed, kind: int) -> Steps:
    if feed.turn_is_over():
        yield TURN
    if kind == STRING:
        (size,) = _i32.unpack(_known(feed, 4))
        feed.out += _varint(size)
        feed.out += _known(feed, size)
    elif kind in _NUMBERS:
        number = _NUMBERS[kind]
        feed.out += _varint(_zigzag(number.unpack(_known(feed, number.size))[0]))
    elif kind == STRUCT:
        yield from _struct_to_compact(feed)
    elif kind in (LIST, SET):
        element = _known(feed, 1)[0]
        (size,) = _i32.unpack(_known(feed, 4))
        feed.out.append(min(size, _LONG) << 4 | _TO_COMPACT[element])
        if size >= _LONG:
            feed.out += _varint(size)
        for _ in range(size):
            yield from _value_to_compact(feed, element)
    elif kind == DOUBLE:
        feed.out += _known(feed, 8)[::-1]
    else:
        assert kind in (BOOL, BYTE), "no reply has a map"
        byte = _known(feed, 1)
        feed.out += bytes((_TRUE if byte[0] else _FALSE,)) if kind == BOOL else byte


def _known(feed: Feed, size: int) -> bytearray:
    taken = feed.take(size)
    assert taken is not None, "a reply is whole"
    return taken


def _zigzag(number: int) -> int:
    return number << 1 if number >= 0 else ~number << 1 | 1


def _varint(number: int) -> bytes:
    out = bytearray()
    while number >= 0x80:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)
