"""
The two usual calls of the memory cache as bytes: a get and a set of one key (docs/contract.md section 3.10).

A page makes a dozen of them, and structs would cost more than the round trip. A test holds them equal to the IDL.
"""

from __future__ import annotations

import struct
from functools import lru_cache
from typing import Any, Final

DEADLINE_MS: Final = 1000
"""For the first attempt. Any further one is made in the general way."""

_STRING, _I32, _I64, _BOOL, _STRUCT, _LIST = 11, 8, 10, 2, 12, 15
_CALL, _REPLY = 1, 2
_STOP: Final = b"\0"
_u32: Final = struct.Struct(">I").pack
_i64: Final = struct.Struct(">q").pack


def _field(kind: int, number: int) -> bytes:
    return struct.pack(">BH", kind, number)


def _string(number: int, value: bytes) -> bytes:
    return _field(_STRING, number) + _u32(len(value)) + value


def _number(number: int, value: int | None) -> bytes:
    return b"" if value is None else _field(_I64, number) + _i64(value)


def _list_of_one(number: int, kind: int) -> bytes:
    return _field(_LIST, number) + bytes([kind]) + _u32(1)


def _message(kind: int, method: bytes) -> bytes:
    """What stands before the sequence number."""
    return struct.pack(">HHI", 0x8001, kind, len(method)) + method


_GET: Final = _message(_CALL, b"cacheGet")
_WRITE: Final = _message(_CALL, b"cacheWrite")
_DEADLINE: Final = _number(20, DEADLINE_MS)
_END: Final = 2 * _STOP
_GET_END: Final = _DEADLINE + _END
_VALUES: Final = _list_of_one(4, _STRING)
_CLIENT_ID: Final = _DEADLINE + _field(_STRING, 22) + _u32(16)
_REQUEST_ID: Final = _field(_I64, 23)


class Requests:
    """Those of one cache."""

    def __init__(self, name: bytes, max_bytes: int | None, max_entries: int | None) -> None:
        self.fields: dict[str, object] = {"cache": name, "max_bytes": max_bytes, "max_entries": max_entries}
        """What each write says of its cache."""
        cache = _field(_STRUCT, 1) + _string(1, name)
        self._get = cache + _list_of_one(2, _STRING)
        self._set = cache + _string(2, b"SET") + _list_of_one(3, _STRING)
        self._budget = _number(6, max_bytes) + _number(7, max_entries) + _field(_I64, 8)

    def get(self, key: bytes) -> bytes:
        """A call of cacheGet, after its sequence number."""
        return b"".join((self._get, _u32(len(key)), key, _GET_END))

    def set(self, key: bytes, value: bytes, ttl_ms: int | None, epoch: int, identity: tuple[bytes, int]) -> bytes:
        """A call of cacheWrite, after its sequence number."""
        client_id, request_id = identity
        entry = _u32(len(key)), key, _VALUES, _u32(len(value)), value
        once = _i64(epoch), _CLIENT_ID, client_id, _REQUEST_ID, _i64(request_id)
        return b"".join((self._set, *entry, self._budget, *once, _number(32, ttl_ms), _END))


requests_of: Final = lru_cache(maxsize=256)(Requests)

_GOT: Final = _message(_REPLY, b"cacheGet")
_RESULT: Final = _field(_STRUCT, 0) + _list_of_one(1, _STRUCT) + _field(_BOOL, 1)
_GOT_END: Final = _STOP + _field(_BOOL, 2) + b"\1" + _END
_MISSING: Final = _RESULT + b"\0" + _GOT_END
_FOUND: Final = _RESULT + b"\1" + _field(_STRING, 2)
_WRITTEN: Final = _message(_REPLY, b"cacheWrite")
_ONE_CHANGED: Final = _field(_STRUCT, 0) + _field(_BOOL, 1) + b"\1" + _field(_I32, 4) + _u32(1) + _field(_I32, 7)
_EVICTED_START: Final = len(_WRITTEN + _u32(0) + _ONE_CHANGED)
_EVICTED_END: Final = _EVICTED_START + 4


class Template:
    """One of the two methods, for `line.Line.exchange`."""

    name: str
    head: bytes
    """Of a call, before its sequence number."""
    is_write = False

    @staticmethod
    def take(data: bytes, sequence: int) -> tuple[Any, ...] | None:
        """The result, if these bytes are exactly the usual reply to this call."""
        raise NotImplementedError

    @classmethod
    def decode(cls, message: bytes, sequence: int) -> tuple[Any, ...] | None:
        """The same for bytes that are one whole message."""
        return cls.take(message, sequence)


class Get(Template):
    """Its result is the value, or None."""

    name, head = "cacheGet", _GET

    @staticmethod
    def take(data: bytes, sequence: int) -> tuple[bytes | None] | None:
        """See `Template.take`."""
        head = _GOT + _u32(sequence)
        if not data.startswith(head + _FOUND):
            return (None,) if data == head + _MISSING else None
        start = len(head) + len(_FOUND) + 4
        end = start + int.from_bytes(data[start - 4 : start])
        return (data[start:end],) if data[end:] == _GOT_END else None


class Set(Template):
    """Its result says how many entries it has evicted, and how many values were dropped."""

    name, head = "cacheWrite", _WRITE
    is_write = True

    @staticmethod
    def take(data: bytes, sequence: int) -> tuple[int, int] | None:
        """See `Template.take`."""
        head = _WRITTEN + _u32(sequence) + _ONE_CHANGED
        if data.startswith(head) and data[_EVICTED_END:] == _END:
            return int.from_bytes(data[_EVICTED_START:_EVICTED_END]), 0
        return None
