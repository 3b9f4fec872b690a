"""The pieces of Thrift's binary protocol, for calls that are prepared as bytes."""

from __future__ import annotations

import struct
from typing import Final

STRING, I32, I64, BOOL, STRUCT, LIST = 11, 8, 10, 2, 12, 15
CALL, REPLY = 1, 2
STOP: Final = b"\0"
END: Final = 2 * STOP
"""Of a request or a reply, and of its message."""

u32: Final = struct.Struct(">I").pack
i64: Final = struct.Struct(">q").pack


def field(kind: int, field_id: int) -> bytes:
    """What stands before a field's value."""
    return struct.pack(">BH", kind, field_id)


def string(field_id: int, value: bytes) -> bytes:
    """A whole field."""
    return struct.pack(">BHI", STRING, field_id, len(value)) + value


def number(field_id: int, value: int | None) -> bytes:
    """A whole field, or nothing."""
    return b"" if value is None else struct.pack(">BHq", I64, field_id, value)


def list_of(field_id: int, kind: int) -> bytes:
    """What stands before the length of a list."""
    return field(LIST, field_id) + bytes([kind])


def message(kind: int, method: bytes) -> bytes:
    """What stands before the sequence number."""
    return struct.pack(">HHI", 0x8001, kind, len(method)) + method
