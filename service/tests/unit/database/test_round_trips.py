"""How many requests the calls of `AsyncDatabase` take, and that they promise the same; on simulated nodes."""

from __future__ import annotations

import asyncio

import pytest

import kvorum
from kvorum_client import CounterOverflowError
from tests.unit.database.simulation import connect, simulated


def replies(site, name, how):
    for node in site.world.node_ids:
        getattr(site.world.clients.sockets, how)(node, name)


FIRST_READS = {
    "get": lambda tr: tr.get(("k", 1)),
    "getMany": lambda tr: tr.get_many([("k", 1), ("k", 2)]),
    "getRange": lambda tr: tr.items("k"),
    "getKeys": lambda tr: tr.keys("k"),
}


@simulated
async def test_first_read_brings_the_version_and_its_conflicts_count(site):
    """Whichever kind it is: later reads show its moment, and the commit fails if others wrote since."""
    (db, counter), (other, _) = await connect(site, "A"), await connect(site, "B")
    for method, read in FIRST_READS.items():
        seen = []

        async def body(tr, read=read, seen=seen):
            await read(tr)
            if not seen:
                await other.set_many({("k", 1): 1, "later": "after"})
            seen.append(await tr.snapshot.get("later"))
            tr.set("out", 1)

        await other.set("later", "before")
        assert await counter.of(db.run(body)) == [method, "snapshotGet", "atomicCommit"] * 2
        assert seen == ["before", "after"]


@pytest.mark.slow
@simulated
async def test_first_reads_at_once_show_one_moment(site):
    """Those that a write has come between ask again."""
    (db, counter), (other, _) = await connect(site, "A"), await connect(site, "B")

    async def write():
        while True:
            await other.add("n")

    async def read(tr, after_s):
        await asyncio.sleep(after_s)
        return await tr.get("n")

    async def body(tr):
        assert len(set(await asyncio.gather(*(read(tr, number * 0.0002) for number in range(10))))) == 1

    writers = [asyncio.create_task(write()) for _ in range(8)]
    requests = [len(await counter.of(db.run(body))) for _ in range(10)]
    for writer in writers:
        writer.cancel()
    assert max(requests) > 10


@simulated
async def test_add_is_one_request_and_is_exact(site):
    """It keeps the time to live, and writes nothing if a key holds something else or would overflow."""
    db, counter = await connect(site, "A")
    looks_like_json = int.from_bytes(b"10000000", "little")
    await db.set_many({"n": looks_like_json - 1, "full": 2**63 - 1, "text": "123456", "float": 1.5}, ttl=60)
    assert await counter.of(db.add("n")) == ["atomicCommit"]
    assert (await db.get("n"), await db.ttl("n") <= 60.5) == (looks_like_json, True)
    with pytest.raises(CounterOverflowError):
        await db.add("full")

    async def count(tr, keys):
        tr.set("beside", keys)
        for key in keys:
            tr.add(key, 2)

    assert await counter.of(db.run(lambda tr: count(tr, ["a", "b", "a"]))) == ["atomicCommit"]
    for key in ("text", "float"):
        with pytest.raises(TypeError, match=f"key '{key}': .* no counter"):
            await db.run(lambda tr, key=key: count(tr, ["a", key]))
    assert await db.get_many(["a", "b", "text", "beside"]) == [4, 2, "123456", ["a", "b", "a"]]


@simulated
async def test_transaction_takes_any_number_of_additions(site):
    """In one request, and the last ones follow the same rules as the first."""
    db, counter = await connect(site, "A")
    await db.set_many({"timed": 1, "full": 2**63 - 1}, ttl=60)

    async def count(tr, last):
        for number in range(100):
            tr.add(number, number)
        tr.increment("new", ttl=30)
        tr.add(last)

    assert await counter.of(db.run(lambda tr: count(tr, "timed"))) == ["atomicCommit"]
    with pytest.raises(CounterOverflowError):
        await db.run(lambda tr: count(tr, "full"))
    assert await db.get_many([*range(100), "timed", "new"]) == [*range(100), 2, 1]
    assert [await db.ttl("timed"), await db.ttl("new")] == pytest.approx([60, 30], abs=1)


@pytest.mark.slow
@simulated
async def test_free_lock_is_two_requests_and_no_task(site):
    """Also if many have held it before."""
    db, counter = await connect(site, "A")
    tokens = []

    async def hold():
        async with db.lock("job") as lock:
            tokens.append(lock.token)
            assert not [task for task in asyncio.all_tasks() if "Renewal" in repr(task)]

    for _ in range(60):
        assert await counter.of(hold()) == ["grantLease", "revokeLease"]
    assert tokens == sorted(set(tokens))
    assert not await site.queue()


@pytest.mark.slow
@simulated
async def test_both_ways_to_join_share_a_lock(site):
    """A client whose writes have no identity joins with a transaction, as those of 0.2.0 do."""
    programs = [await connect(site, f"P{number}", exactly_once=bool(number % 2)) for number in range(4)]
    tokens = []

    async def work(db):
        for _ in range(10):
            async with db.lock("job") as lock:
                tokens.append(lock.token)
                assert (await lock.holder()).token == tokens[-1] == lock.token

    await asyncio.gather(*(work(db) for db, _ in programs))
    assert tokens == sorted(set(tokens))
    assert ["atomicCommit" in counter.methods for _, counter in programs] == [True, False, True, False]


@pytest.mark.slow
@simulated
async def test_lost_replies_add_once_and_join_once(site):
    """They are lost for longer than a call of the lock waits."""
    db, _ = await connect(site, "A", timeout_s=12)
    lock = db.lock("job", ttl=300)
    for call, lost_s in ((db.add("n"), 7), (lock.acquire(), 20)):
        replies(site, "A", "cut")
        task = asyncio.create_task(call)
        await asyncio.sleep(lost_s)
        assert not task.done()
        replies(site, "A", "heal")
        await task
    assert (await db.get("n"), len(await site.queue()), len(await db.client.list_leases())) == (1, 1, 1)
    assert (await lock.holder()).token == lock.token


@pytest.mark.slow
@simulated
async def test_program_that_gives_up_before_the_reply_leaves_no_place(site):
    """It does not know its lease yet. Its further tries meanwhile leave no more requests to be undone."""
    db, _ = await connect(site, "A")
    replies(site, "A", "cut")
    for _ in range(3):
        with pytest.raises(TimeoutError):
            await db.lock("job", ttl=300).acquire(timeout=2)
    assert len(await site.queue()) == 1
    replies(site, "A", "heal")
    await asyncio.sleep(20)
    assert not await site.queue()


@pytest.mark.slow
@simulated
async def test_acquired_lock_is_renewed_and_stays_lost(site):
    """It belongs to no task that could be cancelled."""
    db, _ = await connect(site, "A")
    lock = db.lock("job", ttl=3)
    await lock.acquire()
    await asyncio.sleep(10)
    assert not lock.lost
    site.stop()
    await asyncio.sleep(3)
    assert lock.lost
    await site.start()
    await asyncio.sleep(10)
    assert lock.lost
    assert not await site.queue()
    with pytest.raises(kvorum.LeaseLostError, match="not renewed"):
        await lock.release()
