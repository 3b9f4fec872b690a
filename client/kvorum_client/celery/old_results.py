"""Deletes Celery's results before they expire. It imports neither kombu nor Celery, and unpickles nothing."""

from __future__ import annotations

import bz2
import contextlib
import lzma
import re
import zlib
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum_client import PermissionDeniedError
from kvorum_client._api.inspection import Inspector
from kvorum_client.celery import _replies
from kvorum_client.celery.stored import SUBSPACE

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum_client import Transaction
    from kvorum_client.database import AsyncDatabase

RESULTS: Final = (SUBSPACE, "result")
PAGE: Final = 1000
UNPACKED_BYTES_MAX: Final = 64 << 20

_TASK_NAME: Final = "celery-task"
_SEPARATORS: Final = (":", "_", "-", ".")
_TIME: Final = re.compile(rb"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{6})?(?:[+-]\d\d:\d\d)?")
_DATE: Final = re.compile(rb"date_done.{1,16}?(%b)" % _TIME.pattern, re.DOTALL)
"""JSON, msgpack and YAML write the field's name before its text. A pickle may have written the name earlier."""
_PICKLE: Final = re.compile(rb"\x80[\x02-\x05]")
_UNFINISHED: Final = re.compile(rb"date_done(?:\": ?null|: null|\xc0|(?:\x94|q.|r.{4})N)", re.DOTALL)
_COMPRESSED: Final = b"\x00celery-compressed\x00"
_UNPACKERS: Final[dict[bytes, Callable[[], Any]]] = {
    b"application/x-gzip": zlib.decompressobj,
    b"application/x-bz2": bz2.BZ2Decompressor,
    b"application/x-lzma": lzma.LZMADecompressor,
}


class Purged(NamedTuple):
    """How many results were deleted, how many are newer, and how many do not say when their task ended."""

    deleted: int = 0
    newer: int = 0
    undated: int = 0


def ended_at(stored: bytes) -> float | None:
    """When a result's task ended. A task's own value may have such a field too, so the latest one counts."""
    if stored.startswith(_COMPRESSED):
        stored = _unpacked(stored.removeprefix(_COMPRESSED))
    if _UNFINISHED.search(stored):
        return None
    pattern = _TIME if _PICKLE.match(stored) else _DATE
    try:
        dates = [datetime.fromisoformat(text.decode()) for text in pattern.findall(stored)]
    except ValueError:
        return None
    return max((date.replace(tzinfo=date.tzinfo or UTC).timestamp() for date in dates), default=None)


def _unpacked(payload: bytes) -> bytes:
    """Empty unless the whole payload can be read."""
    method, _, body = payload.partition(b"\0")
    with contextlib.suppress(KeyError, OSError, zlib.error, lzma.LZMAError):
        unpacker = _UNPACKERS[method]()
        whole: bytes = unpacker.decompress(body, UNPACKED_BYTES_MAX)
        return whole if unpacker.eof else b""
    return b""


def _name_beginnings(global_keyprefix: str | None) -> list[str]:
    """
    How the names of a prefix's results and groups can begin.

    Celery 5.3 puts an underscore after every prefix. Celery 5.7 leaves it out after a separator.
    """
    if global_keyprefix is None:
        return [""]
    if not global_keyprefix:
        return [_TASK_NAME]
    beginnings = [f"{global_keyprefix}_{_TASK_NAME}"]
    if global_keyprefix.endswith(_SEPARATORS):
        beginnings.append(f"{global_keyprefix}{_TASK_NAME}")
    return beginnings


async def purge(db: AsyncDatabase, before: float | None, global_keyprefix: str | None = None) -> Purged:
    """Delete the results of tasks that ended before a time, or with None all results. A full store allows that."""
    total = Purged()
    for beginning in _name_beginnings(global_keyprefix):
        begin, end = db.space.range(prefix=(*RESULTS, beginning))
        total = _sum(total, await _purge_range(db, begin, end, before))
    broker = db / global_keyprefix if global_keyprefix else db
    with contextlib.suppress(PermissionDeniedError):  # the right to the back end's keys is enough for the command
        total = _sum(total, await _purge_replies(broker, before))
    return total


async def _purge_replies(db: AsyncDatabase, before: float | None) -> Purged:
    space, total = db.space / SUBSPACE, Purged()
    cursor: bytes | None = space.range("queue")[0]
    while cursor is not None:
        deleted, newer, cursor = await db.client.run(partial(_replies.purge_page, space, cursor, before))
        total = _sum(total, Purged(deleted, newer))
    return total


def _sum(first: Purged, second: Purged) -> Purged:
    return Purged(*map(sum, zip(first, second, strict=True)))


async def _purge_range(db: AsyncDatabase, begin: bytes, end: bytes, before: float | None) -> Purged:
    if before is None:
        count = await db.client.count(begin, end)
        await db.client.run(partial(_clear, begin, end))
        return Purged(deleted=count)
    total = Purged()
    cursor: bytes | None = begin
    while cursor is not None:
        page, cursor = await db.client.run(partial(_purge_page, Inspector(db.client), (cursor, end), before))
        total = _sum(total, page)
    return total


async def _clear(begin: bytes, end: bytes, tr: Transaction) -> None:
    tr.clear_range(begin, end)


async def _purge_page(
    inspector: Inspector, span: tuple[bytes, bytes], before: float, tr: Transaction
) -> tuple[Purged, bytes | None]:
    """A result that is written again meanwhile conflicts, and so stays. Results that arrive cause no conflict."""
    keys, _ = await inspector.keys(*span, await tr.get_read_version(), PAGE)
    described = zip(keys, await inspector.describe(keys), strict=False)  # as many as fill one reply
    dates = {key: ended_at(found.value or b"") for key, found in described}
    old = [key for key, date in dates.items() if date is not None and date < before]
    for key in old:
        tr.add_read_conflict_key(key)
        tr.delete(key)
    undated = [*dates.values()].count(None)
    return Purged(len(old), len(dates) - len(old) - undated, undated), max(dates) + b"\0" if dates else None
