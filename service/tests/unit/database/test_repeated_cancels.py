"""A clean-up ends although its task is cancelled again at every await, as under anyio."""

from __future__ import annotations

import asyncio

import pytest

import kvorum
from kvorum.embedded.node import EmbeddedNode
from kvorum_client._base.cleaning_up import GRACE_S
from kvorum_client.recipes import AsyncElection, AsyncSemaphore, AsyncSubscription
from tests.support.cancelling import cancel_for_good
from tests.unit.database.queues import fill, queue_of
from tests.unit.database.simulation import simulated

BLOCKS = {
    "lock": lambda db, **options: db.lock("job", ttl=600, **options),
    "semaphore": lambda db, **options: AsyncSemaphore(db, "job", 1, ttl=600).permit(**options),
    "election": lambda db, **options: AsyncElection(db, "job", ttl=600).leading("me", **options),
}


async def stay(db, block):
    async with db, block:
        await asyncio.Future()


@pytest.mark.parametrize("kind", BLOCKS)
@simulated
async def test_holder_and_waiter_leave_before_their_databases_close(site, kind):
    """Also if that needs new connections. The next one need not wait for their leases to expire."""
    tasks, dbs = [], [site.connect("holder"), site.connect("waiter")]
    for db in dbs:
        tasks.append(asyncio.create_task(stay(db, BLOCKS[kind](db))))
        await asyncio.sleep(1)
    for db in dbs:
        for pool in db.client.caller.nodes.pools.values():
            pool.hang_up()
    for task in reversed(tasks):
        await cancel_for_good(task)

    async with BLOCKS[kind](site.connect("next"), timeout=0):
        assert all(task.cancelled() for task in tasks)


@simulated
async def test_outage_delays_a_cancel_only_briefly(site):
    """The lock is released in the background afterwards."""
    db = site.connect("holder")

    async def hold():
        async with db.lock("job", ttl=600):
            await asyncio.Future()

    task = asyncio.create_task(hold())
    await asyncio.sleep(1)
    site.stop()
    await asyncio.sleep(1)
    began = site.world.now()
    await cancel_for_good(task)
    assert site.world.now() - began < GRACE_S + 0.1

    await site.start()
    assert await site.connect("next").lock("job").acquire(timeout=60)


@simulated
async def test_subscription_passes_to_the_next_program(site):
    """Long before the lease of the first one would expire."""
    first, second, seen = site.connect("first"), site.connect("second"), []

    async def run(db):
        async def note(tr, change):
            seen.append(db)

        async with db:
            await AsyncSubscription(db, "audit", "k", ttl=600).run(note)

    task = asyncio.create_task(run(first))
    await site.until(lambda: first in seen)
    await cancel_for_good(task)
    await second.set(("k", 1), 1)
    task = asyncio.create_task(run(second))
    await site.until(lambda: second in seen)
    await cancel_for_good(task)


@pytest.mark.parametrize("way", ["work", "take"])
@simulated
async def test_jobs_go_back_without_losing_an_attempt(site, way):
    """Calls of `take` that wait together hold their jobs under different leases."""
    queue, other = queue_of(site, "worker"), queue_of(site, "other")

    async def consume():
        async with queue.db, queue:
            if way == "work":
                await queue.work(lambda tr, job: asyncio.Future())
            await asyncio.gather(queue.take(), queue.take())
            await asyncio.Future()

    await fill(other, [1, 2])
    task = asyncio.create_task(consume())
    await asyncio.sleep(3)
    await cancel_for_good(task)

    jobs = [await other.take(0), await other.take(0)]
    assert sorted((job.value, job.attempt, job.error) for job in jobs) == [(1, 1, None), (2, 1, None)]


@pytest.mark.slow
async def test_embedded_database_leaves_its_node(monkeypatch):
    """Else it would keep a directory for as long as the program refers to it."""
    left, leave = [], EmbeddedNode._leave
    monkeypatch.setattr(EmbeddedNode, "_leave", lambda node: left.append(node) or leave(node))
    monkeypatch.setattr("kvorum_client._base.cleaning_up.GRACE_S", 60)
    db = kvorum.connect_async("memory:?timeout=60")
    await db.set("k", 1)
    task = asyncio.create_task(stay(db, db.watch()))
    await asyncio.sleep(0)
    await cancel_for_good(task, pause_s=0)

    assert db.client._node in left
