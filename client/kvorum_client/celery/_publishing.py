"""A message's bytes, and its way into queues."""

from __future__ import annotations

import contextlib
import json
import math
import re
import uuid
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kombu.utils import json as kombu_json

from kvorum_client import TooLargeError
from kvorum_client.celery._insides import workers
from kvorum_client.celery._link import part_for_work
from kvorum_client.celery.stored import PART_BYTES, Entry, Store, once, parts
from kvorum_idl.clock import wall

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

    from kvorum_client.celery._link import Link

    type Commit = Callable[[Callable[[Store], Awaitable[None]]], None]

TEMPORARY_S: Final = 7 * 86400
"""How long the keys of a temporary queue last, unless it has ``expires``."""
PATIENT_S: Final = 1800.0
"""A worker sends one request for so long. The cluster knows it for an hour, and applies it once."""
ANSWER_BYTES_MAX: Final = 256 << 20
"""The largest message for a temporary queue, such as a worker's answer to ``inspect``."""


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
    return None if any(not queue for _, _, queue, _ in bindings) else matching(bindings, key)


def matching(bindings: Iterable[tuple[str, Any, str, float | None]], key: str) -> dict[str, float | None]:
    """The queues of the bindings that fit a routing key, with their TTLs."""
    return {queue: ttl for own, pattern, queue, ttl in bindings if (re.match(pattern, key) if pattern else own == key)}


async def lifetime(queue: str, store: Store, *, is_transient: bool) -> float | None:
    """The TTL of a message for a queue that its sender has not declared. An answer that nobody awaits gets one."""
    keys = ("binding", "", queue, queue), ("count", queue, "held")
    temporary, permanent = await store.tr.get_many(map(store.space.pack, keys))
    return json.loads(temporary)[1] if temporary else TEMPORARY_S if is_transient and not permanent else None


def patiently(link: Link) -> Commit:
    """How most messages are committed: a worker waits through an outage, and for room."""
    return partial(link.call, timeout_s=PATIENT_S if workers() else None, part=part_for_work())


def put(queues: dict[str, float | None], message: dict[str, Any], priority: int, commit: Commit) -> None:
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
    is_split = PART_BYTES < len(body) <= ANSWER_BYTES_MAX and all(queues.values())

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
            store.put(entry, body[:PART_BYTES] if is_split else body)

    try:
        for entry in entries if is_split else ():
            _put_further_parts(entry, body, commit)
        commit(write)
    except TooLargeError as problem:
        text = f"the message {task} has {len(body):,} bytes and was not sent; pass a reference to the data ({problem})"
        raise TooLargeError(text, code=problem.code) from problem


def _put_further_parts(entry: Entry, body: bytes, commit: Commit) -> None:
    """Each part takes a commit. The TTL removes the parts of a sender that dies before the last one."""

    async def write(number: int, store: Store) -> None:
        part = body[number * PART_BYTES : (number + 1) * PART_BYTES]
        store.tr.set(store.further_parts(entry)[number - 1], part, ttl_s=entry.ttl)

    for number in range(1, math.ceil(len(body) / PART_BYTES)):
        commit(partial(write, number))


async def further_parts(entry: Entry, store: Store) -> bytes:
    """What follows the first part of a body. Raises TypeError if a part has expired."""
    found: list[Any] = [await store.tr.get(key) for key in store.further_parts(entry)]
    return b"".join(found)
