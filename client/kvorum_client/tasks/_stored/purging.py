"""Deletes the jobs of a queue a page at a time, while workers and producers go on."""

from __future__ import annotations

import asyncio
import contextlib
import math
from functools import partial
from typing import TYPE_CHECKING, Final

from kvorum_client.database import KeptLease, QuotaExceededError
from kvorum_client.tasks._stored import joins, schema
from kvorum_client.tasks._stored.store import PAGE, must_be_state

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from kvorum_client import KvorumClient, Transaction
    from kvorum_client.tasks._stored.store import Store

PAUSE_TTL_S: Final = 10.0
"""How long a queue stays paused if the process that purges it dies."""
FORGOTTEN: Final = 5000
"""Totals that one transaction deletes."""


async def purge(client: KvorumClient, store: Store, queue: str, states: Sequence[str]) -> int:
    """Delete the jobs in these states, by default waiting and delayed; returns how many."""
    wanted = {*map(must_be_state, states or ("waiting", "delayed"))}
    if "running" in wanted:
        msg = "running jobs cannot be purged: cancel them"
        raise ValueError(msg)
    await client.run(store.check_format)
    async with _paused(client, store.pause_key(queue)) if "waiting" in wanted else contextlib.nullcontext():
        # Waiting jobs are last in the alphabet, so a delayed job that becomes due meanwhile is deleted too.
        return sum([await _purge_list(client, store, queue, state) for state in sorted(wanted)])


async def _purge_list(client: KvorumClient, store: Store, queue: str, state: str) -> int:
    step, total = partial(store.purge, queue=queue, state=state), 0
    begin: bytes | None = None
    while True:
        try:
            entries = await client.run(step)
        except QuotaExceededError:
            entries = await client.run(step := partial(step, at_quota=True))
            begin = b""
        total += len(entries)
        if len(entries) < PAGE:
            break
        step = partial(step, before=entries[-1])
    while begin is not None:  # at the quota, no worker gets to delete the followers' copies of results
        begin = await client.run(partial(joins.clear_next, store, begin=begin))
    return total


@contextlib.asynccontextmanager
async def _paused(client: KvorumClient, key: bytes) -> AsyncIterator[None]:
    """
    Keep workers from claiming the jobs that are about to be deleted.

    The key ends with a lease. An operator's own pause, earlier or meanwhile, is written without the lease and so stays.
    The pause of another purge is taken over, because that purge may have died.
    """

    async def pause(lease_id: int, tr: Transaction) -> None:
        if await tr.get(key) is None or await tr.ttl_many([key]) != [math.inf]:
            tr.set(key, b"true", lease=lease_id)

    lease = None
    try:
        with contextlib.suppress(QuotaExceededError):  # then workers claim nothing anyway
            lease = await KeptLease.grant(client, PAUSE_TTL_S)
            await client.run(partial(pause, lease.id))
        yield
    finally:
        if lease is not None:
            await asyncio.wait([lease.give_up()], timeout=PAUSE_TTL_S)


async def forget_totals(store: Store, tr: Transaction, queue: str) -> bool:
    """Delete totals of an empty queue, those of one task together; True if there are more."""
    await store.must_be_empty(tr, queue)
    keys = await tr.get_keys(*schema.TOTAL.range(store.space, queue), limit=FORGOTTEN)
    spared = store.parse(keys[-1]).task if len(keys) == FORGOTTEN else None
    for key in keys:
        if store.parse(key).task != spared:
            tr.delete(key)
    return spared is not None
