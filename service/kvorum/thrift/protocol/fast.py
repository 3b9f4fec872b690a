"""
Decodes the calls that come most, in the shapes clients really send, without walking or thriftpy2.

A shape is: the strict header with byte 3 zero, the request as field 1, its fields in ascending order, each once, no
unknown one. Every function returns None for anything else, also for a message that is not complete, and never refuses:
judging is the scanner's work. ``codec`` decodes every message of these methods to the very same fields; a property test
holds the two equal.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Final, TypeAlias

from kvorum.core.operations import CONSISTENCY_ALIASES

if TYPE_CHECKING:
    from collections.abc import Callable

Identity: TypeAlias = tuple[bytes | None, int | None]
"""``client_id`` and ``request_id`` as sent."""

GetFields: TypeAlias = tuple[bytes | None, bytes, int | None, bytes]
"""Key, family, ``deadline_ms``, ``consistency``; names as raw bytes, empty if absent. None: absent."""

SnapshotFields: TypeAlias = tuple[bytes | None, int | None, bytes, int | None]
"""Key, ``read_version``, family, ``deadline_ms``."""

Binding: TypeAlias = tuple[int | None, int | None]
"""``lease_id`` and ``ttl_ms`` as sent."""

SetFields: TypeAlias = tuple[bytes | None, bytes | None, bytes, int | None, Identity | None, Binding | None]
"""Key, value, family, ``deadline_ms``, identity, and what the key ends with."""

DeleteFields: TypeAlias = tuple[bytes | None, bytes, int | None, Identity | None]
"""Key, family, ``deadline_ms``, identity."""

VersionFields: TypeAlias = tuple[int | None, bytes]
"""``deadline_ms``, ``consistency``."""

RenewFields: TypeAlias = tuple[int | None, int | None]
"""``lease_id``, ``deadline_ms``."""

WatchFields: TypeAlias = tuple[object, int | None, int | None, int | None]
"""
Ranges, ``from_version``, ``timeout_ms``, ``limit``.

