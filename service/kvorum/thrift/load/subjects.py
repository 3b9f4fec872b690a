"""Which keys and ranges a request concerns. The request has not been checked: any of its fields may be missing."""

from __future__ import annotations

from os.path import commonprefix
from typing import Any, Final, NamedTuple

from kvorum.thrift.admission import OPERATION_BYTES
from kvorum.thrift.protocol.codec import REQUESTS, LongList, Request, tuple_type
from kvorum.thrift.rules import Method, Order

KEY_BYTES_MAX: Final = 256
"""A longer key counts under its beginning."""

SUBJECTS_MAX: Final = 32
"""A call with more keys counts under their common prefix."""

KEY, PREFIX, CACHE = "key", "prefix", "cache"


class Subject(NamedTuple):
    """A key, all keys with a prefix, or an ``entry`` of the memory cache whose name is ``key``."""

    kind: str
    key: bytes
    family: bytes = b""
    entry: bytes | None = None


class Touched(NamedTuple):
    """What the meter keeps of a request."""

    sizes: dict[Subject, int]
    """The bytes that the request has for each subject."""
    work: int = 0
    ranges_read: tuple[Subject, ...] = ()
    """Of a commit. A conflict that names no key counts for these."""


def key_subject(key: bytes, family: bytes = b"") -> Subject:
    """The subject of one key."""
    return _subject(KEY if len(key) <= KEY_BYTES_MAX else PREFIX, key, family)


def range_subject(begin: bytes | None, end: bytes | None, family: bytes) -> Subject:
    """The prefix of all keys of a range. So all pages of a scan have the same subject."""
    begin, end = begin or b"", end or b""
    if end == begin + b"\0":
        return key_subject(begin, family)
    if end[-1:].strip(b"\0") and begin.startswith(below_end := end[:-1] + bytes([end[-1] - 1])):
        return _subject(PREFIX, below_end, family)
    return _prefix_of([begin[:KEY_BYTES_MAX], end[:KEY_BYTES_MAX]], family)


def _prefix_of(keys: list[bytes], family: bytes) -> Subject:
    return _subject(PREFIX, commonprefix(keys) or b"", family)  # noqa: RUF071 - keys are no paths


def _subject(kind: str, key: bytes, family: bytes) -> Subject:
    return Subject(kind, key[:KEY_BYTES_MAX], b"" if family == b"default" else family[:KEY_BYTES_MAX])


def touched_by(method: Method, request: Request) -> Touched:
    """The subjects of any request, by the names of its fields."""
    fields: dict[str, Any] = dict(zip(tuple_type(REQUESTS[method.name])._fields, request, strict=True))
    operations = fields.get("operations")
    sizes = _summed(_cache_entries(fields) if "cache" in fields else _stored_keys(fields))
    count = len(_items(operations))
    if isinstance(operations, LongList):
        sizes, count = {_common(sizes): operations.size}, operations.count
    work = 1 + count + sum(sizes.values()) // OPERATION_BYTES if method.order == Order.WRITE else 0
    ranges_read = tuple(range_subject(*each) for each in _items(fields.get("read_conflict_ranges"))[:SUBJECTS_MAX])
    return Touched(sizes, work, ranges_read)


def _stored_keys(fields: dict[str, Any]) -> list[tuple[Subject, int]]:
    family = fields.get("column_family", b"")
    if "begin_key" in fields:
        return [(range_subject(fields["begin_key"], fields["end_key"], family), 0)]
    if key := fields.get("key") or fields.get("key_prefix"):
        return [(key_subject(key, family), len(key) + len(fields.get("value") or fields.get("value_prefix") or b""))]
    if queue := fields.get("queue"):
        return [(_subject(PREFIX, queue, family), len(queue))]
    return [
        *((key_subject(key, family), len(key)) for key in _items(fields.get("keys"))),
        *((range_subject(*each), 0) for each in _items(fields.get("ranges"))),
        *map(_operation, _items(fields.get("operations"))),
    ]


def _operation(operation: Request) -> tuple[Subject, int]:
    kind, key, value, family = (field or b"" for field in operation[:4])
    subject = range_subject(key, value, family) if kind == b"CLEAR_RANGE" else key_subject(key, family)
    return subject, len(key) + len(value)


def _cache_entries(fields: dict[str, Any]) -> list[tuple[Subject, int]]:
    cache = Subject(CACHE, (fields["cache"] or b"")[:KEY_BYTES_MAX])
    keys, values = _items(fields.get("keys")), _items(fields.get("values"))
    if not 0 < len(keys) <= SUBJECTS_MAX:
        return [(cache, sum(map(len, keys + values)))]
    return [
        (cache._replace(entry=key[:KEY_BYTES_MAX]), len(key) + sum(map(len, values[place :: len(keys)])))
        for place, key in enumerate(keys)
    ]


def _items(field: object) -> list[Any]:
    """The elements of a list; of a long one only the first."""
    if isinstance(field, LongList):
        return field.first()
    return field if isinstance(field, list) else []


def _summed(pairs: list[tuple[Subject, int]]) -> dict[Subject, int]:
    sizes: dict[Subject, int] = {}
    for subject, size in pairs:
        sizes[subject] = sizes.get(subject, 0) + size
    return sizes if len(sizes) <= SUBJECTS_MAX else {_common(sizes): sum(sizes.values())}


def _common(sizes: dict[Subject, int]) -> Subject:
    return _prefix_of([subject.key for subject in sizes], next(iter(sizes)).family)
