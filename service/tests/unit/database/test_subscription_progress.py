"""A subscription gets on beside a busy key, and with a handler that is slow. On simulated nodes."""

from __future__ import annotations

import asyncio
import itertools

import pytest

import kvorum
from kvorum_client.database.watches import commit_reader
from tests.unit.database.copies import RETENTION_S, fill, short_retention  # noqa: F401 - a fixture
from tests.unit.database.simulation import simulated

pytestmark = pytest.mark.slow


async def priced(site, sizes, disturbs):
    """Handle commits of these sizes. Returns the sizes of the transactions that committed, and the seconds."""
    db, other, calls = site.connect("program"), site.connect("other"), itertools.count(1)
    subscription = kvorum.AsyncSubscription(db, "prices", "k", batch=1)

    async def price(tr, change):
        if change.cleared:
            return
        tr.increment(("handled", await tr.client.get_read_version()))
        await tr.get("rate")
        await asyncio.sleep(0.2)
        if disturbs(next(calls)):
            await other.increment("rate")

    running = asyncio.create_task(subscription.run(price))
    await asyncio.sleep(1)
    began = site.world.now()
    for size in sizes:
        await fill(other, size)
    while sum(handled := [count async for _, count in other.items("handled")]) < sum(sizes):
        assert site.world.now() - began < 600
        await asyncio.sleep(2)
    subscription.stop()
    await running
    return handled, site.world.now() - began


@simulated
async def test_commit_that_conflicts_until_its_timeout_is_split(site):
    """Each change counts once. The next such commits do not wait for that timeout again."""
    handled, seconds = await priced(site, [6] * 3, lambda call: call % 5 == 0)
    assert sum(handled) == 18
    assert 60 < seconds < 150


@simulated
async def test_split_goes_straight_to_the_size_of_a_batch(site, caplog):
    """Eight tries for each half would take another minute. The log names the busy key."""
    handled, seconds = await priced(site, [40], lambda call: call % 5 == 0)
    assert (sum(handled), seconds < 110) == (40, True)
    assert "splits a commit of 40 changes" in caplog.text
    assert "rate" in caplog.text


@simulated
async def test_commit_that_conflicts_for_less_stays_whole(site):
    """It takes more tries than a batch would get."""
    handled, _ = await priced(site, [6], lambda call: call < 20 * 6)
    assert handled == [6]


@pytest.mark.usefixtures("short_retention")
@simulated
async def test_existing_keys_may_take_longer_than_the_history_reaches(site, monkeypatch):
    """Also each page of them, while a key changes that the handler has had."""
    monkeypatch.setattr(commit_reader, "PAGE_PAIRS", 6)
    db, other, told = site.connect("program"), site.connect("other"), []
    await fill(db, 18)
    subscription = kvorum.AsyncSubscription(db, "slow", "k", batch=1)

    async def handle(tr, change):
        told.append("cleared" if change.cleared else change.value)
        assert told.count("cleared") == 1
        if type(change.value) is int:
            await other.set(("k", 0), "changed")
            await asyncio.sleep(RETENTION_S / 2)
        if change.value == 17:
            subscription.stop()

    await subscription.run(handle)
    assert [each for each in told if each != "changed"] == ["cleared", *range(18)]
    assert "changed" in told
