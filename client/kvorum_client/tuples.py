"""
Tuples as keys. Packed, they sort by the type of each element and then by its value: all integers before all floats.

The bytes are those of FoundationDB's tuple layer, so keys can move between the two, and every binding of FoundationDB
can read them. Specification: design/tuple.md in FoundationDB's repository.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from uuid import UUID

from kvorum_client.errors import InvalidRequestError

if TYPE_CHECKING:
    from collections.abc import Iterable

NESTING_MAX: Final = 64
"""Depth of tuples in tuples; a deeper one is refused rather than ending in a recursion error."""

INT_BYTES_MAX: Final = 255
"""Length of the largest integer that can be packed."""

_NULL: Final = 0x00
_BYTES: Final = 0x01
_STRING: Final = 0x02
_NESTED: Final = 0x05
_NEGATIVE_LONG: Final = 0x0B
_ZERO: Final = 0x14
_POSITIVE_LONG: Final = 0x1D
_FLOAT: Final = 0x20
_DOUBLE: Final = 0x21
_FALSE: Final = 0x26
_TRUE: Final = 0x27
_UUID: Final = 0x30
_VERSIONSTAMP: Final = 0x33
_SHORT_INT_BYTES: Final = 8
"""Up to this many bytes the type code tells the length of an integer."""
_SHORT_INT_LIMIT: Final = 1 << 8 * _SHORT_INT_BYTES
_SHORT_INTS: Final = [((_ZERO + size) << 8 * size, size + 1) for size in ((bits + 7) // 8 for bits in range(65))]
"""By the bits of a positive one: its type code, moved to stand before it, and the bytes of both."""

_from_bytes = int.from_bytes
_double = struct.Struct(">d")
_float = struct.Struct(">f")


class SingleFloat(NamedTuple):
    """A 32-bit float as a tuple element. A plain ``float`` is packed with 64 bits."""

    value: float


class Versionstamp(NamedTuple):
    """A unique key element that sorts in commit order, as in FoundationDB."""

    transaction: bytes
    """The 10 bytes that the cluster assigns at the commit."""
    user: int = 0
    """A number from 0 to 65,535 that the program chooses, to order the writes of one commit."""


type Element = (
    bytes | str | int | float | bool | UUID | SingleFloat | Versionstamp | tuple[Element, ...] | list[Element] | None
)
"""What a tuple may hold. A list is packed as a tuple, and comes back as one."""


def pack(items: tuple[Element, ...], prefix: bytes = b"") -> bytes:
    """
    Encode a tuple to bytes, preceded by ``prefix``.

    Raises:
        TypeError: An element has a type that cannot be encoded.
        InvalidRequestError: An integer is too large, or tuples are nested too deeply.
    """
    parts: list[bytes | bytearray] = [prefix]
    for item in items:
        # What nearly all keys are made of is done here, without a call.
        if type(item) is str and "\0" not in item:
            parts += (b"\x02", item.encode(), b"\0")
        elif type(item) is int and 0 <= item < _SHORT_INT_LIMIT:
            code, size = _SHORT_INTS[item.bit_length()]
            parts.append((code | item).to_bytes(size))
        else:
            out = bytearray()
            _encode(item, out, 0)
            parts.append(out)
    return b"".join(parts)


def _encode(item: Any, out: bytearray, depth: int) -> None:
    if isinstance(item, str):
        out.append(_STRING)
        out += _escaped(item.encode())
    elif isinstance(item, bytes):
        out.append(_BYTES)
        out += _escaped(item)
    elif isinstance(item, bool):  # which is an int as well
        out.append(_TRUE if item else _FALSE)
    elif isinstance(item, int):
        _encode_int(item, out)
    elif item is None:
        # Inside a tuple a zero byte ends it, so there a null is escaped like one in a string.
        out += b"\x00\xff" if depth else b"\x00"
    elif isinstance(item, float):
        out.append(_DOUBLE)
        out += _ordered(_double.pack(item))
    elif isinstance(item, SingleFloat):
        out.append(_FLOAT)
        out += _ordered(_float.pack(item.value))
    elif isinstance(item, UUID):
        out.append(_UUID)
        out += item.bytes
    elif isinstance(item, Versionstamp):
        out.append(_VERSIONSTAMP)
        if len(item.transaction) != 10:
            msg = f"a versionstamp has 10 bytes, not {len(item.transaction)}"
            raise InvalidRequestError(msg)
        out += item.transaction + item.user.to_bytes(2, "big")
    elif isinstance(item, tuple | list):
        if depth == NESTING_MAX:
            msg = f"tuples may be nested {NESTING_MAX} deep"
            raise InvalidRequestError(msg)
        out.append(_NESTED)
        for inner in item:
            _encode(inner, out, depth + 1)
        out.append(0)
    else:
        msg = f"a key cannot hold {item!r} of type {type(item).__name__}"
        raise TypeError(msg)


def _escaped(text: bytes) -> bytes:
    return text.replace(b"\x00", b"\x00\xff") + b"\x00"


def _encode_int(number: int, out: bytearray) -> None:
    size = (number.bit_length() + 7) // 8
    if size > INT_BYTES_MAX:
        msg = f"an integer in a key may have {INT_BYTES_MAX} bytes, not {size}"
        raise InvalidRequestError(msg)
    if number < 0:
        number += (1 << 8 * size) - 1  # the complement of its digits: smaller numbers sort first
        out += bytes((_ZERO - size,)) if size <= _SHORT_INT_BYTES else bytes((_NEGATIVE_LONG, size ^ 0xFF))
    else:
        out += bytes((_ZERO + size,)) if size <= _SHORT_INT_BYTES else bytes((_POSITIVE_LONG, size))
    out += number.to_bytes(size, "big")


def _ordered(number: bytes) -> bytes:
    """An IEEE number so that it sorts as bytes: the sign is turned, and of a negative one all bits."""
    if number[0] & 0x80:
        return bytes(byte ^ 0xFF for byte in number)
    return bytes((number[0] ^ 0x80,)) + number[1:]


def _from_ordered(number: bytes) -> bytes:
    if number[0] & 0x80:
        return bytes((number[0] ^ 0x80,)) + number[1:]
    return bytes(byte ^ 0xFF for byte in number)


def unpack(key: bytes, prefix_bytes: int = 0) -> tuple[Element, ...]:
    """
    Decode bytes that `pack` produced to a tuple.

    Args:
        key: The packed key, including any prefix.
        prefix_bytes: The length of the prefix to skip, in bytes.

    Raises:
        ValueError: The bytes are not a packed tuple.
    """
    items: list[Element] = []
    at, size = prefix_bytes, len(key)
    while at < size:
        # As in `pack`.
        code = key[at]
        if _ZERO <= code < _POSITIVE_LONG and (end := at + 1 + code - _ZERO) <= size:
            items.append(_from_bytes(key[at + 1 : end]))
            at = end
        elif code == _STRING and (end := key.find(0, at) + 1) and (end == size or key[end] != 0xFF):
            items.append(key[at + 1 : end - 1].decode())
            at = end
        else:
            item, at = _decode(key, at, 0)
            items.append(item)
    return tuple(items)


def _unpack_all(keys: Iterable[bytes], shared: tuple[Element, ...], at: int) -> list[tuple[Element, ...]]:
    """``shared + unpack(key, at)`` for keys that are longer than ``at``. Most have one integer or one string there."""
    found: list[tuple[Element, ...]] = []
    start = at + 1
    for key in keys:
        code = key[at]
        if code - _ZERO == len(key) - start <= _SHORT_INT_BYTES:
            found.append(shared + (_from_bytes(key[start:]),))  # noqa: RUF005 - quicker than unpacking
        elif code == _STRING and key.find(0, start) == len(key) - 1:
            found.append(shared + (key[start:-1].decode(),))  # noqa: RUF005 - as above
        else:
            found.append(shared + unpack(key, at))
    return found


def _decode(key: bytes, at: int, depth: int) -> tuple[Element, int]:
    """One element, and where the next begins."""
    code = key[at]
    at += 1
    if code in (_STRING, _BYTES):
        text, at = _unescape(key, at)
        return (text.decode() if code == _STRING else text), at
    if _NEGATIVE_LONG <= code <= _POSITIVE_LONG:
        return _decode_int(key, code, at)
    if code == _NULL:
        return None, at
    if code in (_FALSE, _TRUE):
        return code == _TRUE, at
    if code == _DOUBLE:
        return _double.unpack(_from_ordered(_cut(key, at, 8)))[0], at + 8
    if code == _FLOAT:
        return SingleFloat(_float.unpack(_from_ordered(_cut(key, at, 4)))[0]), at + 4
    if code == _UUID:
        return UUID(bytes=_cut(key, at, 16)), at + 16
    if code == _VERSIONSTAMP:
        stamp = _cut(key, at, 12)
        return Versionstamp(stamp[:10], int.from_bytes(stamp[10:], "big")), at + 12
    if code == _NESTED and depth < NESTING_MAX:
        return _decode_nested(key, at, depth + 1)
    msg = f"no packed tuple: byte {at - 1} of the key is {code:02x}"
    raise ValueError(msg)


def _decode_nested(key: bytes, at: int, depth: int) -> tuple[tuple[Element, ...], int]:
    items: list[Element] = []
    while _cut(key, at, 1) != b"\x00" or key[at + 1 : at + 2] == b"\xff":
        item, end = _decode(key, at, depth)
        items.append(item)
        at = end + (item is None)  # after a null stands the byte that tells it from the end
    return tuple(items), at + 1


def _unescape(key: bytes, begin: int) -> tuple[bytes, int]:
    end = begin
    while True:
        end = key.find(b"\x00", end)
        if end < 0:
            msg = "no packed tuple: a string has no end"
            raise ValueError(msg)
        if key[end + 1 : end + 2] != b"\xff":
            return key[begin:end].replace(b"\x00\xff", b"\x00"), end + 1
        end += 2


def _decode_int(key: bytes, code: int, at: int) -> tuple[int, int]:
    size = abs(code - _ZERO)
    if size > _SHORT_INT_BYTES:
        size = _cut(key, at, 1)[0] ^ (0xFF if code == _NEGATIVE_LONG else 0)
        at += 1
    number = int.from_bytes(_cut(key, at, size), "big")
    if code < _ZERO:
        number -= (1 << 8 * size) - 1
    return number, at + size


def _cut(key: bytes, at: int, size: int) -> bytes:
    if at + size > len(key):
        msg = f"no packed tuple: it ends inside an element, at byte {len(key)}"
        raise ValueError(msg)
    return key[at : at + size]
