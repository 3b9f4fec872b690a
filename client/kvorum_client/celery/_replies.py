"""The results of the back end ``rpc://``. Each waits as a message in its caller's temporary queue."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from kvorum_client.celery.stored import PAGE, READY, Entry, Store, parts
from kvorum_client.tuples import pack

if TYPE_CHECKING:
    from kvorum_client import Transaction
    from kvorum_client.database import Subspace

_CALLERS_QUEUE: Final = rb"\x02[0-9a-f]{8}-[0-9a-f]{4}-[35][0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}\0"
"""Celery names it with a UUID of version 3 or 5."""
WAITING: Final = re.compile(pack(("queue",)) + _CALLERS_QUEUE + pack((READY,)))
"""Matches the key of an entry that may be a result, after the broker's subspace."""


def is_result(entry: Entry) -> bool:
    """Whether such an entry answers a task, and calls none."""
    return bool(entry.ttl and entry.task_id and not entry.task)


async def purge_page(
    space: Subspace, begin: bytes, before: float | None, tr: Transaction
) -> tuple[int, int, bytes | None]:
    """Delete the first results that were sent before a time. Returns how many went and stayed, and where to go on."""
    store, (_, end) = Store(space, tr), space.range("queue")
    rows = await tr.snapshot.get_range(begin, end, limit=PAGE)
    entries = [store.entry(key, value) for key, value in rows if WAITING.match(key, len(space.prefix))]
    results = list(filter(is_result, entries))
    old = [entry for entry in results if before is None or entry.at < before]
    if old:
        await store.check_format()
    for entry in old:
        tr.add_read_conflict_key(store.key(entry, "waiting"))  # a caller that has just claimed it needs the body
        store.delete_body(entry)
    store.remove(old, "waiting")
    following = _after(space, rows[-1].key) if len(rows) == PAGE else None
    return len(old), len(results) - len(old), following


def _after(space: Subspace, key: bytes) -> bytes:
    """Skips the backlog of a queue that has no results."""
    begin, end = space.range(("queue", parts(space, key)[1], READY))
    return key + b"\0" if WAITING.match(begin, len(space.prefix)) else max(end, key + b"\0")
