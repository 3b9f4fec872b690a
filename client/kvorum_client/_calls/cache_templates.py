"""
The usual calls of the memory cache as bytes: cacheGet and cacheWrite (docs/contract.md section 3.10).

A page makes dozens of them, and structs would cost more than the round trip. A test holds them equal to the IDL.
"""

from __future__ import annotations

import struct
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum_client._calls import prepared
from kvorum_client._calls.prepared import BOOL, END, I32, I64, STOP, STRING, STRUCT, field, i64, list_of, number, u32
from kvorum_client._connections.wire import Method
from kvorum_idl.values import CLIENT_ID_BYTES

if TYPE_CHECKING:
    from collections.abc import Sequence

DEADLINE_MS: Final = 1000
"""For the first attempt. Any further one is made in the general way."""

_DEADLINE: Final = number(20, DEADLINE_MS)
_VALUES: Final = list_of(4, STRING)
_DELTA: Final = field(I64, 5)
_CLIENT_ID: Final = _DEADLINE + field(STRING, 22) + u32(CLIENT_ID_BYTES)
_REQUEST_ID: Final = field(I64, 23)
_TYPES: Final = {
    kind: prepared.string(2, kind.encode()) + list_of(3, STRING)
    for kind in ("SET", "ADD", "TOUCH", "DELETE", "INCREMENT", "INCREMENT_OR_ADD")
}
"""The type of a write, and what stands between it and the number of keys."""


class Change(NamedTuple):
    """What a write does. The names are those of the request's fields."""

    type: str
    keys: Sequence[bytes]
    values: Sequence[bytes]
    ttl_ms: int | None
    delta: int


class Written(NamedTuple):
    """What a write has done. The names are those of the reply's fields."""

    changed: int | None = 0
    evicted: int = 0
    dropped: Sequence[int] = ()
    number: int | None = None


class Requests:
    """Encodes the requests of one cache. Each lacks what stands before its first field, and its end."""

    def __init__(self, name: bytes, max_bytes: int | None, max_entries: int | None) -> None:
        self.fields: dict[str, object] = {"cache": name, "max_bytes": max_bytes, "max_entries": max_entries}
        """What each write says of its cache."""
        self._cache = field(STRUCT, 1) + prepared.string(1, name)
        self._get = self._cache + list_of(2, STRING)
        self._budget = number(6, max_bytes) + number(7, max_entries) + field(I64, 8)

    def get(self, keys: Sequence[bytes]) -> bytes:
        """A call of cacheGet."""
        parts = [self._get, u32(len(keys))]
        for key in keys:
            parts += u32(len(key)), key
        return b"".join(parts) + _DEADLINE

    def write(self, change: Change, epoch: int, client_id: bytes, request_id: int) -> bytes:
        """A call of cacheWrite."""
        kind, keys, values, ttl_ms, delta = change
        parts = [self._cache, _TYPES[kind], u32(len(keys))]
        for key in keys:
            parts += u32(len(key)), key
        parts += _VALUES, u32(len(values))
        for value in values:
            parts += u32(len(value)), value
        parts += _DELTA, i64(delta), self._budget, i64(epoch)
        parts += _CLIENT_ID, client_id, _REQUEST_ID, i64(request_id), number(32, ttl_ms)
        return b"".join(parts)


requests_of: Final = lru_cache(maxsize=256)(Requests)

_GOT: Final = prepared.message(prepared.REPLY, b"cacheGet")
_RESULTS: Final = field(STRUCT, 0) + list_of(1, STRUCT)
_FIRST_RESULT: Final = len(_GOT + u32(0) + _RESULTS + u32(0))
_MISSING: Final = field(BOOL, 1) + b"\0" + STOP
_FOUND: Final = field(BOOL, 1) + b"\1" + field(STRING, 2)
_VALUE_OFFSET: Final = len(_FOUND + u32(0))
_GOT_END: Final = field(BOOL, 2) + b"\1" + END

_WRITTEN: Final = prepared.message(prepared.REPLY, b"cacheWrite")
_CHANGED: Final = field(STRUCT, 0) + field(BOOL, 1) + b"\1" + field(I32, 4)
_EVICTED: Final = field(I32, 7)
_COUNTS: Final = struct.Struct(f">{len(_WRITTEN + u32(0) + _CHANGED)}sI{len(_EVICTED)}sI{len(END)}s")
"""The reply to a write without a sum or a dropped value."""
_ANY_WRITE: Final = Method("cacheWrite")


class Template:
    """One of the two methods, for `line.Line.exchange`."""

    name: str
    head: bytes
    """Of a call, before its sequence number."""
    is_write = False

    @staticmethod
    def take(data: bytes, sequence: int) -> Any:
        """The result, if these bytes are exactly the usual reply to this call; else None."""
        raise NotImplementedError

    @classmethod
    def decode(cls, message: bytes, sequence: int) -> Any:
        """The same for bytes that are one whole message."""
        return cls.take(message, sequence)


class Get(Template):
    """The call cacheGet. Its result has a value or None for each key; only for the first keys if they fill a reply."""

    name, head = "cacheGet", prepared.message(prepared.CALL, b"cacheGet")

    @staticmethod
    def take(data: bytes, sequence: int) -> list[bytes | None] | None:
        """See `Template.take`."""
        values: list[bytes | None] = []
        at, last = _FIRST_RESULT, len(data) - len(_GOT_END)
        while at < last:
            if data.startswith(_FOUND, at):
                start = at + _VALUE_OFFSET
                end = start + int.from_bytes(data[start - 4 : start])
                values.append(data[start:end])
                at = end + 1
            elif data.startswith(_MISSING, at):
                values.append(None)
                at += len(_MISSING)
            else:
                return None
        head = _GOT + u32(sequence) + _RESULTS + u32(len(values))
        return values if data[at:] == _GOT_END and data.startswith(head) else None


class Write(Template):
    """The call cacheWrite. Its result has the fields of `Written`."""

    name, head = "cacheWrite", prepared.message(prepared.CALL, b"cacheWrite")
    is_write = True

    @staticmethod
    def take(data: bytes, sequence: int) -> Any:
        """See `Template.take`."""
        if len(data) == _COUNTS.size:
            head, changed, middle, evicted, end = _COUNTS.unpack(data)
            if head == _WRITTEN + u32(sequence) + _CHANGED and middle == _EVICTED and end == END:
                return Written(changed, evicted)
        reply = _ANY_WRITE.take(data, sequence)
        return reply if reply is not None and reply.success and reply.new_epoch is None else None
