"""Feeds and mirrors show only states that writers allow, although the deletion of expired keys lags."""

from __future__ import annotations

import asyncio

import pytest

from kvorum.statemachine.expiry import expiry
from kvorum_client.backends._messages.topics import Topics
from tests.unit.database.simulation import connect, simulated

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _slow_deletion(monkeypatch):
    monkeypatch.setattr(expiry, "DUE_KEYS_MAX", 2)


async def expire_behind_a_backlog(site, db, pairs):
    await db.set_many({("visit", number): 0 for number in range(150)}, ttl=1)
    await db.set_many(pairs, ttl=1)
    await site.until(lambda: site.world.leader().executor.get(b"", db.space.pack(next(iter(pairs)))) is None)
    assert is_lagging(site)


def is_lagging(site):
    return site.world.leader().executor.lifetimes.deadlines > 20


async def admit_by_count(db):
    async def admit(tr):
        if await tr.count(("club", "guest")) == 0:
            tr.set(("club", "guest", "bo"), 1)

    await db.run(admit)


async def admit_by_key(db):
    async def admit(tr):
        if await tr.get(("club", "door")) is None:
            tr.set(("club", "guest", "bo"), 1)

    await db.run(admit)


async def admit_by_condition(db):
    if await db.set_if_absent(("club", "door"), 1):
        await db.set(("club", "guest", "bo"), 1)


async def admit_by_counter(db):
    if await db.increment(("club", "door")) == 1:
        await db.set(("club", "guest", "bo"), 1)


@pytest.mark.essential(cases=1)
@pytest.mark.parametrize("admit", [admit_by_count, admit_by_key, admit_by_condition, admit_by_counter])
@simulated
async def test_feed_loses_the_expired_guest_before_it_gets_the_next_one(site, admit):
    """The program notices only a delay."""
    db, guests, states = site.connect("A"), set(), []
    async with db.commits(("club", "guest")) as feed:
        await anext(feed)
        await expire_behind_a_backlog(site, db, {("club", "door"): 1, ("club", "guest", "ana"): 1})
        await admit(db)
        while "bo" not in guests:
            for change in (await anext(feed)).changes:
                (guests.discard if change.value is None else guests.add)(change.key[-1])
                states.append({*guests})

    assert states == [{"ana"}, set(), {"bo"}]


@simulated
async def test_other_calls_of_a_client_go_on_while_one_waits(site):
    """None of them waits for the pause between two attempts."""
    db = site.connect("A")
    await expire_behind_a_backlog(site, db, {"counter": 7})
    waiting, waits_s = asyncio.create_task(db.increment("counter")), []
    while is_lagging(site):
        began = site.world.now()
        await db.increment("other")
        waits_s.append(site.world.now() - began)
        assert not waiting.done()

    assert await waiting == 1
    assert max(waits_s) < 0.1


@simulated
async def test_websocket_messages_do_not_wait_for_their_expired_counter(site):
    """It counts the bytes of a minute."""
    db = site.connect("A")
    await expire_behind_a_backlog(site, db, {"spent": 7})
    assert await Topics(db, 60, 1000).post(lambda batch: batch.cast(("all",), b"news"), 4)
    assert is_lagging(site)
    assert 4 < await db.get("spent") < 1000


@simulated
async def test_refreshed_mirror_has_no_key_that_reads_miss(site):
    """A mirror whose own keys have not expired is not loaded again."""
    db, counter = await connect(site, "A")
    await db.set_many({("pass", "bo"): 1, ("flag", "new"): 1})
    async with db.mirror("pass") as passes, db.mirror("flag") as flags:
        await expire_behind_a_backlog(site, db, {("pass", "ana"): 1})
        assert ("pass", "ana") in passes

        await passes.refresh()
        assert [*passes] == [("pass", "bo")]
        assert "snapshotGetRange" not in await counter.of(flags.refresh())
        assert is_lagging(site)
        await db.set(("pass", "cy"), 1)
        await site.until(lambda: [*passes] == [("pass", "bo"), ("pass", "cy")])
