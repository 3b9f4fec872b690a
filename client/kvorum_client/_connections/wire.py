"""
What goes over the wire: methods with their structs, and where a message ends.

`MessageScanner` finds that before anything is decoded, because the compiled reader neither notices that bytes are
missing nor that a length is absurd. A usual reply that came in one piece needs neither: see `Method.take`.
"""

from __future__ import annotations

import struct
from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

import kvorum_idl
from kvorum_client.errors import ProtocolViolationError, WrongPortError

if TYPE_CHECKING:
    from collections.abc import Callable

MESSAGE_BYTES_MAX: Final = 64 * 1024 * 1024
"""Largest reply accepted: far above what any server limit allows, so that a broken length cannot eat the memory."""

_NESTING_MAX: Final = 64

_STRUCT: Final = 12
_SET: Final = 14
_LIST: Final = 15
_STRING: Final = 11
_FIXED: Final = {2: 1, 3: 1, 4: 8, 6: 2, 8: 4, 10: 8}
_IN_STRUCT: Final = -1
_VERSION: Final = 0x8001
_OTHER_PORTS: Final = {
    b"HT": "HTTP is spoken there. If it is the HTTP port of a node, clients use that port + 1000 by default",
    b"\x8bk": "this is a node's port for its peers; clients use that port + 2000 by default",
}
"""What answers begin with that come from a port which is not for clients."""
_u32: Final = struct.Struct(">I").unpack_from
_HEADER_BYTES: Final = 8
_SEQUENCE_BYTES: Final = 4


def new_struct(name: str, **fields: object) -> Any:
    """Build a struct of the IDL; fields that are None stay absent."""
    return struct_type(name)(**fields)


@cache
def struct_type(name: str) -> Any:
    """A struct of the IDL, looked up once."""
    return getattr(kvorum_idl, name)


@cache
def _codec(method: str) -> Any:
    """One for all clients of a process: it compiles a reader, which takes milliseconds."""
    return import_module("kvorum_client._connections.structs").Codec(method)


class Method:
    """
    One method of the service: its name on the wire and its structs.

    Thrift is brought by the first use of a struct. That takes longer than importing everything else here, and a program
    that only imports kvorum should not wait for it.
    """

    __slots__ = ("decode", "encode", "name", "request", "take")

    request: Callable[[dict[str, object]], Any]
    """Build the request struct."""
    encode: Callable[[object, int], bytes]
    """Bytes of one call, from its request and sequence number."""
    decode: Callable[[bytes, int], Any]
    """Read a whole reply; see `structs.Codec.decode`."""
    take: Callable[[bytes, int], Any]
    """The same for bytes that were not scanned; None unless they are exactly that reply, in its usual form."""

    def __init__(self, name: str) -> None:
        self.name = name

    def __getattr__(self, name: str) -> Any:
        """Only asked for what is not set yet."""
        if name not in {"decode", "encode", "request", "take"}:
            raise AttributeError(name)
        codec = _codec(self.name)
        self.request, self.encode, self.decode, self.take = codec.request, codec.encode, codec.decode, codec.take
        return getattr(self, name)


class MessageScanner:
    """
    Walks one message in a growing buffer and remembers where it stands, so that each byte is looked at once.

    Offsets count from the first byte of the message.
    """

    __slots__ = ("_position", "_stack")

    def __init__(self) -> None:
        self._position = 0
        self._stack: list[list[int]] = []

    def find_end(self, data: bytes | bytearray, start: int) -> int:
        """
        Offset after the message that begins at ``data[start]``, or 0 while bytes are missing.

        After an offset was returned the scanner is ready for the next message.

        Raises:
            ProtocolViolationError: These bytes are no message.
        """
        if not self._position and not self._read_header(data, start):
            return 0
        end = self._walk(data, start)
        if end:
            self._position = 0
            self._stack.clear()
        return end

    def _read_header(self, data: bytes | bytearray, start: int) -> bool:
        available = len(data) - start
        if available >= 2 and (data[start] << 8 | data[start + 1]) != _VERSION:
            if (other := _OTHER_PORTS.get(bytes(data[start : start + 2]))) is not None:
                raise WrongPortError(other)
            text = (
                "the answer is not in the strict Thrift binary protocol; is this the client port? By default clients "
                "use port 9090, HTTP is the client port - 1000, peers use the client port - 2000"
            )
            raise ProtocolViolationError(text)
        if available < _HEADER_BYTES:
            return False
        (name_bytes,) = _u32(data, start + 4)
        if name_bytes > 256:
            text = f"a method name of {name_bytes} bytes is no kvorum reply"
            raise ProtocolViolationError(text)
        header = _HEADER_BYTES + name_bytes + _SEQUENCE_BYTES
        if available < header:
            return False
        self._position = header
        self._stack.append([_IN_STRUCT, 0])
        return True

    def _walk(self, data: bytes | bytearray, start: int) -> int:
        stack = self._stack
        at = start + self._position
        size = len(data)
        while stack:
            top = stack[-1]
            if top[0] == _IN_STRUCT:
                if at >= size:
                    break
                kind = data[at]
                if kind == _STRING and at + 7 <= size:
                    # Nearly every field of a long reply; the general way below costs twice as much.
                    (length,) = _u32(data, at + 3)
                    if at + 7 + length <= size:
                        at += 7 + length
                        continue
                elif not kind:
                    at += 1
                    stack.pop()
                    continue
                after = self._skip_value(kind, data, at + 3, size)
                if not after:
                    break
                at = after
            elif top[1]:
                after = self._skip_value(top[0], data, at, size)
                if not after:
                    break
                at = after
                top[1] -= 1
            else:
                stack.pop()
        self._position = at - start
        if self._position > MESSAGE_BYTES_MAX:
            self._refuse(self._position)
        return 0 if stack else at

    def _skip_value(self, kind: int, data: bytes | bytearray, at: int, size: int) -> int:
        """Offset after a value, or after the head of a container that is now on the stack; 0 if bytes are missing."""
        if kind == _STRING:
            if at + 4 > size:
                return 0
            (length,) = _u32(data, at)
            if length > MESSAGE_BYTES_MAX:
                self._refuse(length)
            end: int = at + 4 + length
            return end if end <= size else 0
        fixed = _FIXED.get(kind)
        if fixed is not None:
            return at + fixed if at + fixed <= size else 0
        if len(self._stack) >= _NESTING_MAX:
            text = "the reply is nested too deeply"
            raise ProtocolViolationError(text)
        if kind == _STRUCT:
            if at > size:
                return 0
            self._stack.append([_IN_STRUCT, 0])
            return at
        if kind in (_LIST, _SET):
            if at + 5 > size:
                return 0
            element = data[at]
            (count,) = _u32(data, at + 1)
            if count > MESSAGE_BYTES_MAX:
                self._refuse(count)
            self._stack.append([element, count])
            return at + 5
        text = f"the reply holds a value of type {kind}, which the contract does not use"
        raise ProtocolViolationError(text)

    @staticmethod
    def _refuse(length: int) -> None:
        text = f"the reply claims {length} bytes or elements; the limit is {MESSAGE_BYTES_MAX}"
        raise ProtocolViolationError(text)
