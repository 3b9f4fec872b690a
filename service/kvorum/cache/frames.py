"""
Frames in which a follower passes a request to the leader and gets the reply (docs/internals/formats/peer-frames.md).

Each has a head of numbers, then lists. All integers are big-endian.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Final, cast

from kvorum.cache.requests import Reply, Request
from kvorum.core.errors import Refusal, RemoteError

if TYPE_CHECKING:
    from collections.abc import Sequence

VERSION: Final = 1

_REQUEST: Final = struct.Struct(">BQB?qqqqqq")
_REPLY: Final = struct.Struct(">BQ?IIq")
_COUNT: Final = struct.Struct(">I")
_MISSING: Final = -1


def encode_request(number: int, request: Request) -> list[bytes]:
    """The parts of a CACHE frame."""
    numbers = request.ttl_ms, request.delta, request.max_bytes, request.max_entries, request.epoch, request.now_ms
    head = _REQUEST.pack(VERSION, number, request.kind, request.is_strict, *numbers)
    names = _strings([request.cache, request.identity, request.abandoned])
    return [head, names, _strings(request.keys), _strings(request.values)]


def decode_request(payload: bytes) -> tuple[int, Request]:
    """The number of a request, and the request. The follower has checked its fields."""
    try:
        reader = _Reader(payload)
        number, kind, is_strict, *numbers, now_ms = reader.head(_REQUEST)
        cache, identity, abandoned = cast("list[bytes]", reader.strings())
        keys, values = cast("list[bytes]", reader.strings()), cast("list[bytes]", reader.strings())
    except (struct.error, ValueError) as flaw:
        msg = f"a request for the cache cannot be read: {flaw}"
        raise RemoteError(msg) from None
    return number, Request._make((kind, cache, keys, is_strict, values, *numbers, identity, abandoned, now_ms, b""))


def encode_reply(number: int, reply: Reply) -> list[bytes]:
    """The parts of a CACHE_REPLY frame."""
    head = _REPLY.pack(VERSION, number, False, reply.changed, reply.evicted, reply.new_epoch)
    return [head, _numbers(reply.numbers), _strings([reply.cursor, *reply.values])]


def encode_refusal(number: int, refusal: Refusal) -> list[bytes]:
    """The same for a request that was refused."""
    head = _REPLY.pack(VERSION, number, True, 0, 0, 0)
    return [head, _numbers(()), _strings([refusal.code.encode(), refusal.text.encode()])]


def decode_reply(payload: bytes) -> tuple[int, Reply | Refusal]:
    """The number of a request, and what became of it."""
    try:
        reader = _Reader(payload)
        number, is_refused, changed, evicted, new_epoch = reader.head(_REPLY)
        numbers, strings = reader.numbers(), reader.strings()
        if is_refused:
            code, text = cast("list[bytes]", strings)
            return number, Refusal(code.decode(), text.decode())
        cursor, *values = strings
    except (struct.error, ValueError) as flaw:
        msg = f"a reply of the cache cannot be read: {flaw}"
        raise RemoteError(msg) from None
    return number, Reply(values, numbers, changed, evicted, cursor or b"", new_epoch)


def _numbers(numbers: Sequence[int]) -> bytes:
    return struct.pack(f">I{len(numbers)}q", len(numbers), *numbers)


def _strings(strings: Sequence[bytes | None]) -> bytes:
    lengths = _numbers([_MISSING if each is None else len(each) for each in strings])
    return b"".join([lengths, *filter(None, strings)])


class _Reader:
    """Reads a payload from its beginning on; raises struct.error or ValueError if something is missing."""

    def __init__(self, payload: bytes) -> None:
        self._payload = payload
        self._at = 0

    def head(self, layout: struct.Struct) -> list[int]:
        version, *fields = layout.unpack_from(self._payload)
        if version != VERSION:
            msg = f"it is of version {version}"
            raise ValueError(msg)
        self._at = layout.size
        return fields

    def numbers(self) -> tuple[int, ...]:
        (count,) = _COUNT.unpack_from(self._payload, self._at)
        layout = f">{count}q"
        numbers = struct.unpack_from(layout, self._payload, self._at + _COUNT.size)
        self._at += _COUNT.size + struct.calcsize(layout)
        return numbers

    def strings(self) -> list[bytes | None]:
        strings: list[bytes | None] = []
        for length in self.numbers():
            if length == _MISSING:
                strings.append(None)
                continue
            if not 0 <= length <= len(self._payload) - self._at:
                msg = f"a string of {length} bytes does not fit"
                raise ValueError(msg)
            strings.append(self._payload[self._at : self._at + length])
            self._at += length
        return strings
