"""Semaphores and elections, on a database in memory."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

import kvorum
from tests.support.limits import _patient_client  # noqa: F401 - a fixture


async def until_places(db, count):
    while await db.client.count(family="kvorum.locks") != count:
        await asyncio.sleep(0.002)


async def revoke_oldest(db):
    await db.client.revoke_lease((await db.client.list_leases())[0].lease_id)


async def test_permits_go_to_waiters_in_their_order_whichever_holder_leaves(kvorum_async_db):
    """Each release admits exactly the next waiter, also that of the oldest holder, who is not its neighbour."""
    db = kvorum_async_db
    semaphore = kvorum.AsyncSemaphore(db, "exports", 3)
    permits, waits = [semaphore.permit() for _ in range(6)], []
    for permit in permits:
        waits.append(asyncio.create_task(permit.acquire()))
        await until_places(db, len(waits))
    await asyncio.gather(*waits[:3])
    assert await permits[0].locked()
    assert not await semaphore.permit().acquire(blocking=False)

    for leaving, entering in ((0, 3), (2, 4), (4, 5)):
        assert not any(wait.done() for wait in waits[entering:])
        await permits[leaving].release()
        assert await waits[entering]

    assert [holder.token for holder in await semaphore.holders()] == [permits[i].token for i in (1, 3, 5)]
    for number in (1, 3, 5):
        await permits[number].release()
        assert not await permits[0].locked()


async def test_a_permit_whose_lease_has_ended_comes_back_and_writes_nothing(kvorum_async_db):
    """The other holder is not disturbed."""
    db = kvorum_async_db
    semaphore = kvorum.AsyncSemaphore(db, "exports", 2)
    dead, alive = semaphore.permit(), semaphore.permit()
    assert await dead.acquire()
    assert await alive.acquire()
    await revoke_oldest(db)

    async def write(tr, permit):
        await permit.confirm(tr)
        tr.add("writes")

    async with semaphore.permit(timeout=0):
        await db.run(lambda tr: write(tr, alive))
        with pytest.raises(kvorum.LeaseLostError):
            await db.run(lambda tr: write(tr, dead))
    assert await db.get("writes") == 1
    await alive.release()


@pytest.mark.slow
def test_threads_share_a_semaphore(kvorum_db):
    """Two are inside together, and never three."""
    semaphore, inside = kvorum.Semaphore(kvorum_db, "pool", 2), []

    def work(_):
        with semaphore.permit():
            inside.append(kvorum_db.increment("inside"))
            kvorum_db.increment("inside", -1)

    with semaphore.permit(), semaphore.permit(), pytest.raises(TimeoutError, match="all permits"):
        semaphore.permit(timeout=0).__enter__()
    with ThreadPoolExecutor(6) as pool:
        list(pool.map(work, range(30)))
    assert max(inside) <= 2
    assert semaphore.holders() == []


def test_a_lock_a_semaphore_and_an_election_of_one_name_are_three_things(kvorum_db):
    """None of them is among the keys, either."""
    db = kvorum_db
    with db.lock("x"), kvorum.Semaphore(db, "x", 1).permit(timeout=0), kvorum.Election(db, "x").leading(1, timeout=0):
        assert db.count() == 0


@pytest.mark.parametrize("permits", [0, 1001, 2.0, True, "2"])
def test_a_wrong_number_of_permits_is_refused(kvorum_db, permits):
    """The message names the argument."""
    with pytest.raises((TypeError, kvorum.InvalidRequestError), match="permits"):
        kvorum.Semaphore(kvorum_db, "x", permits)


def test_an_observer_hears_of_each_leader_and_each_value_in_order(kvorum_db):
    """A candidate that only waits is no news; a value may be longer than what a lease's grant carries."""
    first, second = kvorum.Election(kvorum_db, "boss"), kvorum.Election(kvorum_db, "boss")
    leaders, long = first.observe(), "b" * 2000
    assert next(leaders) is None

    assert first.campaign({"host": "a"})
    assert not second.campaign("impatient", timeout=0)
    assert (first.is_leader, second.is_leader) == (True, False)
    assert second.leader() == ({"host": "a"}, first.token)
    token = first.token
    first.proclaim("moved")
    with ThreadPoolExecutor() as pool:
        elected = pool.submit(second.campaign, long)
        first.resign()
        assert elected.result()
    later = second.token
    second.resign()

    told = [next(leaders) for _ in range(4)]
    told += [next(leaders)] if told[2] is None else []  # if the second came after the first had gone
    assert [each for each in told if each] == [({"host": "a"}, token), ("moved", token), (long, later)]
    assert told[-1] is None
    assert later > token


def test_only_the_leader_writes_proclaims_and_resigns(kvorum_db):
    """Before its campaign and after it, a candidate is refused."""
    election = kvorum.Election(kvorum_db, "boss")

    def write(tr):
        election.confirm(tr)
        tr.add("writes")

    for _ in range(2):
        with pytest.raises(kvorum.LeaseLostError):
            kvorum_db.run(write)
        with pytest.raises(kvorum.LeaseLostError):
            election.proclaim("b")
        with pytest.raises(RuntimeError, match="not elected"):
            election.resign()
        with election.leading("a"):
            kvorum_db.run(write)
            with pytest.raises(RuntimeError, match="resign first"):
                election.campaign("again")
    assert kvorum_db.get("writes") == 2
    assert election.leader() is None


def test_a_semaphore_is_locked_once_no_permit_is_left(kvorum_db):
    """Without asyncio too."""
    semaphore = kvorum.Semaphore(kvorum_db, "exports", 2)
    with semaphore.permit() as first:
        assert not first.locked()
        with semaphore.permit():
            assert first.locked()
