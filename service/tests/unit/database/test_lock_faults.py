"""Locks of the real `AsyncDatabase` in outages and with revoked leases, on three simulated nodes and virtual time."""

from __future__ import annotations

import asyncio
import contextlib
import gc

import pytest

import kvorum
from tests.support.garbage import manual_collections
from tests.unit.database.simulation import simulated


async def awaited(tr, lock):
    await lock.confirm(tr)
    tr.set("k", 1)


async def not_awaited(tr, lock):
    with manual_collections():
        cycle = [lock.confirm(tr)]
        cycle.append(cycle)
        del cycle
        gc.collect(0)  # Python must not warn of it either
    tr.set("k", 1)


async def caught(tr, lock):
    with contextlib.suppress(kvorum.LeaseLostError):
        await lock.confirm(tr)
    tr.set("k", 1)


async def in_a_task(tr, lock):
    tr.set("k", 1)
    await asyncio.create_task(lock.confirm(tr))


@pytest.mark.parametrize("write", [awaited, not_awaited, caught, in_a_task])
@simulated
async def test_confirm_lets_only_the_holder_write(site, write):
    """Not before it asks, not while it waits, and not after its lease was revoked."""
    db = site.connect("B")
    lock = db.lock("job", ttl=60)

    async def refused():
        with pytest.raises(kvorum.LeaseLostError) as error:
            await db.run(lambda tr: write(tr, lock))
        assert error.value.outcome_known
        assert await db.get("k") is None

    async def campaign():
        async with lock:
            await db.run(lambda tr: write(tr, lock))
            assert await db.get("k") == 1
            await db.delete("k")
            await db.client.revoke_lease((await db.client.list_leases())[-1].lease_id)
            await refused()

    await refused()
    holder = await site.ask("A")
    candidate = asyncio.create_task(campaign())
    await asyncio.sleep(1)
    assert (len(await site.queue()), lock.token) == (2, 0)
    await refused()
    holder.cancel()
    with pytest.raises(kvorum.LeaseLostError, match="before its block did"):
        await candidate


@simulated
async def test_lock_lost_between_confirm_and_commit_writes_nothing(site):
    """The commit conflicts, and the next attempt is told."""
    db = site.connect("A")
    lock = await db.lock("job", ttl=60).__aenter__()

    async def write(tr):
        await awaited(tr, lock)
        await db.client.revoke_lease((await db.client.list_leases())[0].lease_id)

    with pytest.raises(kvorum.LeaseLostError):
        await db.run(write)
    assert await db.get("k") is None


@pytest.mark.slow
@pytest.mark.parametrize("noticed_s", [0, 25], ids=["before its next renewal", "after it"])
@simulated
async def test_waiter_whose_lease_is_revoked_joins_again_at_the_end(site, noticed_s):
    """It does not enter beside the one that stood behind it."""
    first, _, third = [await site.ask(name, ttl=60) for name in "ABC"]
    operator = site.connect("operator").client
    await operator.revoke_lease((await operator.list_leases())[1].lease_id)
    await asyncio.sleep(noticed_s)
    first.cancel()
    await asyncio.sleep(3)
    assert site.entered == ["A", "C"]
    third.cancel()
    await site.until(lambda: site.entered == ["A", "C", "B"], 2)


@pytest.mark.slow
@simulated
async def test_waiters_outlast_an_outage_and_keep_their_order(site, caplog):
    """It lasts longer than their leases and their calls; one of them begins to ask in it."""
    tasks = {name: await site.ask(name) for name in "ABC"}
    site.stop()
    tasks["D"] = await site.ask("D")
    await asyncio.sleep(70)
    assert isinstance(tasks["A"].exception(), kvorum.LeaseLostError)
    assert "a lock waits until the cluster answers" in caplog.text
    await site.start()
    for name in "BCD":
        await site.until(lambda name=name: site.inside == [name], 20)
        await asyncio.sleep(11)
        assert site.inside == [name]
        tasks[name].cancel()


