from __future__ import annotations

import asyncio
import threading

import pytest

import kvorum
from kvorum_client.recipes import subscription as module


def follow(db, until, start="item", fail_at=None, **options):
    """Run a subscription that logs its changes in the database; returns what this run has added to that log."""
    subscription, before = kvorum.Subscription(db, "log", start, **options), db.get("log", [])

    def handle(tr, change):
        assert threading.current_thread() is threading.main_thread()
        tr.set("log", [*tr.get("log", []), "cleared" if change.cleared else change.value])
        if fail_at is not None and change.value == fail_at:
            raise ZeroDivisionError
        if change.value == until:
            subscription.stop()

    subscription.run(handle)
    return db.get("log")[len(before) :]


def test_a_subscription_goes_on_where_its_last_commit_ended(kvorum_db):
    """Also in the middle of a commit, and after a handler has failed; deletions come too."""
    db = kvorum_db
    db.set_many({("item", 1): "a", ("item", 2): "b"})
    assert follow(db, "b") == ["a", "b"]

    db.delete(("item", 1))
    db.set_many({("item", number): number for number in range(3, 9)})
    assert follow(db, 3, batch=1) == [None, 3]
    with pytest.raises(ZeroDivisionError):
        follow(db, 8, fail_at=7, batch=2)
    assert follow(db, 8) == [6, 7, 8]
    assert db.get("log") == ["a", "b", None, 3, 4, 5, 6, 7, 8]


def test_a_copy_that_is_half_made_or_of_other_keys_is_made_anew(kvorum_db):
    """The handler is told to forget it first."""
    db = kvorum_db
    db.set_many({("item", 1): "a", ("item", 2): "b", ("other", 1): "c"})
    assert follow(db, "a", batch=1) == ["a"]
    assert follow(db, "b") == ["cleared", "a", "b"]
    assert follow(db, "c", start="other") == ["cleared", "c"]


async def test_a_replica_that_has_lost_its_turn_commits_nothing_more(kvorum_async_db):
    """The one that stood by takes over, and each change counts once."""
    db, taken_over = kvorum_async_db, asyncio.Event()
    slow, other = (kvorum.AsyncSubscription(db, "sum", "item") for _ in range(2))
    runs = []

    async def add(tr, change):
        tr.add("sum", change.value)

    async def take_over(tr, change):
        await add(tr, change)
        taken_over.set()

    async def stall(tr, change):
        await add(tr, change)
        await db.client.revoke_lease((await db.client.list_leases())[0].lease_id)
        runs.append(asyncio.create_task(other.run(take_over)))
        await taken_over.wait()

    async with db.watch("sum") as sums:
        await db.set(("item", 1), 1)
        runs.append(asyncio.create_task(slow.run(stall)))
        assert (await anext(sums)).value == 1
        await db.set(("item", 2), 10)
        assert (await anext(sums)).value == 11
    slow.stop()
    other.stop()
    await asyncio.gather(*runs)
    assert await db.get("sum") == 11
    assert await db.client.list_leases() == []


async def test_the_position_moves_while_nothing_changes(kvorum_async_db, monkeypatch):
    """Else it would be older than the history at the next start. Cancelling the run frees its place."""
    monkeypatch.setattr(module, "IDLE_S", 0.01)
    monkeypatch.setattr("kvorum_client.watch.WAIT_S", 0.01)
    db, positions = kvorum_async_db, set()
    async with db.client.watch(family=module.FAMILY) as watch:
        run = asyncio.create_task(kvorum.AsyncSubscription(db, "idle").run(pytest.fail))
        while len(positions) < 3:
            positions.add((await anext(watch)).value)
    run.cancel()
    await asyncio.wait([run])
    assert run.cancelled()
    assert await db.client.list_leases() == []
