"""A message's bytes, and its way into queues."""

from __future__ import annotations

import contextlib
import json
import re
import uuid
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

from kombu.utils import json as kombu_json

from kvorum_client import TooLargeError
from kvorum_client.celery._link import Link, workers
from kvorum_client.celery._stored import Entry, Store, once, parts
from kvorum_idl._clock import wall

if TYPE_CHECKING:
    from collections.abc import Mapping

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


def route(link: Link, exchange: str, key: str, kind: str, known: Mapping[str, Any]) -> dict[str, float | None]:
    """The queues that get a message, with their TTLs. ``known`` has those of the queues that were declared here."""
    if not exchange and key in known:
        return {key: known[key]}
    bindings = link.call(lambda store: bound(exchange, None if kind == "topic" else key, store))
    queues = {queue: ttl for _, pattern, queue, ttl in bindings if not pattern or re.match(pattern, key)}
    return queues if exchange else {key: queues.get(key)}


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
        link.call(write, PATIENT_S if workers else None)
    except TooLargeError as problem:
        text = f"the message {task} has {len(body):,} bytes and was not sent; pass a reference to the data ({problem})"
        raise TooLargeError(text, code=problem.code) from problem
