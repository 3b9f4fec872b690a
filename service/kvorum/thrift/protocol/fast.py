"""
Decodes calls in the form that clients really send, without the scanner's walk or thriftpy2.

The readers are generated from the IDL; `kvorum_idl.readers` says which form they take. They return None for anything
else, and never refuse: judging is the scanner's work. ``codec`` decodes every message to the very same request; a
property test holds the two equal.
"""

from __future__ import annotations

import struct
from functools import cache
from typing import TYPE_CHECKING, Final, TypeAlias

from kvorum.core.operations import CONSISTENCY_ALIASES
from kvorum.thrift.protocol.codec import ARGUMENTS, BULK_READERS, REQUESTS, Request, tuple_type
from kvorum.thrift.protocol.scanner import STRING
from kvorum_idl.readers import Reader, reader

if TYPE_CHECKING:
    from collections.abc import Callable

FastDecoder: TypeAlias = "Callable[[bytes, int], tuple[int, bytes, Request] | None]"


@cache
def request_reader(method: str) -> Reader:
    """Reads a call to what `codec.decode_request` gives; for get and setKey to a plain tuple, which costs less."""
    request = REQUESTS[method]
    elements = [spec[2][1] for spec in request.thrift_spec.values() if isinstance(spec[2], tuple)]
    types = {kind.__name__: tuple_type(kind) for kind in (request, *elements)}

    def made(name: str, _: list[str]) -> str:
        values = "".join(f"{{{field}}}, " for field in types[name]._fields)
        return f"({values})" if method in ("get", "setKey") else f"new({name}, ({values}))"

    return reader(method, ARGUMENTS[method], made, {"new": tuple.__new__, **types}, raw=True, bulk=BULK_READERS)


_read_get: Final = request_reader("get")
_get_head: Final = struct.Struct(">11s4s6sI").unpack_from
_GET_ENDINGS: Final = {b"\0\0": b""} | {
    struct.pack(">BHI", STRING, 21, len(level)) + level + b"\0\0": level
    for level in map(str.encode, CONSISTENCY_ALIASES)
}
"""The consistency of a get without other options, by all that follows its key."""
_GET_ENDING_BYTES_MAX: Final = max(map(len, _GET_ENDINGS))


def _decode_get(data: bytes, at: int) -> tuple[int, bytes, Request] | None:
    """The cheapest call, of which decoding is a large part. Usually nothing follows it, and one look-up ends it."""
    start = at + 25
    if len(data) >= start:
        call, seqid, field, length = _get_head(data, at)
        end = start + length
        level = _GET_ENDINGS.get(data[end : end + _GET_ENDING_BYTES_MAX + 1])
        if level is not None and call == b"\x80\x01\0\x01\0\0\0\x03get" and field == b"\x0c\0\x01\x0b\0\x01":
            return len(data), seqid, (data[start:end], b"", None, level, b"")
    return _read_get(data, at)


FAST_DECODERS: Final[dict[str, FastDecoder]] = {"get": _decode_get} | {
    method: request_reader(method)
    for method in ("setKey", "deleteKey", "getReadVersion", "snapshotGet", "renewLease", "watch", "cacheGet")
}
"""Tried first. By method name; the names differ in length, so one byte of a message tells which to try."""
