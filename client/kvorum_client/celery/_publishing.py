"""A message's bytes, and its way into queues."""

from __future__ import annotations

import contextlib
import json
import re
import uuid
from datetime import datetime
from typing import Any, Final

from kombu.utils import json as kombu_json

from kvorum_client import TooLargeError
from kvorum_client.celery._link import Link, workers
from kvorum_client.celery._stored import Entry, Store, once, parts
from kvorum_idl._clock import wall

TEMPORARY_S: Final = 7 * 86400
"""How long the keys of a temporary queue last, unless it has ``expires``."""
PATIENT_S: Final = 1800.0
"""A worker sends one request for so long. The cluster knows it for an hour, and applies it once."""


def encode(message: dict[str, Any]) -> bytes:
    """The envelope as one line of JSON, and then the body as it is."""
    body = message["body"] or b""
    envelope = kombu_json.dumps(message | {"body": None}).encode()
    return b"\n".join((envelope, body.encode() if isinstance(body, str) else body))


def decode(stored: bytes) -> dict[str, Any]:
    """The reverse."""
    envelope, _, body = stored.partition(b"\n")
    return kombu_json.loads(envelope) | {"body": body}


async def bound(exchange: str, key: str | None, store: Store) -> list[tuple[str, Any, str, float | None]]:
    """The routing key, pattern, queue and TTL of an exchange's bindings: all, or those with one key."""
    rows = await store.tr.get_range(*store.space.range(("binding", exchange, *[key] * (key is not None))))
    found = [(parts(store.space, key), json.loads(value)) for key, value in rows]
    return [(key[2], pattern, key[3], ttl) for key, (pattern, ttl) in found]


async def route(exchange: str, key: str, kind: str | None, store: Store) -> dict[str, float | None] | None:
    """An exchange's queues for a key, with their TTLs; None for a fan-out. A sender need not know the ``kind``."""
    bindings = await bound(exchange, key if kind == "direct" else None, store)
    if any(not queue for _, _, queue, _ in bindings):
        return None
    return {queue: ttl for own, pattern, queue, ttl in bindings if (re.match(pattern, key) if pattern else own == key)}


async def lifetime(queue: str, store: Store, *, is_transient: bool) -> float | None:
    """The TTL of a message for a queue that its sender has not declared. An answer that nobody awaits gets one."""
    keys = ("binding", "", queue, queue), ("count", queue, "held")
    temporary, permanent = await store.tr.get_many(map(store.space.pack, keys))
    return json.loads(temporary)[1] if temporary else TEMPORARY_S if is_transient and not permanent else None


def put(link: Link, queues: dict[str, float | None], message: dict[str, Any], priority: int) -> None:
    """Store a message in all its queues with one commit."""
    body, headers, eta = encode(message), message["headers"], 0.0
    with contextlib.suppress(KeyError, TypeError, ValueError, OverflowError):
        eta = datetime.fromisoformat(headers["eta"]).timestamp()
    task, task_id = str(headers.get("task", ""))[:200], str(message["properties"].get("correlation_id") or "")[:200]
    entries = [
        Entry((queue, priority), uuid.uuid4().hex, round(wall(), 3), len(body), ttl, eta, task, task_id)
        for queue, ttl in queues.items()
    ]
    token, tried = once.get() if task_id else None, False

    async def write(store: Store) -> None:
        nonlocal tried
        if tried and await store.tr.exists(store.space.pack(("body", entries[0].id))):
            return
        tried = True
        for entry in entries:
            if token:
                if await store.tr.exists(key := store.space.pack(("once", token, task_id, entry.place[0]))):
                    continue
                store.tr.set(key, b"", ttl_s=86400)
            store.put(entry, body)

    try:
        link.call(write, PATIENT_S if workers() else None)
    except TooLargeError as problem:
        text = f"the message {task} has {len(body):,} bytes and was not sent; pass a reference to the data ({problem})"
        raise TooLargeError(text, code=problem.code) from problem
