"""Messages that an import has brought keep their versionstamps, which may lie in the future of their new cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum_client.celery.stored import PAGE, READY, SHIFT, Store, stamp_of

if TYPE_CHECKING:
    from collections.abc import AsyncIterator


async def _priorities(store: Store, queue: str) -> AsyncIterator[int]:
    begin, end = store.space.range(("queue", queue, READY))
    while first := await store.tr.snapshot.get_range(begin, end, limit=1):
        yield (priority := store.entry(*first[0]).place[1])
        _, begin = store.space.range(("queue", queue, READY, priority))


async def bring_forward(queue: str, store: Store) -> bool:
    """Put a `PAGE` of moved messages before those that were sent here. Returns whether there were any."""
    version = await store.tr.get_read_version()
    future = stamp_of(max(version, SHIFT) + 1)
    async for priority in _priorities(store, queue):
        begin = store.space.pack(("queue", queue, READY, priority, future))
        _, end = store.space.range(("queue", queue, READY, priority))
        if rows := await store.tr.snapshot.get_range(begin, end, limit=PAGE):
            for key, value in rows:
                store.tr.add_read_conflict_key(key)
                store.tr.delete(key)
                store.tr.set(store.key(store.entry(key, value).before(version), "waiting"), value)
            return True
    return False
