"""Watches, feeds and subscriptions hear of each key that a large clear deletes. On simulated nodes."""

from __future__ import annotations

import asyncio
import contextlib
import random

import pytest

import kvorum
from kvorum.statemachine.commits import clearing
from kvorum.statemachine.expiry import expiry
from kvorum.thrift.adapter import batches
from kvorum_client.database.watches import cleared_keys, commit_reader
from tests.unit.database.copies import Copy, fill
from tests.unit.database.simulation import simulated

pytestmark = pytest.mark.slow
PART = 10
END = "k", "end"


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(clearing, "TOMBSTONES_MAX", 3)
    monkeypatch.setattr(batches, "LISTED_KEYS_MAX", PART // 2)
    monkeypatch.setattr(cleared_keys, "PART_KEYS", PART)
    monkeypatch.setattr(commit_reader, "PAGE_PAIRS", 7)


async def heard(changes):
    """The keys' numbers and values, up to a pause."""
    told = []
    while True:
        try:
            change = await changes.next(timeout=20)
        except TimeoutError:
            return told
        assert not change.cleared
        told.append((change.key[-1], change.value))


@pytest.mark.parametrize("count", [8, PART, 35])
@pytest.mark.parametrize("initial", [False, True])
@simulated
async def test_watch_gets_one_change_for_each_key(site, initial, count):
    """Clears overlap, reach beyond the watched keys, and their commit writes among them."""
    db = site.connect("program")
    await fill(db, count)
    await db.set_many({("j", 1): 1, ("l", 1): 1})

    async def replace(tr):
        tr.clear(end=("k", 6))
        tr.clear(begin=("k", 2))
        tr.set(("k", 4), "new")
        tr.delete(("k", 5))

    async with db.watch("k", initial=initial) as changes:
        await heard(changes)
        await db.set(("k", 0), "before")
        await db.run(replace)
        await db.set(("k", 0), "after")
        cleared = [(number, "new" if number == 4 else None) for number in range(count)]
        assert await heard(changes) == [(0, "before"), *cleared, (0, "after")]


@simulated
async def test_watch_holds_few_parts_and_its_version_stays_before_the_clear(site):
    """So a watch that resumes there misses no key. An outage between two parts loses none either."""
    db = site.connect("program")
    await fill(db, 300)
    async with db.watch("k") as changes:
        await db.clear("k")
        first = [(await anext(changes)).key[1] for _ in range(PART)]
        await asyncio.sleep(5)
        version = changes.version
        site.cut("program")
        held = await heard(changes)
        assert len(held) < 200
        site.cut("program", "heal")
        await db.ping()
        assert first + [number for number, _ in held + await heard(changes)] == [*range(300)]
    assert len(await heard(db.watch("k", from_version=version))) == 300


@simulated
async def test_watch_counts_the_changes_beyond_its_version_across_parts(site):
    """A program that resumes at the version skips so many."""
    db = site.connect("program")
    await fill(db, 4 * PART)
    async with db.watch("k") as changes:
        await db.clear("k")
        counts = []
        for _ in range(4 * PART):
            await anext(changes)
            counts.append(changes.beyond)
    assert counts == [*range(1, 4 * PART), 0]


@simulated
async def test_expired_keys_that_a_clear_takes_from_a_backlog_are_deleted(site, monkeypatch):
    """No read shows them any more, and their own deletes never come."""
    monkeypatch.setattr(expiry, "DUE_KEYS_MAX", 1)
    db, copy = site.connect("program"), Copy()
    await db.set_many({("j", number): 0 for number in range(400)} | {("k", number): 0 for number in range(9)}, ttl=5)
    feed = copy.feed(db)
    while (await copy.step(feed)).loading:
        pass
    while await db.exists(("k", 8)):
        await asyncio.sleep(0.05)
    await db.clear("k")
    while not (changes := (await copy.step(feed)).changes):
        pass
    assert [(change.value, change.expired) for change in changes] == [(None, False)] * 9
    assert (copy.pairs, copy.starts) == ({}, 1)


async def churn(db, chance, states):
    """Refill and clear keys at random, and note each state."""

    async def replace(tr):
        low = chance.randrange(60)
        tr.clear("k", begin=("k", low), end=("k", low + chance.randrange(1, 40)))
        tr.set(("k", chance.randrange(99)), "kept")

    for round_ in range(12):
        low = chance.randrange(60)
        await db.set_many({("k", number): f"round {round_}" for number in range(low, low + chance.randrange(1, 40))})
        states.append({key: value async for key, value in db.items("k")})
        await db.run(replace)
        states.append({key: value async for key, value in db.items("k")})
        await asyncio.sleep(chance.choice([0, 0.3]))
    states.append(states[-1] | {END: 1})
    await db.set(END, 1)


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("seed", range(4))
@simulated
async def test_feed_beside_clears_shows_only_states_of_the_store(site, seed):
    """It never starts over, also if a new feed goes on from within a page or a clear."""
    db, copy, chance = site.connect("program"), Copy(), random.Random(seed)
    await fill(db, 80)
    states, shown = [{("k", number): number for number in range(80)}], []
    writing, feed = asyncio.create_task(churn(site.connect("writer"), random.Random(seed), states)), copy.feed(db)
    while not shown or END not in shown[-1]:
        if not (await copy.step(feed)).loading:
            shown.append(copy.pairs.copy())
        if chance.random() < 0.4:
            feed.close()
            feed = copy.feed(db)
        await asyncio.sleep(chance.choice([0, 0.1]))
    await writing
    assert all(state in states for state in shown)
    assert copy.starts == 1


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("seed", range(4))
@simulated
async def test_subscription_beside_clears_handles_each_change_once(site, seed):
    """Its handler fails at random, and each run goes on from within a page or a clear."""
    db, chance, states = site.connect("program"), random.Random(seed), []
    await fill(db, 80)

    async def handle(tr, change):
        if chance.random() < 0.02:
            raise ZeroDivisionError
        if change.cleared:
            tr.increment("starts")
        elif change.value is None:
            assert await tr.remove(("copy", change.key[1]))
        else:
            assert change.value == "kept" or await tr.get(("copy", change.key[1])) != change.value
            tr.set(("copy", change.key[1]), change.value)
        if change.key == END:
            subscription.stop()

    writing = asyncio.create_task(churn(site.connect("writer"), random.Random(seed), states))
    while not await db.exists(("copy", "end")):
        subscription = kvorum.AsyncSubscription(db, "copy", "k", batch=3)
        with contextlib.suppress(ZeroDivisionError):
            await subscription.run(handle)
    await writing
    assert {("k", key[1]): value async for key, value in db.items("copy")} == states[-1]
    assert await db.get("starts") == 1