A range is a tuple of its begin and end, None if absent, and the raw name of its family. Ranges that are no tuple are
absent, or too many.
"""

_u32: Final = struct.Struct(">I").unpack_from
_get_head: Final = struct.Struct(">11s4s6sI").unpack_from
_i32: Final = struct.Struct(">i").unpack_from
_i64: Final = struct.Struct(">q").unpack_from


def _call(name: bytes) -> bytes:
    return b"\x80\x01\x00\x01" + struct.pack(">I", len(name)) + name


_GET: Final = _call(b"get")
_SET: Final = _call(b"setKey")
_DELETE: Final = _call(b"deleteKey")
_VERSION: Final = _call(b"getReadVersion")
_SNAPSHOT: Final = _call(b"snapshotGet")
_RENEW: Final = _call(b"renewLease")
_REQUEST: Final = b"\x0c\x00\x01"
_KEY: Final = _REQUEST + b"\x0b\x00\x01"
_LEASE: Final = _REQUEST + b"\x0a\x00\x01"
_VALUE: Final = b"\x0b\x00\x02"
_READ_VERSION: Final = b"\x0a\x00\x02"
_FAMILY_2: Final = b"\x0b\x00\x02"
_FAMILY_3: Final = b"\x0b\x00\x03"
_DEADLINE: Final = b"\x0a\x00\x14"
_IDENTITY: Final = b"\x0b\x00\x16\x00\x00\x00\x10"
"""Head of a client id of 16 bytes; one of another length is not for here."""
_REQUEST_ID: Final = b"\x0a\x00\x17"
_IDENTITY_BYTES: Final = 7 + 16 + 11
_CONSISTENCY: Final = b"\x0b\x00\x15"
_SHORT_CONSISTENCY: Final = _CONSISTENCY + b"\x00\x00\x00"
"""With a name below 256 bytes; alone after the key it is what benchmarks and careful readers send."""
_WATCH: Final = _call(b"watch")
_ONE_RANGE: Final = _REQUEST + b"\x0f\x00\x01\x0c\x00\x00\x00\x01"
_RANGE_BEGIN: Final = b"\x0b\x00\x01"
_RANGE_END: Final = b"\x0b\x00\x02"
_RANGE_FAMILY: Final = b"\x0b\x00\x03"
_FROM_VERSION: Final = b"\x00\x0a\x00\x02"
"""The end of the range, and the head of what follows it."""
_TIMEOUT: Final = b"\x08\x00\x03"
_LIMIT: Final = b"\x08\x00\x04"
_TIMEOUT_MS, _EVENTS = 5000, 1000
"""What the IDL has for those that are absent."""
_END: Final = b"\x00\x00"
"""Both structs, the request and the arguments, end here."""
_GET_ENDINGS: Final = {_END: b""} | {
    _SHORT_CONSISTENCY + bytes((len(level),)) + level + _END: level for level in map(str.encode, CONSISTENCY_ALIASES)
}
"""The consistency of a get without other options, by all that follows its key."""
_GET_ENDING_BYTES_MAX: Final = max(map(len, _GET_ENDINGS))

_Options: TypeAlias = tuple[int, bytes, int | None, bytes]
_WriteOptions: TypeAlias = tuple[int, bytes, int | None, Identity | None]


def _options(data: bytes, at: int, family_head: bytes) -> _Options | None:
    """Read what may follow the fields of a read: family, deadline, consistency, then the end."""
    size = len(data)
    family = level = b""
    deadline_ms = None
    head = data[at : at + 3]
    if head == family_head and at + 7 <= size:
        (length,) = _u32(data, at + 3)
        family = data[at + 7 : at + 7 + length]
        at += 7 + length
        head = data[at : at + 3]
    if head == _DEADLINE and at + 11 <= size:
        (deadline_ms,) = _i64(data, at + 3)
        at += 11
        head = data[at : at + 3]
    if head == _CONSISTENCY and at + 7 <= size:
        (length,) = _u32(data, at + 3)
        level = data[at + 7 : at + 7 + length]
        at += 7 + length
    if data[at : at + 2] != _END:
        return None
    return at + 2, family, deadline_ms, level


def _write_options(data: bytes, at: int, family_head: bytes) -> _WriteOptions | None:
    """Read what may follow the fields a write has: family, deadline, a whole identity, then the end."""
    size = len(data)
    family = b""
    deadline_ms = identity = None
    head = data[at : at + 3]
    if head == family_head and at + 7 <= size:
        (length,) = _u32(data, at + 3)
        family = data[at + 7 : at + 7 + length]
        at += 7 + length
        head = data[at : at + 3]
    if head == _DEADLINE and at + 11 <= size:
        (deadline_ms,) = _i64(data, at + 3)
        at += 11
    if data[at : at + 7] == _IDENTITY and data[at + 23 : at + 26] == _REQUEST_ID and at + _IDENTITY_BYTES <= size:
        identity = data[at + 7 : at + 23], _i64(data, at + 26)[0]
        at += _IDENTITY_BYTES
    if data[at : at + 2] != _END:
        return None
    return at + 2, family, deadline_ms, identity


def decode_get(data: bytes, at: int) -> tuple[int, bytes, GetFields] | None:
    """Where the message ends, its raw sequence id and its fields; None if it has another shape."""
    start = at + 25
    if len(data) < start:
        return None
    call, seqid, field, length = _get_head(data, at)
    if call != _GET or field != _KEY:
        return None
    end = start + length
    # Usually nothing follows the message, and one look-up finds what follows the key.
    level = _GET_ENDINGS.get(data[end : end + _GET_ENDING_BYTES_MAX + 1])
    if level is not None:
        return len(data), seqid, (data[start:end], b"", None, level)
    if data[end : end + 2] == _END:
        return end + 2, seqid, (data[start:end], b"", None, b"")
    if data[end : end + 6] == _SHORT_CONSISTENCY and len(data) > end + 6:
        stop = end + 7 + data[end + 6]
        if data[stop : stop + 2] == _END:
            return stop + 2, seqid, (data[start:end], b"", None, data[end + 7 : stop])
    options = _options(data, end, _FAMILY_2)
    if options is None:
        return None
    return options[0], seqid, (data[start:end], *options[1:])


def decode_set(data: bytes, at: int) -> tuple[int, bytes, SetFields] | None:
    """As `decode_get`, for setKey."""
    start = at + 28
    size = len(data)
    if data[at : at + 14] != _SET or data[at + 18 : at + 24] != _KEY or size < start:
        return None
    (length,) = _u32(data, at + 24)
    key_end = start + length
    value_start = key_end + 7
    if data[key_end : key_end + 3] != _VALUE or size < value_start:
        return None
    (length,) = _u32(data, key_end + 3)
    end = value_start + length
    if data[end : end + 2] == _END:
        fields = (data[start:key_end], data[value_start:end], b"", None, None, None)
        return end + 2, data[at + 14 : at + 18], fields
    options = _write_options(data, end, _FAMILY_3)
    if options is None:
        return None
    return options[0], data[at + 14 : at + 18], (data[start:key_end], data[value_start:end], *options[1:], None)


def decode_delete(data: bytes, at: int) -> tuple[int, bytes, DeleteFields] | None:
    """As `decode_get`, for deleteKey."""
    start = at + 31
    if data[at : at + 17] != _DELETE or data[at + 21 : at + 27] != _KEY or len(data) < start:
        return None
    (length,) = _u32(data, at + 27)
    end = start + length
    if data[end : end + 2] == _END:
        return end + 2, data[at + 17 : at + 21], (data[start:end], b"", None, None)
    options = _write_options(data, end, _FAMILY_2)
    if options is None:
        return None
    return options[0], data[at + 17 : at + 21], (data[start:end], *options[1:])


def decode_read_version(data: bytes, at: int) -> tuple[int, bytes, VersionFields] | None:
    """As `decode_get`, for getReadVersion."""
    if data[at : at + 22] != _VERSION or data[at + 26 : at + 29] != _REQUEST:
        return None
    options = _options(data, at + 29, b"")
    if options is None:
        return None
    return options[0], data[at + 22 : at + 26], (options[2], options[3])


def decode_snapshot_get(data: bytes, at: int) -> tuple[int, bytes, SnapshotFields] | None:
    """As `decode_get`, for snapshotGet."""
    start = at + 33
    if data[at : at + 19] != _SNAPSHOT or data[at + 23 : at + 29] != _KEY or len(data) < start:
        return None
    (length,) = _u32(data, at + 29)
    end = start + length
    if data[end : end + 3] != _READ_VERSION or len(data) < end + 11:
        return None
    options = _options(data, end + 11, _FAMILY_3)
    if options is None or options[3]:
        return None  # it has no consistency level
    return options[0], data[at + 19 : at + 23], (data[start:end], _i64(data, end + 3)[0], options[1], options[2])


def decode_renew(data: bytes, at: int) -> tuple[int, bytes, RenewFields] | None:
    """As `decode_get`, for renewLease."""
    if data[at : at + 18] != _RENEW or data[at + 22 : at + 28] != _LEASE:
        return None
    end = at + 36
    deadline_ms = None
    if data[end : end + 3] == _DEADLINE and len(data) >= end + 11:
        (deadline_ms,) = _i64(data, end + 3)
        end += 11
    if data[end : end + 2] != _END:
        return None
    return end + 2, data[at + 18 : at + 22], (_i64(data, at + 28)[0], deadline_ms)


def _string(data: bytes, at: int, head: bytes) -> tuple[int, bytes | None]:
    """An optional string, and where the next field begins; what is cut short is found out there."""
    if data[at : at + 3] != head or len(data) < at + 7:
        return at, None
    start = at + 7
    end = start + _u32(data, at + 3)[0]
    return end, data[start:end]


def decode_watch(data: bytes, at: int) -> tuple[int, bytes, WatchFields] | None:
    """As `decode_get`, for a watch of one range."""
    if data[at : at + 13] != _WATCH or data[at + 17 : at + 28] != _ONE_RANGE:
        return None
    seqid = data[at + 13 : at + 17]
    at, begin = _string(data, at + 28, _RANGE_BEGIN)
    at, end = _string(data, at, _RANGE_END)
    at, family = _string(data, at, _RANGE_FAMILY)
    size = len(data)
    if data[at : at + 4] != _FROM_VERSION or size < at + 12:
        return None
    (from_version,) = _i64(data, at + 4)
    at += 12
    timeout_ms, limit = _TIMEOUT_MS, _EVENTS
    if data[at : at + 3] == _TIMEOUT and size >= at + 7:
        (timeout_ms,) = _i32(data, at + 3)
        at += 7
    if data[at : at + 3] == _LIMIT and size >= at + 7:
        (limit,) = _i32(data, at + 3)
        at += 7
    if data[at : at + 2] != _END:
        return None
    return at + 2, seqid, (((begin, end, family or b""),), from_version, timeout_ms, limit)


FastDecoder: TypeAlias = "Callable[[bytes, int], tuple[int, bytes, object] | None]"

FAST_DECODERS: Final[dict[str, FastDecoder]] = {
    "get": decode_get,
    "setKey": decode_set,
    "deleteKey": decode_delete,
    "getReadVersion": decode_read_version,
    "snapshotGet": decode_snapshot_get,
    "renewLease": decode_renew,
    "watch": decode_watch,
}
"""By method name; the names differ in length, so one byte of a message tells which to try."""
