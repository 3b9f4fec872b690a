"""
Decodes calls in the form that clients really send, without the scanner's walk or thriftpy2.

The readers are generated from the IDL; `kvorum_idl.readers` says which form they take. They return None for anything
else, and never refuse: judging is the scanner's work. ``codec`` decodes every message to the very same fields; a
property test holds the two equal.
"""

from __future__ import annotations

import re
import struct
from functools import cache
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from kvorum.core.operations import CONSISTENCY_ALIASES
from kvorum.thrift.protocol.codec import APPENDED, ARGUMENTS, Binding, Fields, Identity, raw_name
from kvorum.thrift.protocol.scanner import STRING
from kvorum_idl.readers import Reader, reader

if TYPE_CHECKING:
    from collections.abc import Callable

GetFields: TypeAlias = tuple[bytes | None, bytes, int | None, bytes]
"""Key, family, ``deadline_ms``, ``consistency``; names as raw bytes, empty if absent. None: absent."""

SnapshotFields: TypeAlias = tuple[bytes | None, int | None, bytes, int | None]
"""Key, ``read_version``, family, ``deadline_ms``."""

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

FastDecoder: TypeAlias = "Callable[[bytes, int], tuple[int, bytes, object] | None]"

_IDENTITY: Final = "None if {client_id} is None and {request_id} is None else ({client_id}, {request_id})"
_BINDING: Final = "None if {lease_id} is None and {ttl_ms} is None else ({lease_id}, {ttl_ms})"
_SNAPSHOT: Final = "{key}, {read_version}, {column_family}, {deadline_ms}"
_TUPLES: Final = {
    "GetRequest": "{key}, {column_family}, {deadline_ms}, {consistency}",
    "SetRequest": "{key}, {value}, {column_family}, {deadline_ms}, " + f"{_IDENTITY}, {_BINDING}",
    "DeleteRequest": "{key}, {column_family}, {deadline_ms}, " + _IDENTITY,
    "GetReadVersionRequest": "{deadline_ms}, {consistency}",
    "SnapshotGetRequest": _SNAPSHOT,
    "SnapshotReadRequest": _SNAPSHOT,
    "RenewLeaseRequest": "{lease_id}, {deadline_ms}",
    "WatchRequest": "tuple({ranges}) if type({ranges}) is list else {ranges}, {from_version}, {timeout_ms}, {limit}",
    "WatchRange": "{begin_key}, {end_key}, {column_family}",
}
"""The structs that calls take as the tuples above, and how each is made of its fields, whose strings are raw."""


def _tuple_maker(struct_name: str) -> Callable[[Fields], object]:
    expression = re.sub(r"{(\w+)}", r"fields['\1']", _TUPLES[struct_name])
    make: Callable[[Fields], object] = eval(f"lambda fields: ({expression})")  # noqa: S307 - of the table above
    return make


_MAKERS: Final = {name: _tuple_maker(name) for name in _TUPLES}


def shaped(method: str, fields: Fields) -> object:
    """Give the fields of any decoder the shape their call expects; the hot methods take tuples."""
    request = ARGUMENTS[method].thrift_spec[1][2]
    return _as_tuple(request, fields) if request.__name__ in _TUPLES else fields


def _as_tuple(kind: Any, fields: Fields) -> object:
    fields = dict(fields)
    for field_type, name, inner, *_ in kind.thrift_spec.values():
        value = fields[name]
        if field_type == STRING:
            fields[name] = raw_name(value)
        elif isinstance(value, list):
            fields[name] = [_as_tuple(inner[1], each) for each in value]
    return _MAKERS[kind.__name__](fields)


def _dictionary(struct_name: str, fields: list[str]) -> str:
    items = [f"{name!r}: {{{name}}}" for name in fields]
    if struct_name.endswith("Request"):
        items.append(f"{APPENDED!r}: {{appended}}")
    return "{{" + ", ".join(items) + "}}"


@cache
def fields_reader(method: str) -> Reader:
    """Reads a call of any method to the fields that `codec.decode_request` gives, and `APPENDED`."""
    return reader(method, ARGUMENTS[method], _dictionary)


def _tuple_reader(method: str) -> FastDecoder:
    return reader(method, ARGUMENTS[method], lambda name, _: _TUPLES[name], raw=True)


_read_get: Final = _tuple_reader("get")
_get_head: Final = struct.Struct(">11s4s6sI").unpack_from
_GET_ENDINGS: Final = {b"\0\0": b""} | {
    struct.pack(">BHI", STRING, 21, len(level)) + level + b"\0\0": level
    for level in map(str.encode, CONSISTENCY_ALIASES)
}
"""The consistency of a get without other options, by all that follows its key."""
_GET_ENDING_BYTES_MAX: Final = max(map(len, _GET_ENDINGS))


def _decode_get(data: bytes, at: int) -> tuple[int, bytes, object] | None:
    """The cheapest call, of which decoding is a large part. Usually nothing follows it, and one look-up ends it."""
    start = at + 25
    if len(data) >= start:
        call, seqid, field, length = _get_head(data, at)
        end = start + length
        level = _GET_ENDINGS.get(data[end : end + _GET_ENDING_BYTES_MAX + 1])
        if level is not None and call == b"\x80\x01\0\x01\0\0\0\x03get" and field == b"\x0c\0\x01\x0b\0\x01":
            return len(data), seqid, (data[start:end], b"", None, level)
    return _read_get(data, at)


FAST_DECODERS: Final[dict[str, FastDecoder]] = {"get": _decode_get} | {
    method: _tuple_reader(method)
    for method in ("setKey", "deleteKey", "getReadVersion", "snapshotGet", "renewLease", "watch")
}
"""Read to tuples at once. By method name; the names differ in length, so one byte of a message tells which to try."""
