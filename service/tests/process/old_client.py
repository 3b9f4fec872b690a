"""
A client of the predecessor, as far as it matters: it sends and knows the predecessor's fields and no other.

Like the Thrift library of those clients it skips an unknown string by reading it as UTF-8, and fails on other bytes.
"""

from __future__ import annotations

import asyncio
import struct
from typing import TYPE_CHECKING, Self

from tests.support.waiting import PATIENCE_S
from tests.support.wire import BINARY, I32, I64, LIST, STRUCT, Call, Fields, Incomplete, Reader, Value, encode

if TYPE_CHECKING:
    from collections.abc import Sequence

Known = dict[int, "Known"]
"""Fields of a struct by id, with those of the structs below it."""

_PAIRS: Known = {1: {1: {}, 2: {}}, 2: {}, 3: {}, 4: {}}
_THREE: Known = {1: {}, 2: {}, 3: {}}
REPLIES: dict[str, Known] = {
    "atomicCommit": {1: {}, 2: {}, 3: {}, 4: {}},
    "get": _THREE,
    "setKey": _THREE,
    "getReadVersion": _THREE,
    "getRange": _PAIRS,
    "snapshotGetRange": _PAIRS,
}


def field(number: int, value: Value) -> bytes:
    """One field; integers are i64, but for the limits of ranges."""
    if isinstance(value, bytes):
        return struct.pack(">bhi", BINARY, number, len(value)) + value
    assert isinstance(value, int)
    return struct.pack(">bhq", I64, number, value)


def _call(method: str, *fields: bytes) -> Call:
    return Call(method, struct.pack(">bh", STRUCT, 1) + b"".join(fields) + b"\0\0")


def commit(operations: Sequence[tuple[bytes, bytes, bytes]]) -> Call:
    """A transaction of operations: type, key, value."""
    structs = b"".join(b"".join(map(field, (1, 2, 3), operation)) + b"\0" for operation in operations)
    lists = struct.pack(">bhbi", LIST, 2, STRUCT, len(operations)) + structs + struct.pack(">bhbi", LIST, 3, BINARY, 0)
    return _call("atomicCommit", field(1, 0), lists)


def get_range(begin: bytes, end: bytes, limit: int = 0) -> Call:
    """Pairs of begin <= key < end."""
    return _call("getRange", field(1, begin), field(2, end), struct.pack(">bhi", I32, 7, limit))


def snapshot_get_range(begin: bytes, end: bytes, version: int, limit: int = 0) -> Call:
    """The same at a version."""
    return _call(
        "snapshotGetRange", field(1, begin), field(2, end), field(7, version), struct.pack(">bhi", I32, 8, limit)
    )


def keys(reply: Fields) -> list[bytes]:
    """Keys of a successful range reply."""
    assert reply[2] is True, reply.get(3)
    pairs = reply[1]
    assert isinstance(pairs, list)
    return [pair[1] for pair in pairs if isinstance(pair, dict)]  # type: ignore[misc]


class OldReader(Reader):
    """Reads what it knows, and skips the rest as those clients do."""

    def known(self, fields: Known) -> Fields:
        """A struct of which these fields are known."""
        found: Fields = {}
        while (kind := self.take(">b")[0]) != 0:
            (number,) = self.take(">h")
            if number not in fields:
                self.skip(kind)
            elif kind == STRUCT:
                found[number] = self.known(fields[number])
            elif kind == LIST:
                _, count = self.take(">bi")
                found[number] = [self.known(fields[number]) for _ in range(count)]
            else:
                found[number] = self.value(kind)
        return found

    def skip(self, kind: int) -> None:
        """Pass a value; a string must be UTF-8."""
        if kind == BINARY:
            self.bytes().decode()
        elif kind == LIST:
            element, count = self.take(">bi")
            for _ in range(count):
                self.skip(element)
        else:
            assert kind != STRUCT, "no reply has an appended struct"
            self.value(kind)


class OldClient:
    """One connection, one call at a time; it fails for good where the clients it stands for do."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer

    @classmethod
    async def open(cls, port: int) -> Self:
        """Connect."""
        return cls(*await asyncio.open_connection("127.0.0.1", port, limit=1 << 20))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.writer.transport.abort()

    async def call(self, call: Call) -> Fields:
        """
        Send one request; the fields of its reply that such a client knows.

        Raises:
            UnicodeDecodeError: The reply holds a binary field that it does not know.
        """
        self.writer.write(encode(call, 0))
        known = REPLIES[call.method]
        data = bytearray()
        while True:
            part = await asyncio.wait_for(self.reader.read(1 << 20), PATIENCE_S)
            assert part, "the server hung up"
            data += part
            # Every reply ends with the end of two structs; only then is it worth a look.
            if data[-2:] == b"\0\0" and (reply := self._read(data, call.method, known)) is not None:
                return reply

    @staticmethod
    def _read(data: bytearray, method: str, known: Known) -> Fields | None:
        reader = OldReader(data, 12 + len(method))
        try:
            result = reader.known({0: known})
        except Incomplete:
            return None
        assert reader.at == len(data)
        found = result[0]
        assert isinstance(found, dict)
        return found
