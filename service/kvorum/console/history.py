"""The requests that read the change records: what has just happened in a folder, and the earlier values of a key."""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections import deque
from itertools import pairwise
from typing import TYPE_CHECKING, Any, Final

from kvorum.console import tree, values
from kvorum.console._sessions import starred
from kvorum.console.difference import difference
from kvorum.console.question import invalid
from kvorum.core.limits import WATCH_RANGES_MAX
from kvorum_client import ReadTimeoutError, TransactionTooOldError

if TYPE_CHECKING:
    from kvorum.console.question import Question

CHANGES_MAX: Final = 20
"""Of one answer. A page is told if it has missed some."""
VALUES_MAX: Final = 20
HISTORY_S: Final = 3.0
FIRST_VERSIONS: Final = 16
"""Few, because each of them can be a write of this key, with 4 MiB."""
NEAR_VERSIONS: Final = 65_536
"""How far back it reads when a key is opened; further only on request."""


def _event(question: Question, event: Any) -> dict[str, Any]:
    kind = "expired" if event.expired else event.type
    return {
        "version": event.version,
        "type": kind,
        **(values.preview(event.value, question.cbor, event.key) if kind == "set" else {}),
    }


async def changes(question: Question) -> dict[str, Any]:
    """What has happened in a folder, or to one key, after a version."""
    folder, key = question.folder(), question.hex("key") and question.key()
    spans = [(key, key + b"\0")] if key else (await question.spans(folder.span, question.family))[:WATCH_RANGES_MAX]
    try:
        reply = await question.inspector.changes(spans, question.get("after", int), CHANGES_MAX)
    except TransactionTooOldError:
        return {"events": [], "missed": True, "version": await question.version()}
    low, high = folder.span
    events = [
        _event(question, event)
        | {"path": tree.path(event.key, folder) if event.type != "clear" and low <= event.key < high else []}
        for event in reply.events[-CHANGES_MAX:]
    ]
    version = await question.version() if reply.has_more else reply.resume_version
    return {"events": events, "missed": reply.has_more or len(reply.events) > CHANGES_MAX, "version": version}


async def stored_at(question: Question) -> bytes:
    """What a key held from one version to a last one. The first leaves history long before the value does."""
    key, first = question.key(), question.get("version", int)
    try:
        try:
            value = await question.inspector.value(key, first)
        except TransactionTooOldError:
            value = await question.inspector.value(key, question.get("last", int) or first)
    except TransactionTooOldError:
        invalid("History does not reach back to this value any more.")
    if value is None:
        invalid("The key had no value then.")
    return value


async def earlier_value(question: Question) -> dict[str, Any]:
    """The same for the page."""
    return values.shown(await stored_at(question), question.cbor, question.key())


async def earlier_values(question: Question) -> dict[str, Any]:
    """
    The latest writes of a key, the newest first, and what it held before them.

    Change records are in the order of all commits. So it reads ever more of the newest, until it has enough, history
    ends, or its time is up. A page that knows the writes up to a version asks only for those after it; the answer
    says whether it joins them without a gap.
    """
    key, after = question.key(), question.get("after", int)
    now = question.get("until", int) or await question.version()
    watermark = (await question.client.status()).low_watermark
    oldest = max(after, watermark)
    found: list[dict[str, Any]] = []
    start, reach, is_complete = now, FIRST_VERSIONS, False
    farthest = math.inf if after or question.get("far", bool) else NEAR_VERSIONS
    with contextlib.suppress(TimeoutError, ReadTimeoutError):
        async with asyncio.timeout(HISTORY_S):
            while not is_complete and len(found) <= VALUES_MAX and reach <= farthest:
                start = max(oldest, now - reach)
                try:
                    found = await _since(question, key, start, now)
                except TransactionTooOldError:  # history has moved on meanwhile
                    oldest = max(oldest + 1, (await question.client.status()).low_watermark)
                    continue
                is_complete, reach = start == oldest, reach * 8
    joins = is_complete and start == after > 0
    await _compare(question, found)
    return {"values": found[::-1][:VALUES_MAX], "complete": is_complete, "joins": joins, "watermark": watermark}


async def _compare(question: Question, events: list[dict[str, Any]]) -> None:
    """In place of its bytes, a value gets what it has changed."""
    seen = [(event, values.shown(event.pop("value"), question.cbor, question.key())) for event in events]
    for (_, old), (event, new) in pairwise(seen):
        was, now = (each["forms"][each["form"]] for each in (old, new))
        if old["size"] and old["form"] == new["form"]:  # after a delete, all is new
            event["differs"] = difference(was, now)
            await asyncio.sleep(0)  # large values take long, and the event loop may be a node's


def _beginning(value: bytes | None) -> dict[str, bytes]:
    return {"value": starred(value or b"")[: values.SHOWN_BYTES_MAX + 1]}


async def _since(question: Question, key: bytes, start: int, until: int) -> list[dict[str, Any]]:
    """The value at a version and the writes after it; only the last of them, if there are many."""
    found: deque[dict[str, Any]] = deque(maxlen=VALUES_MAX + 1)
    before = await question.inspector.value(key, start)
    if before is not None:
        preview = values.preview(before, question.cbor, key)
        found.append({"version": start, "type": "before"} | preview | _beginning(before))
    while start < until:
        reply = await question.inspector.changes([(key, key + b"\0")], start, 1000)
        for event in reply.events:
            is_change = event.type == "set" or event.expired or (found and "size" in found[-1])
            if is_change and event.version <= until:  # a clear may have found nothing
                found.append(_event(question, event) | _beginning(event.value))
        if reply.resume_version == start:
            await asyncio.sleep(0.05)  # this node is behind the one that named the version
        start = reply.resume_version
    return list(found)
