"""Schedules, subscriptions and elections in outages and at the quota, on three simulated nodes and virtual time."""

from __future__ import annotations

import asyncio

import pytest

import kvorum
from kvorum_client._jobs import job_clock
from kvorum_client.queues import jobs, schedule
from tests.unit.database.simulation import simulated


@pytest.fixture(autouse=True)
def _wall(monkeypatch):
    monkeypatch.setattr(job_clock, "wall", lambda: 1_800_000_000 + asyncio.get_running_loop().time())


async def quota(site):
    proposals = site.world.leader().consensus.proposals
    proposals.over_quota = True
    await asyncio.sleep(5)
    proposals.over_quota = False


async def downtime(site):
    site.stop()
    await asyncio.sleep(40)
    await site.start()


async def lost_replies(site):
    for node in site.world.node_ids:
        site.world.clients.sockets.cut(node, "a")
    await asyncio.sleep(40)
    site.cut("a", "heal")


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.parametrize("trouble", [quota, downtime, lost_replies])
@simulated
async def test_a_schedule_and_a_subscription_go_on_after_trouble(site, trouble):
    """It begins just before a commit of each; every due time and every change counts once."""
    db, other, troubles = site.connect("a"), site.connect("b"), []
    queue = kvorum.AsyncQueue(db, "ticks")
    ticks, sums = kvorum.AsyncSchedule(queue, "s", "* * * * * *", catch_up=1000), kvorum.AsyncSubscription(db, "s", "n")

    async def add(tr, change):
        tr.add("sum", change.value or 0)
        if change.value and not troubles:
            troubles.append(asyncio.create_task(trouble(site)))
            await asyncio.sleep(0)

    await ticks.tick()
    begun = job_clock.wall()
    runs = asyncio.gather(ticks.run(), sums.run(add))
    await other.set(("n", 1), 1)
    await site.until(lambda: troubles)
    await troubles[0]
    await other.set(("n", 2), 10)
    await asyncio.sleep(25.5 - job_clock.wall() % 1)
    ticks.stop()
    sums.stop()
    await runs
    assert await other.get("sum") == 11
    assert (await queue.stats()).waiting == int(job_clock.wall()) - int(begun)


@simulated
async def test_large_values_are_caught_up_with_in_several_commits(site, monkeypatch):
    """In one they could be too large, at every attempt."""
    monkeypatch.setattr(schedule, "COMMIT_BYTES", 25)
    db = site.connect("a")
    queue = kvorum.AsyncQueue(db, "ticks")
    ticks, now = kvorum.AsyncSchedule(queue, "s", "* * * * *", "12345678", catch_up=7), job_clock.wall()
    await ticks.tick()
    monkeypatch.setattr(job_clock, "wall", lambda: now + 3600)
    async with db.watch((jobs.QUEUES, "ticks", "schedule")) as marks:
        following = await ticks.tick()
        assert [following - (await anext(marks)).value["last"] for _ in range(3)] == [300, 120, 60]
    assert (await queue.stats()).waiting == 7


@pytest.mark.slow
@simulated
async def test_an_observer_that_must_read_anew_outlasts_an_outage(site):
    """History may end while the cluster is down; here a large clear has the same effect."""
    db = site.connect("a")
    leaders = kvorum.AsyncElection(db, "boss").observe()
    assert await anext(leaders) is None
    async with db.client.transaction() as tr:
        for number in range(1001):
            tr.set(b"\xf0%d" % number, b"", family="kvorum.locks")
    async with db.client.transaction() as tr:
        tr.clear_range(b"", None, family="kvorum.locks")
    following = asyncio.ensure_future(anext(leaders))
    read = db.client.run

    async def after_a_crash(step):
        del db.client.run
        site.stop()
        return await read(step)

    db.client.run = after_a_crash
    await asyncio.sleep(40)
    assert site.world.leader() is None
    await site.start()
    async with kvorum.AsyncElection(site.connect("b"), "boss").leading("b"):
        assert (await following).value == "b"
    await leaders.aclose()
