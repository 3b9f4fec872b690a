"""
Atomic operations and clears on three nodes whose leaders are killed: exact counts, nothing left, equal replicas.

Every client adds without reading, so nobody ever has to begin again; and no lost reply adds twice.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING

import pytest

from kvorum_client import ConflictError, KvorumClient, TransactionTooOldError
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from kvorum_client import Transaction

WORKERS = 8
ROUNDS = 3
KEYS = 2500
"""More than a clear deletes one by one."""
SHORT_RETENTION_S = 2
"""Old versions are removed during the test. On a slow machine, every reader is then too old to meet its conflict."""
LONG_RETENTION_S = 600


@pytest.mark.extended
@pytest.mark.parametrize("retention_s", [SHORT_RETENTION_S, LONG_RETENTION_S])
async def test_counters_and_clears_are_exact_under_leader_kills(make_cluster, retention_s) -> None:
    """A counter that eight clients add to, and a range that is filled and cleared again and again."""
    cluster = make_cluster(settings=f"[mvcc]\nretention_seconds = {retention_s}\n", patient=False)
    await cluster.serve()
    added = filled = refused = 0
    stopping = asyncio.Event()

    async def count(client: KvorumClient) -> None:
        nonlocal added

        async def body(transaction: Transaction) -> None:
            transaction.add(b"count", 3)
            transaction.add(b"count", -1)
            transaction.max(b"highest", added)

        while not stopping.is_set():
            await client.run(body, attempts=1)
            added += 2

    async def fill_and_clear(client: KvorumClient) -> None:
        nonlocal filled, refused
        while not stopping.is_set():
            async with client.transaction() as transaction:
                for number in range(KEYS):
                    transaction.set(b"data/%06d" % number, b"x" * 50)
            reader = client.transaction()
            with contextlib.suppress(TransactionTooOldError):  # a failover can outlast the retention
                assert len(await reader.get_range(b"data/0", b"data/1")) == KEYS
            async with client.transaction() as transaction:
                transaction.clear_range(b"data/", b"data0")
                transaction.set(b"data/last", b"%d" % filled)
            filled += 1
            # The reader still sees what it saw, and may not build on it.
            with contextlib.suppress(TransactionTooOldError):
                assert len(await reader.snapshot.get_range(b"data/0", b"data/1")) == KEYS
                reader.set(b"late", b"")
                with pytest.raises(ConflictError):
                    await reader.commit()
                refused += 1

    async with KvorumClient([node.endpoint for node in cluster.nodes], timeout_s=30.0) as client:
        workers = [asyncio.create_task(count(client)) for _ in range(WORKERS)]
        workers.append(asyncio.create_task(fill_and_clear(client)))
        for _ in range(ROUNDS):
            before = added, filled

            async def more(before: tuple[int, int] = before) -> bool:
                if failed := [worker for worker in workers if worker.done()]:
                    await asyncio.gather(*failed)
                return added > before[0] + 400 and filled > before[1] + 1

            await eventually(more, "progress")
            leader = await cluster.leader()
            leader.kill()
            leader.start()
            await eventually(leader.accepts, "the killed node listens again")
        stopping.set()
        await asyncio.gather(*workers)

        assert added.to_bytes(8, "little") == await client.get(b"count")
        assert [(b"data/last", b"%d" % (filled - 1))] == await client.get_range(b"data/", b"data0")
    if retention_s == LONG_RETENTION_S:
        assert refused == filled
    await cluster.same_state()