@pytest.mark.slow
@simulated
async def test_waiter_that_was_cut_off_for_longer_than_its_lease_gets_the_lock(site):
    """The cluster has ended its lease meanwhile."""
    holder, _ = await site.ask("A"), await site.ask("B", ttl=3)
    site.cut("B")
    await asyncio.sleep(20)
    assert len(await site.queue()) == 1
    site.cut("B", "heal")
    holder.cancel()
    await site.until(lambda: site.inside == ["B"], 20)


@pytest.mark.parametrize("waits_already", [True, False])
@simulated
async def test_timeout_ends_the_wait_in_an_outage_and_leaves_no_place_behind(site, waits_already):
    """Its lease would get its whole time again, and hold up everybody behind it."""
    await site.ask("A", ttl=120)
    if not waits_already:
        site.stop()
    waiter = await site.ask("B", ttl=120, timeout=2)
    if waits_already:
        site.stop()
    await asyncio.sleep(1.1)
    assert not waiter.done()
    await asyncio.sleep(0.7)
    with pytest.raises(TimeoutError, match="somebody else holds" if waits_already else "cluster did not say"):
        waiter.result()
    await asyncio.sleep(20)
    await site.start()
    await asyncio.sleep(5)
    assert len(await site.queue()) == 1


@simulated
async def test_short_timeouts_get_a_free_lock_and_a_single_try_reports_an_outage(site):
    """A job that skips its work on TimeoutError must not take an outage for another holder."""
    db = site.connect("A")
    for timeout in (0, 1e-9):
        async with db.lock("job", timeout=timeout) as lock:
            assert lock.token
    site.stop()
    with pytest.raises(kvorum.UnavailableError):
        await site.connect("B").lock("job", timeout=0).__aenter__()


@pytest.mark.slow
@simulated
async def test_lock_lost_during_a_commit_does_not_say_that_nothing_was_written(site):
    """The commit arrives, and its reply does not."""
    db = site.connect("A")

    async def pay(tr, lock):
        await awaited(tr, lock)
        for node in site.world.node_ids:
            site.world.clients.sockets.cut(node, "A")

    async def work():
        async with db.lock("job", ttl=3) as lock:
            await db.run(lambda tr: pay(tr, lock))

    with pytest.raises(kvorum.LeaseLostError) as error:
        await work()
    assert (error.value.outcome_known, await site.connect("B").get("k")) == (False, 1)


@pytest.mark.slow
@simulated
async def test_acquire_tells_an_outage_from_a_lock_that_is_taken(site):
    """False would mean that somebody else does the work. Afterwards the same object gets the lock."""
    lock = site.connect("A").lock("job")
    site.stop()
    with pytest.raises(TimeoutError, match="did not say in time"):
        await lock.acquire(timeout=3)
    await site.start()
    assert await lock.acquire(timeout=30)
    await asyncio.sleep(60)
    assert not lock.lost
    await lock.release()
    assert not await site.queue()


@simulated
async def test_acquired_lock_that_is_lost_says_so_and_cancels_nobody(site):
    """It fences until then, and can be taken again afterwards; a cancelled waiter leaves the queue."""
    db = site.connect("A")
    lock = db.lock("job", ttl=1)
    await lock.acquire()
    await db.run(lock.confirm)
    (lease,) = await db.client.list_leases()
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(db.lock("job").acquire(), 0.1)
    await db.client.revoke_lease(lease.lease_id)
    await site.until(lambda: lock.lost)
    with pytest.raises(kvorum.LeaseLostError):
        await db.run(lock.confirm)
    with pytest.raises(kvorum.LeaseLostError):
        await lock.release()
    assert await lock.acquire(timeout=5)
    await lock.release()


@simulated
async def test_a_leader_that_is_deposed_is_cancelled_and_can_stand_again(site):
    """Its proclaimed value ends with its lease."""
    db = site.connect("A")
    election = kvorum.AsyncElection(db, "boss", ttl=1)

    async def lead():
        async with election.leading("a"):
            await election.proclaim("b")
            await db.client.revoke_lease((await db.client.list_leases())[0].lease_id)
            assert await election.leader() is None
            await asyncio.Event().wait()

    with pytest.raises(kvorum.LeaseLostError):
        await lead()
    assert not election.is_leader
    assert await election.campaign("c")
    await election.resign()
