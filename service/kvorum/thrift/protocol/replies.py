"""
Replies of the hot methods as byte templates: a head, the raw sequence id of the request, a tail.

The templates are made by `codec` once, at import, and cut where a field goes; so they are by construction what the
general encoder writes.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Final

from kvorum.core.errors import LocalError
from kvorum.thrift.protocol.codec import encode_reply

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

_u32: Final = struct.Struct(">I").pack
_i64: Final = struct.Struct(">q").pack
_SEQID: Final = b"\xa5\x5a\xc3\x3c"
_MARK: Final = b"\xfe\xedmark\xfe\xed"
_MARK_VERSION: Final = 0x7A5AC33C0FF0A55A
_HISTORY_HEAD: Final = b"\x0b\x00\x37"
"""A string with the field id 55."""


def _cut(reply: bytes, *marks: bytes) -> tuple[bytes, ...]:
    """Cut a template at each mark, in order; each must be there exactly once."""
    parts = []
    for mark in marks:
        if reply.count(mark) != 1:
            msg = "reply template does not hold its mark exactly once"
            raise LocalError(msg)
        part, reply = reply.split(mark)
        parts.append(part)
    parts.append(reply)
    return tuple(parts)


SET_HEAD, SET_TAIL = _cut(encode_reply("setKey", _SEQID, {"success": True}), _SEQID)
DELETE_HEAD, DELETE_TAIL = _cut(encode_reply("deleteKey", _SEQID, {"success": True}), _SEQID)
GET_HEAD, GET_MISSING_TAIL = _cut(encode_reply("get", _SEQID, {"value": b"", "found": False}), _SEQID)
SNAPSHOT_HEADS: Final = {
    name: _cut(encode_reply(name, _SEQID, {"value": b"", "found": False}), _SEQID)[0]
    for name in ("snapshotGet", "snapshotRead")
}
"""The rest of their replies is that of get."""
_, _FOUND_HEAD, FOUND_TAIL = _cut(
    encode_reply("get", _SEQID, {"value": _MARK, "found": True}), _SEQID, _u32(len(_MARK)) + _MARK
)
FOUND_HEAD: Final = _FOUND_HEAD
VERSION_HEAD, _VERSION_MIDDLE, _VERSION_TAIL, _, _STOPS = _cut(
    encode_reply("getReadVersion", _SEQID, {"read_version": _MARK_VERSION, "success": True, "history": _MARK}),
    _SEQID,
    _i64(_MARK_VERSION),
    _HISTORY_HEAD,
    _MARK,
)
COMMIT_HEAD, _COMMIT_MIDDLE, _COMMIT_TAIL = _cut(
    encode_reply("atomicCommit", _SEQID, {"success": True, "committed_version": _MARK_VERSION}),
    _SEQID,
    _i64(_MARK_VERSION),
)
_RENEW_HEAD, _RENEW_MIDDLE, _RENEW_TAIL = _cut(
    encode_reply("renewLease", _SEQID, {"success": True, "ttl_ms": _MARK_VERSION}), _SEQID, _i64(_MARK_VERSION)
)
REVOKE_HEAD, REVOKE_TAIL = _cut(encode_reply("revokeLease", _SEQID, {"success": True}), _SEQID)
_PLACE_MARKS: Final = {"lease_id": _MARK_VERSION, "ttl_ms": _MARK_VERSION + 1, "place": _MARK_VERSION + 2}
_PLACE_TEMPLATES: Final = {
    first: _cut(
        encode_reply("grantLease", _SEQID, {"success": True, **_PLACE_MARKS, "first": first}),
        _SEQID,
        *map(_i64, _PLACE_MARKS.values()),
    )
    for first in (True, False, None)
}


def found_reply(seqid: bytes, value: bytes, head: bytes = GET_HEAD) -> bytes:
    """Reply of get, or of what begins with another head, with a value."""
    return b"".join((head, seqid, FOUND_HEAD, _u32(len(value)), value, FOUND_TAIL))


def ending(history: bytes) -> bytes:
    """The end of a reply whose last field is ``history``, which is left out if it is empty."""
    return _HISTORY_HEAD + _u32(len(history)) + history + _STOPS if history else _STOPS


def version_reply(seqid: bytes, version: int, history: bytes = b"") -> bytes:
    """Reply of getReadVersion."""
    return VERSION_HEAD + seqid + _VERSION_MIDDLE + _i64(version) + _VERSION_TAIL + ending(history)


def commit_reply(seqid: bytes, version: int) -> bytes:
    """Reply of atomicCommit without generated data."""
    return COMMIT_HEAD + seqid + _COMMIT_MIDDLE + _i64(version) + _COMMIT_TAIL


def renew_reply(seqid: bytes, ttl_ms: int) -> bytes:
    """Reply of renewLease."""
    return b"".join((_RENEW_HEAD, seqid, _RENEW_MIDDLE, _i64(ttl_ms), _RENEW_TAIL))


def place_reply(seqid: bytes, lease_id: int, ttl_ms: int, place: int, *, first: bool | None) -> bytes:
    """Reply of grantLease for a lease that has joined a queue."""
    head, at_id, at_ttl, at_place, tail = _PLACE_TEMPLATES[first]
    return b"".join((head, seqid, at_id, _i64(lease_id), at_ttl, _i64(ttl_ms), at_place, _i64(place), tail))


_CACHE_HEAD, _CACHE_LIST, _CACHE_TAIL = _cut(
    encode_reply("cacheGet", _SEQID, {"results": [], "success": True}), _SEQID, b"\x0c" + _u32(0)
)
NOT_FOUND: Final = b"\x02\x00\x01\x00\x00"
_FOUND: Final = b"\x02\x00\x01\x01\x0b\x00\x02"
"""A struct Found, up to the length of its value."""


def cache_values_reply(seqid: bytes, values: Sequence[bytes | None]) -> bytes:
    """Reply of cacheGet with values."""
    parts = [_CACHE_HEAD, seqid, _CACHE_LIST, b"\x0c", _u32(len(values))]
    for value in values:
        parts += (NOT_FOUND,) if value is None else (_FOUND, _u32(len(value)), value, b"\0")
    parts.append(_CACHE_TAIL)
    return b"".join(parts)


_MANY_HEAD, _MANY_LIST, _MANY_MIDDLE, _MANY_TAIL = _cut(
    encode_reply("getMany", _SEQID, {"results": [], "success": True, "read_version": _MARK_VERSION}),
    _SEQID,
    b"\x0c" + _u32(0),
    _i64(_MARK_VERSION),
)


def encode_found(value: bytes | None, lease_id: int | None = None, ttl_ms: int | None = None) -> bytes:
    """Encode the struct Found of a key that exists."""
    parts = [b"\x02\x00\x01\x01"] if value is None else [_FOUND, _u32(len(value)), value]
    if lease_id is not None:
        parts += (b"\x0a\x00\x1f", _i64(lease_id))
    if ttl_ms is not None:
        parts += (b"\x0a\x00\x20", _i64(ttl_ms))
    parts.append(b"\0")
    return b"".join(parts)


def many_reply(seqid: bytes, results: Sequence[bytes], version: int) -> bytes:
    """Reply of getMany, around results that are `NOT_FOUND` or of `encode_found`."""
    head = _MANY_HEAD + seqid + _MANY_LIST + b"\x0c" + _u32(len(results))
    return b"".join((head, *results, _MANY_MIDDLE, _i64(version), _MANY_TAIL))


_MARK_COUNT: Final = 0x7A5AC33C
_WRITTEN_HEAD, _WRITTEN_CHANGED, _WRITTEN_EVICTED, _WRITTEN_TAIL = _cut(
    encode_reply("cacheWrite", _SEQID, {"success": True, "changed": _MARK_COUNT, "evicted": _MARK_COUNT + 1}),
    _SEQID,
    _u32(_MARK_COUNT),
    _u32(_MARK_COUNT + 1),
)


def cache_written_reply(seqid: bytes, changed: int, evicted: int) -> bytes:
    """Reply of cacheWrite without a sum or a dropped value."""
    counts = _WRITTEN_CHANGED + _u32(changed) + _WRITTEN_EVICTED + _u32(evicted)
    return _WRITTEN_HEAD + seqid + counts + _WRITTEN_TAIL


_WITNESS_HEAD, _WITNESS_MIDDLE, _WITNESS_TAIL = _cut(
    encode_reply("witness", _SEQID, {"success": True, "witness_mark": _MARK}), _SEQID, _u32(len(_MARK)) + _MARK
)


def witness_reply(seqid: bytes, mark: bytes) -> bytes:
    """Reply of witness."""
    return b"".join((_WITNESS_HEAD, seqid, _WITNESS_MIDDLE, _u32(len(mark)), mark, _WITNESS_TAIL))


class RangeTemplate:
    """Reply of getRange or snapshotGetRange around pairs that the caller encodes with `encode_pair`."""

    def __init__(self, method: str) -> None:
        empty: dict[str, object] = {"key_values": [], "success": True, "has_more": False}
        more: dict[str, object] = {"key_values": [], "success": True, "has_more": True, "next_key": _MARK}
        no_pairs = b"\x0c" + _u32(0)
        self._method = method
        unnamed: dict[str, object] = {**empty, "has_more": True}
        self._head, self._list, self._end = _cut(encode_reply(method, _SEQID, empty), _SEQID, no_pairs)
        _, _, self.unnamed_more = _cut(encode_reply(method, _SEQID, unnamed), _SEQID, no_pairs)
        """The tail for clients that do not know ``next_key``, when there is more."""
        _, _, self._more, self._end_more = _cut(
            encode_reply(method, _SEQID, more), _SEQID, no_pairs, _u32(len(_MARK)) + _MARK
        )

    def head(self, seqid: bytes, count: int) -> bytes:
        """Everything before the pairs."""
        return self._head + seqid + self._list + b"\x0c" + _u32(count)

    def tail(self, next_key: bytes | None) -> bytes:
        """Everything after the pairs; a next key means that there is more."""
        if next_key is None:
            return self._end
        return b"".join((self._more, _u32(len(next_key)), next_key, self._end_more))

    def tail_with(self, next_key: bytes | None, **more: object) -> bytes:
        """Like `tail`, with further fields."""
        fields = {"key_values": [], "success": True, "has_more": next_key is not None, "next_key": next_key, **more}
        return encode_reply(self._method, _SEQID, fields).removeprefix(self.head(_SEQID, 0))


RANGE_TEMPLATES: Final = {name: RangeTemplate(name) for name in ("getRange", "snapshotGetRange")}
_pair_key: Final = struct.Struct(">3sI").pack
_KEY_FIELD: Final = b"\x0b\x00\x01"
_VALUE_FIELD: Final = b"\x0b\x00\x02"
_SHORT_BYTES_MAX: Final = 1024
_KEY_HEADS: Final = [_pair_key(_KEY_FIELD, size) for size in range(_SHORT_BYTES_MAX + 1)]
_VALUE_HEADS: Final = [_pair_key(_VALUE_FIELD, size) for size in range(_SHORT_BYTES_MAX + 1)]


def encode_pairs(pairs: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Encode structs KeyValue back to back."""
    parts: list[bytes] = []
    for key, value in pairs:
        try:
            parts += (_KEY_HEADS[len(key)], key, _VALUE_HEADS[len(value)], value, b"\0")
        except IndexError:
            parts += (_pair_key(_KEY_FIELD, len(key)), key, _pair_key(_VALUE_FIELD, len(value)), value, b"\0")
    return b"".join(parts)


