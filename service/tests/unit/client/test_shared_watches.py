"""The watches of one program share a connection, on three real nodes and virtual time."""

from __future__ import annotations

import asyncio

import pytest

import kvorum
from kvorum_client import FutureVersionError, InvalidRequestError, WatchRange
from kvorum_client._connections import watching
from kvorum_client._connections.pool import NodePool
from tests.unit.database.simulation import simulated


@pytest.fixture
def dials(monkeypatch):
    """The address of each dial for watches."""
    made, connect = [], NodePool.connect
    monkeypatch.setattr(NodePool, "connect", lambda pool, end: made.append(pool.endpoint) or connect(pool, end))
    return made


async def follow(db, count):
    """Start a watch for each of some keys; gives the lists that their values go to, and the tasks."""

    async def read(number):
        async for change in db.watch(("inbox", number)):
            seen[number].append(change.value)

    seen = [[] for _ in range(count)]
    tasks = [asyncio.create_task(read(number)) for number in range(count)]
    await asyncio.sleep(0.5)
    return seen, tasks


def connections(db):
    return [each for pool in db.client.caller.nodes.pools.values() for each in pool.watches]


@pytest.mark.slow
@simulated
async def test_many_watches_dial_as_one_also_in_an_outage(site, dials):
    """Each gets its own changes, once."""
    db = site.connect("web")
    seen, _tasks = await follow(db, 120)
    await db.set_many({("inbox", number): number for number in range(120)})
    await site.until(lambda: all(seen))
    assert len(dials) == 1

    site.stop()
    await asyncio.sleep(4)
    await site.start()
    await db.set_many({("inbox", number): "after" for number in range(120)})
    await asyncio.sleep(3)
    assert seen == [[number, "after"] for number in range(120)]
    assert len(dials) < 25
    assert len(connections(db)) == 1


@pytest.mark.slow
@simulated
async def test_unread_old_and_refused_watches_leave_the_others_alone(site, dials):
    """The unread watch holds two replies, and loses nothing."""
    db = site.connect("web")
    (seen,), _tasks = await follow(db, 1)
    slow = await db.watch("inbox").__aenter__()
    start = slow.version
    for number in range(20):
        await db.set(("inbox", 0), number)
        if not number:
            await anext(slow)
    with pytest.raises(InvalidRequestError):
        await anext(db.client.watch(ranges=[WatchRange()] * 101))
    await site.until(lambda: len(seen) == 20, within_s=0.5)

    old = db.watch("inbox", from_version=start)
    assert [(await anext(old)).value for _ in range(20)] == seen == [*range(20)]
    assert [(await anext(slow)).value for _ in range(19)] == seen[1:]
    assert len(dials) == 1

    with pytest.raises(FutureVersionError):  # this watch tries other nodes
        await db.client.watch().poll([WatchRange()], 2**60, 0.1)
    await db.set(("inbox", 0), 20)
    await site.until(lambda: seen == [*range(21)], within_s=0.5)


@pytest.mark.slow
@simulated
async def test_closed_watches_leave_no_calls_and_at_last_no_connection(site, dials, monkeypatch):
    """Also if the first of them are closed before the connection stands."""
    monkeypatch.setattr(watching, "IDLE_S", 1)
    db = site.connect("web")
    version = await db.client.get_read_version()
    for number in range(50):
        async with db.watch(number, from_version=version) as changes:
            with pytest.raises(TimeoutError):
                await changes.next(number / 2000)
    await asyncio.sleep(0.5)
    (connection,) = connections(db)
    assert (len(dials), len(connection._replies)) == (1, 1)

    await site.until(lambda: not connections(db), within_s=15)


@pytest.mark.slow
@simulated
async def test_waiters_for_locks_share_a_connection(site, dials):
    """It also serves each later wait."""

    async def take_turns(name):
        for _ in range(3):
            async with db.lock(name):
                await asyncio.sleep(0.1)

    db = site.connect("web")
    await asyncio.gather(*(take_turns(number % 3) for number in range(9)))
    assert len(dials) == 1


@simulated
async def test_watches_leave_a_connection_that_alone_is_dead(site):
    """As when a NAT has forgotten it."""
    db = site.connect("web")
    seen, _tasks = await follow(db, 2)
    connections(db)[0].data_received = lambda _: None
    await db.set_many({("inbox", 0): 1, ("inbox", 1): 1})

    await site.until(lambda: seen == [[1], [1]], within_s=13)


@simulated
async def test_closing_the_client_ends_watches_that_wait_for_the_dial(site):
    """With the client's error, and not as if they were cancelled."""
    db = site.connect("web")
    site.cut("web")
    waiting = asyncio.gather(*(anext(db.watch(from_version=1)) for _ in range(2)), return_exceptions=True)
    await asyncio.sleep(0.1)
    await db.close()

    assert [type(each) for each in await waiting] == [kvorum.ClientClosedError] * 2
