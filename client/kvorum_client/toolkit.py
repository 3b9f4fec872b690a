"""
What recipes and back ends need beside a database, those of kvorum and your own.

Write a recipe once, as coroutines on an `AsyncDatabase`; a `Bridge` runs them for callers without asyncio. They may
await the calls of a database and its transactions, `sleep`, and a `Bridge.handler`. Whatever else needs an event loop
(watches, leases, locks, timeouts, tasks) stands in a coroutine that they await through `on_loop`.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, cast

from kvorum_client._api.inspection import Inspector
from kvorum_client._base.inline import here, next_of, on_loop, the_loop
from kvorum_client._base.interrupts import is_interrupt
from kvorum_client._calls.watch import WAIT_S as WATCH_WAIT_S
from kvorum_client._transactions.reader import WATCH_RANGES_MAX
from kvorum_client.database import isolation
from kvorum_client.database.bridge import Bridge
from kvorum_client.database.locks.aio import ELECTION, SEMAPHORE, SUBSCRIPTION, AsyncLock, Kind, holder_name
from kvorum_client.database.locks.place import LOCKS
from kvorum_client.database.opening.embedded import never_own
from kvorum_client.database.opening.url import parse
from kvorum_client.database.transactions.pending import noted_step
from kvorum_client.database.values.codecs import codec_named, decode_value, encode_value
from kvorum_client.database.values.given import KEY_TTL, LEASE_TTL, Seconds, seconds_of, timeout_of, ttl_of
from kvorum_client.subspace import Key

if TYPE_CHECKING:
    from collections.abc import Coroutine, Sequence

    from kvorum_client._api.client import KvorumClient
    from kvorum_client.database import AsyncDatabase, AsyncTransaction

__all__ = [
    "ELECTION",
    "KEY_TTL",
    "LEASE_TTL",
    "LOCKS",
    "SEMAPHORE",
    "SUBSCRIPTION",
    "WATCH_RANGES_MAX",
    "WATCH_WAIT_S",
    "Bridge",
    "Key",
    "Seconds",
    "changes_since",
    "check_url",
    "codec_named",
    "current_task",
    "decode_value",
    "encode_value",
    "holder_name",
    "is_interrupt",
    "monotonic",
    "must_be_awaited",
    "never_own",
    "new_lock",
    "next_of",
    "on_loop",
    "seconds_of",
    "sleep",
    "the_loop",
    "timeout_of",
    "ttl_of",
    "values_of",
]


async def sleep(seconds: float) -> None:
    """Sleep like `asyncio.sleep`, in a recipe that may run for an async or a blocking caller."""
    await on_loop(asyncio.sleep(seconds))


def monotonic() -> float:
    """Return the event loop's time in seconds, in a recipe that may run for an async or a blocking caller."""
    return the_loop().time()


def current_task() -> asyncio.Task[Any] | None:
    """Return the current asyncio task, or None if the coroutine runs in the thread of a blocking caller."""
    return asyncio.current_task() if here.host is None else None


def check_url(url: str | None) -> None:
    """Raise the ValueError that `connect` would raise for a malformed URL, and open nothing."""
    (isolation.redirected if isolation.is_on else parse)(url)


def values_of(url: str | None) -> str:
    """The name of the codec that a URL chooses, such as ``json``; raises ValueError as `check_url` does."""
    return parse(url).values


async def changes_since(client: KvorumClient, ranges: Sequence[tuple[bytes, bytes]], version: int, limit: int) -> Any:
    """
    Return the changes of ``ranges`` after ``version`` without waiting, as the raw reply of a watch.

    The reply has the fields ``events``, ``resume_version`` and ``has_more``.
    """
    return await Inspector(client).changes(ranges, version, limit)


def must_be_awaited[T](tr: AsyncTransaction, name: str, write: Coroutine[Any, Any, T]) -> Coroutine[Any, Any, T]:
    """
    Return the coroutine ``write`` as one step of a transaction: it takes its turn, and is undone if it raises.

    `AsyncDatabase.run` refuses to commit if the coroutine was never awaited. The error calls it ``name``.
    """
    cast("Any", write).__name__ = name
    return noted_step(tr, write)


def new_lock(
    db: AsyncDatabase,
    name: Key,
    kind: Kind,
    *,
    ttl: Seconds,
    timeout: Seconds | None = None,
    permits: int = 1,
    value: bytes | None = None,
) -> AsyncLock:
    """
    Return a lock like that of `AsyncDatabase.lock`, for up to ``permits`` holders at a time.

    ``kind`` is `SEMAPHORE`, `ELECTION` or `SUBSCRIPTION`; each kind has its own namespace. Holders and waiters are keys
    of ``kind.queue(db.space / name)`` in the column family `LOCKS`. Each key stores ``value``, by default `holder_name`
    as JSON.
    """
    kind = kind._replace(permits=permits)
    return AsyncLock(db.client, db.space / name, ttl_of(ttl, LEASE_TTL), timeout_of(timeout), kind, value)