class WatchTemplate:
    """Reply of watch around events that the caller encodes with `encode_event`."""

    def __init__(self) -> None:
        fields: dict[str, object] = {"events": [], "success": True, "resume_version": _MARK_VERSION, "has_more": False}
        marks = (_SEQID, b"\x0c" + _u32(0), _i64(_MARK_VERSION))
        self.head, self._list, self._middle, end = _cut(encode_reply("watch", _SEQID, fields), *marks)
        *_, end_more = _cut(encode_reply("watch", _SEQID, {**fields, "has_more": True}), *marks)
        self._end, self._end_more = end.removesuffix(_STOPS), end_more.removesuffix(_STOPS)

    def rest(self, events: Sequence[bytes], resume_version: int, *, has_more: bool) -> bytes:
        """Everything between the sequence id and the `ending`."""
        tail = self._middle + _i64(resume_version) + (self._end_more if has_more else self._end)
        return b"".join((self._list + b"\x0c" + _u32(len(events)), *events, tail))


WATCH_TEMPLATE: Final = WatchTemplate()
_event_head: Final = struct.Struct(">3sq3sI").pack


def encode_event(
    version: int, kind: bytes, family: bytes, key: bytes, value: bytes | None, *, expired: bool = False
) -> bytes:
    """Encode a struct WatchEvent."""
    parts = [
        _event_head(b"\x0a\x00\x01", version, b"\x0b\x00\x02", len(kind)),
        kind,
        _pair_key(b"\x0b\x00\x03", len(family)),
        family,
        _pair_key(b"\x0b\x00\x04", len(key)),
        key,
    ]
    if value is not None:
        parts += (_pair_key(b"\x0b\x00\x05", len(value)), value)
    if expired:
        parts.append(b"\x02\x00\x1e\x01")
    parts.append(b"\0")
    return b"".join(parts)
