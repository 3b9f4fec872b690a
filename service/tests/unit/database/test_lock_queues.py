"""What a hand-over of a lock or a permit costs, and that no waiter misses its turn; on simulated nodes."""

from __future__ import annotations

import asyncio
import random

import pytest

import kvorum
from kvorum_client.database.locks.place import LOCKS, LOOK_S
from tests.unit.database.simulation import connect, simulated

SOON_S = LOOK_S / 5


class Line:
    """The users of one semaphore, in the order in which they asked."""

    def __init__(self, permits):
        self.permits = permits
        self.tasks = []
        self.inside = set()

    async def join(self, db, count=1):
        async def hold():
            async with kvorum.AsyncSemaphore(db, "s", self.permits, ttl=600).permit():
                self.inside.add(asyncio.current_task())
                try:
                    await asyncio.Event().wait()
                finally:
                    self.inside.remove(asyncio.current_task())

        for _ in range(count):
            self.tasks.append(asyncio.create_task(hold()))
            await asyncio.sleep(0.15)

    async def leave(self, tasks, within_s=SOON_S):
        for task in tasks:
            self.tasks.remove(task)
            task.cancel()
        await asyncio.sleep(within_s)
        assert self.inside == set(self.tasks[: self.permits])


@pytest.mark.slow
@pytest.mark.parametrize("waiters", [1, 2, 6])
@simulated
async def test_next_waiter_takes_a_lock_without_a_read(site, waiters):
    """However long the queue was when it came."""
    programs = [await connect(site, f"P{number}") for number in range(waiters + 1)]
    line = Line(1)
    for db, _ in programs:
        await line.join(db)
    for _, counter in programs[1:]:
        assert await counter.of(line.leave(line.tasks[:1])) == []


@pytest.mark.parametrize("permits", [1, 9])
@pytest.mark.parametrize("clears", [False, True])
@simulated
async def test_waiter_whose_place_goes_with_the_holders_joins_again(site, permits, clears):
    """One commit deletes them all: the event of the holder alone must not let it in."""
    db, _ = await connect(site, "A")
    await Line(permits).join(db, permits)
    permit = kvorum.AsyncSemaphore(db, "s", permits).permit()
    waiter = asyncio.create_task(permit.acquire())
    await asyncio.sleep(SOON_S)
    async with db.client.transaction() as tr:
        if clears:
            tr.clear_range(b"", None, family=LOCKS)
        for key in await tr.get_keys(family=LOCKS):
            tr.delete(key, family=LOCKS)
    await waiter
    assert permit.token >= tr.committed_version
    await db.run(permit.confirm)


@pytest.mark.slow
@simulated
async def test_returned_permit_wakes_few_of_many_waiters(site, monkeypatch):
    """A free permit is not announced, and all waiters get in quickly if all holders leave at once."""
    monkeypatch.setattr("kvorum_client.database.locks.place.LOOK_S", 100)
    db, counter = await connect(site, "A")
    line = Line(30)
    assert "deleteKey" not in await counter.of(line.join(db, 60))
    counter.methods.clear()
    for _ in range(10):
        await line.leave([line.tasks[29]])
    assert counter.methods.count("getRange") <= 3 * 10
    await line.leave(line.tasks[:30])


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.parametrize(("permits", "silent"), [(1, 0), (3, 0), (10, 0), (10, 0.5), (10, 0.9)])
@simulated
async def test_permits_go_in_order_and_at_once_whoever_leaves(site, permits, silent):
    """A client that joins with a transaction announces nothing, like those of 0.5.0."""
    (new, _), (old, _) = await connect(site, "new"), await connect(site, "old", exactly_once=False)
    line, chance = Line(permits), random.Random(permits)
    for _ in range(6):
        while len(line.tasks) < 2 * permits + 6:
            await line.join(old if chance.random() < silent else new)
        among = chance.choice([line.tasks, line.tasks[:permits]])
        await line.leave(chance.sample(among, chance.randint(1, permits)))


@pytest.mark.slow
@simulated
async def test_frozen_waiters_keep_only_their_own_permits(site):
    """Those behind them hear no announcement, and find out by a look."""
    (db, _), (frozen, _) = await connect(site, "A"), await connect(site, "frozen")
    line = Line(10)
    await line.join(db, 10)
    await Line(10).join(frozen, 8)
    await line.join(db, 2)
    site.cut("frozen")
    await line.leave(line.tasks[:10], LOOK_S + SOON_S)
