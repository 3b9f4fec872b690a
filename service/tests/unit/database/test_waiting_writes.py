"""Writes that wait for the deletion of expired keys cost the log nothing, and hold up no other write."""

from __future__ import annotations

import asyncio

import pytest

from kvorum.statemachine.expiry import expiry
from kvorum_client import OverloadedError
from kvorum_client._calls import calls, sessions
from tests.unit.database.simulation import simulated

pytestmark = pytest.mark.slow
COUNTERS = [("hits", number) for number in range(12)]


@pytest.fixture(autouse=True)
def _slow_deletion(monkeypatch):
    monkeypatch.setattr(expiry, "DUE_KEYS_MAX", 1)


async def expire_counters(site, db):
    await db.set_many({("visit", number): 0 for number in range(120)}, ttl=1)
    await asyncio.sleep(0.6)
    for key in COUNTERS:
        await db.increment(key, 5, ttl=1)
    await site.until(lambda: leader(site).get(b"", db.space.pack(COUNTERS[-1])) is None)


def leader(site):
    return site.world.leader().executor


async def increment(db, key):
    return await db.increment(key)


async def after_reading_the_key(db, key):
    async def count(tr):
        tr.set(key, counted := await tr.get(key, 0) + 1)
        return counted

    return await db.run(count)


async def after_reading_a_range(db, key):
    async def count(tr):
        tr.set(("seen", *key), counted := await tr.count(("hits",)) + 1)
        return counted

    return await db.run(count)


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("write", [increment, after_reading_the_key, after_reading_a_range])
@simulated
async def test_retries_stay_out_of_the_log(site, write):
    """The state machine refuses each waiting write only once."""
    db = site.connect("program")
    await expire_counters(site, db)
    writes = asyncio.gather(*(write(db, key) for key in COUNTERS))
    await site.until(lambda: leader(site).lifetimes.deadlines < 40)
    assert leader(site).statistics().refusals == len(COUNTERS)

    assert await writes == [1] * len(COUNTERS)


@pytest.mark.parametrize("narrow", ["throttle", "sessions"])
@simulated
async def test_other_writes_pass_those_that_wait(site, monkeypatch, narrow):
    """The client has room for fewer writes than wait."""
    db = site.connect("program")
    await expire_counters(site, db)
    if narrow == "throttle":
        db.client.caller._throttle.refused(OverloadedError("busy"), site.world.now())
    else:
        monkeypatch.setattr(sessions, "OPEN_MAX", 2)
        monkeypatch.setattr(sessions, "WRITES_MAX", 4)
    writes = [asyncio.create_task(db.increment(key)) for key in COUNTERS]
    await site.until(lambda: leader(site).statistics().refusals)

    await db.set("other", 1)
    assert not any(write.done() for write in writes)
    assert await asyncio.gather(*writes) == [1] * len(COUNTERS)


@simulated
async def test_short_backlog_makes_short_waits(site, monkeypatch):
    """The pauses are those of a client with thousands of open writes."""
    monkeypatch.setattr(calls, "_PARKED_PAUSE_S", 1.0)
    db = site.connect("program")
    await db.set_many(dict.fromkeys(COUNTERS, 5), ttl=1)
    await site.until(lambda: leader(site).lifetimes.backlog.clock_ms)
    began = site.world.now()
    writes = asyncio.gather(*(db.increment(key) for key in COUNTERS))
    await site.until(lambda: not leader(site).lifetimes.deadlines)
    backlog_s = site.world.now() - began

    assert await writes == [1] * len(COUNTERS)
    assert leader(site).statistics().refusals
    assert site.world.now() - began < 3 * backlog_s


@simulated
async def test_write_waits_no_longer_once_its_key_is_set(site):
    """The write ends while the backlog still lasts."""
    db = site.connect("program")
    await expire_counters(site, db)
    write = asyncio.create_task(after_reading_the_key(db, COUNTERS[0]))
    await site.until(lambda: leader(site).statistics().refusals)

    await db.set(COUNTERS[0], 7)
    assert await write == 8
    assert leader(site).lifetimes.deadlines > 40


@simulated
async def test_write_that_is_given_up_while_it_waits_never_lands(site):
    """A later write of the same client keeps its value."""
    db = site.connect("program")
    await expire_counters(site, db)
    write = asyncio.create_task(db.increment(COUNTERS[0]))
    await site.until(lambda: leader(site).statistics().refusals)

    write.cancel()
    await db.set(COUNTERS[0], "later")
    await site.until(lambda: not leader(site).lifetimes.deadlines)
    await asyncio.sleep(3)
    assert await db.get(COUNTERS[0]) == "later"
