"""A database that closes releases its locks and leases, and tells their holders first."""

from __future__ import annotations

import asyncio
import contextlib
import os

import pytest

import kvorum
from kvorum_client.database.locks.closing import CLOSE_S
from tests.unit.database.simulation import connect, simulated

BLOCKS = {
    "lock": lambda db: db.lock("job", ttl=60),
    "election": lambda db: kvorum.AsyncElection(db, "job", ttl=60).leading("A"),
    "semaphore": lambda db: kvorum.AsyncSemaphore(db, "job", 1, ttl=60).permit(),
}


async def holding(block, clean_up=None):
    has_begun = asyncio.Event()

    async def hold():
        async with block:
            has_begun.set()
            try:
                await asyncio.Event().wait()
            finally:
                if clean_up:
                    await clean_up()

    task = asyncio.create_task(hold())
    await has_begun.wait()
    return task


@pytest.mark.parametrize("is_cancelled", [True, False])
@pytest.mark.parametrize("block", BLOCKS.values(), ids=BLOCKS)
@simulated
async def test_block_of_a_task_ends_and_is_then_released(site, block, is_cancelled):
    """Its clean-up still has the lock, and the database."""
    (db, _), places = await connect(site, "A"), []

    async def clean_up():
        await asyncio.sleep(0.3)
        places.extend(await db.client.get_range(family="kvorum.locks"))

    task = await holding(block(db), clean_up)
    if is_cancelled:
        task.cancel()
    await db.close()

    assert (len(places), await site.queue()) == (1, [])
    with pytest.raises(asyncio.CancelledError if is_cancelled else kvorum.LeaseLostError):
        await task


@pytest.mark.parametrize("is_cancelled", [True, False])
@pytest.mark.parametrize("after_ms", range(0, 24, 3))
@simulated
async def test_tasks_that_ask_again_and_again_leave_nothing(site, after_ms, is_cancelled):
    """The database closes while they join, wait, hold or release."""
    db, _ = await connect(site, "A")

    async def work():
        while True:
            with contextlib.suppress(kvorum.LeaseLostError):
                async with db.lock("job", ttl=60):
                    await asyncio.sleep(0.002)

    tasks = [asyncio.create_task(work()) for _ in range(2)]
    await asyncio.sleep(after_ms / 1000)
    for task in tasks if is_cancelled else ():
        task.cancel()
    await db.close()

    assert await site.queue() == []
    await asyncio.gather(*tasks, return_exceptions=True)


@simulated
async def test_block_that_does_not_end_in_time_keeps_its_lock(site):
    """Its clean-up may still do what the lock protects."""
    db, _ = await connect(site, "A")
    task = await holding(db.lock("job", ttl=60), lambda: asyncio.sleep(CLOSE_S + 5))
    await db.close()
    assert (task.done(), len(await site.queue())) == (False, 1)
    await asyncio.gather(task, return_exceptions=True)


@simulated
async def test_block_can_close_its_own_database(site):
    """That block is not cancelled, and its end raises."""
    db, _ = await connect(site, "A")
    lock = await db.lock("job", ttl=60).__aenter__()
    await db.close()
    assert (lock.lost, await site.queue()) == (True, [])
    with pytest.raises(kvorum.LeaseLostError, match="database was closed"):
        await lock.__aexit__(None, None, None)


@simulated
async def test_close_does_not_wait_out_an_outage(site):
    """The holder learns of its loss all the same."""
    db, _ = await connect(site, "A")
    await (lock := db.lock("job", ttl=60)).acquire()
    site.cut("A")
    began = site.world.now()
    await db.close()
    assert lock.lost
    assert site.world.now() - began < CLOSE_S + 0.5


def test_blocking_holders_learn_that_they_have_lost(tmp_path):
    """Another database of the same process keeps what it has."""
    with kvorum.connect(f"file:{tmp_path}") as other, other.lock("other") as kept:
        db = kvorum.connect(f"file:{tmp_path}")
        lock, election, lease = db.lock("job", ttl=60), kvorum.Election(db, "job", ttl=60), db.lease(60).__enter__()
        db.set("worker", 1, lease=lease)
        assert lock.acquire()
        assert election.campaign("A")

        db.close()

        assert (lock.lost, lease.lost, election.is_leader, kept.lost) == (True, True, False, False)
        assert (other.lock("job").locked(), other.get("worker")) == (False, None)
        assert kvorum.Election(other, "job").leader() is None
        with pytest.raises(kvorum.LeaseLostError, match="database was closed"):
            lock.release()


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_forked_child_leaves_the_lock_of_its_parent(tmp_path):
    """The child's own lock is released."""
    with kvorum.connect(f"file:{tmp_path}") as db, db.lock("job", ttl=60) as lock:
        if (child := os.fork()) == 0:
            status = 1
            try:
                db.lock("own", ttl=60).acquire()
                db.close()
                status = 0
            finally:
                os._exit(status)
        assert os.waitpid(child, 0)[1] == 0
        assert (lock.locked(), db.lock("own").locked()) == (True, False)
