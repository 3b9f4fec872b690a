"""Increments, conditions, times to live and reads of many keys, through `KvorumClient` on real nodes."""

from __future__ import annotations

import asyncio
import itertools
import math

import pytest

from kvorum_client import CounterOverflowError, InvalidRequestError, KvorumClient, NotACounterError
from kvorum_client.errors import ConflictError
from tests.support.waiting import eventually

YEAR_S = 365 * 24 * 3600


@pytest.fixture
async def client(make_cluster):
    """Of a single node."""
    cluster = make_cluster(1).alone()
    await cluster.serve()
    async with KvorumClient([cluster.nodes[0].endpoint]) as made:
        await made.delete("ready")  # written by the harness
        yield made


async def test_writes_say_what_they_found(client):
    """A refused increment and an unmet condition change nothing."""
    await client.ping()
    assert [await client.increment("n", amount) for amount in (1, -3, 0)] == [1, -2, -2]
    assert [await client.set_if_absent("k", value, family="f") for value in ("", "second")] == [True, False]
    assert [await client.compare_and_set("k", "", value, family="f") for value in ("new", "newer")] == [True, False]
    with pytest.raises(NotACounterError):
        await client.increment("k", family="f")
    with pytest.raises(CounterOverflowError):
        await client.increment("n", -(2**63))
    assert (await client.get("k", family="f"), await client.increment("n")) == (b"new", -1)
    assert await client.compare_and_set("k", "new", None, family="f")
    assert [await client.exists("k", family="f"), await client.exists("n")] == [False, True]
    assert [await client.remove("n"), await client.remove("n")] == [True, False]
    await client.set("a", "")
    assert await client.remove_many(["a", "a", "b"]) == 1
    with pytest.raises(TypeError, match="list of keys"):
        await client.remove_many("abc")


async def test_times_to_live_are_read_kept_changed_and_end(client):
    """From a tenth of a second to ten years; a lease is kept too."""
    assert (await client.ttl("n"), await client.expire("n", 5)) == (None, False)
    await client.increment("n", ttl_s=10 * YEAR_S)
    await client.increment("n", ttl_s=1)
    await client.set("n", "other", keep_ttl=True)
    assert 10 * YEAR_S - 60 < await client.ttl("n") <= 10 * YEAR_S + 0.5
    assert await client.expire("n", None)
    assert await client.ttl("n") == math.inf
    lease = await client.grant_lease(60)
    assert await client.set_if_absent("held", "a", lease=lease)
    assert await client.compare_and_set("held", "a", "b", keep_ttl=True)
    assert await client.ttl("held") == 60
    await client.revoke_lease(lease)
    await client.set("short", "v", ttl_s=0.1)
    await client.expire("n", 0.1)

    async def all_gone():
        return await client.count() == 0

    await eventually(all_gone, "all three keys have ended")
    with pytest.raises(InvalidRequestError, match="ten years"):
        await client.set("k", "v", ttl_s=11 * YEAR_S)


async def test_many_keys_are_read_in_pages(client):
    """More than one request of either kind holds."""
    keys = [b"%0200d" % n for n in range(3000)]
    async with client.transaction() as transaction:
        for key in keys:
            transaction.set(key, key[-4:])
    assert await client.get_many([b"none", *keys]) == [None, *(key[-4:] for key in keys)]
    assert (await client.count(), await client.count(keys[5], keys[8]), await client.count(family="no")) == (3000, 3, 0)
    assert await client.get_keys() == keys
    assert [key async for key in client.scan_keys(limit=2900, reverse=True)] == keys[:99:-1]
    assert await client.transaction().get_keys(reverse=True) == keys[::-1]


async def test_transaction_sees_its_own_writes_and_depends_on_what_it_read(client):
    """But not on what it increments."""
    for key in ("a", "b"):
        await client.increment(key)
    async with client.transaction() as transaction:
        transaction.delete("a")
        transaction.set("c", "")
        transaction.increment("b", 2)
        transaction.increment("d", 7)
        transaction.expire("c", 60)
        values = await transaction.get_many(["a", "b", "c", "e"])
        assert values == [None, (3).to_bytes(8, "little"), b"", None]
        assert [await transaction.exists(key) for key in "abce"] == [False, True, True, False]
        assert (await transaction.get_keys("a", "d"), await transaction.count("c", "d")) == ([b"b", b"c"], 1)
        await client.increment("d")
    assert transaction.incremented == (3, 8)
    assert await client.ttl("c") <= 60.5
    for read in (lambda t: t.exists("x"), lambda t: t.get_many(["w", "x"]), lambda t: t.count("w", "y")):
        transaction = client.transaction()
        await read(transaction)
        transaction.set("y", "")
        await client.set("x", "")
        with pytest.raises(ConflictError):
            await transaction.commit()


@pytest.mark.extended
async def test_answers_stay_exact_under_leader_kills(make_cluster):
    """Each number is returned once; a key that one worker alone sets and removes always answers yes."""
    cluster = make_cluster(patient=False)
    await cluster.serve()
    numbers, stopping = [], asyncio.Event()

    async def count(client):
        while not stopping.is_set():
            numbers.append(await client.increment("counter"))

    async def toggle(client, key):
        for turn in itertools.takewhile(lambda _: not stopping.is_set(), itertools.count()):
            assert await client.set_if_absent(key, str(turn))
            assert await client.remove(key)

    async def progress():
        wanted = len(numbers) + 200

        async def made():
            return len(numbers) > wanted or any(worker.done() for worker in workers)

        await eventually(made, "more increments")

    async with KvorumClient([node.endpoint for node in cluster.nodes], timeout_s=30.0) as client:
        workers = [asyncio.create_task(work) for n in range(8) for work in (count(client), toggle(client, f"k{n}"))]
        for _ in range(3):
            await progress()
            leader = await cluster.leader()
            leader.kill()
            await progress()
            leader.start()
            await eventually(leader.accepts, "the killed node listens again")
        stopping.set()
        await asyncio.gather(*workers)
        assert sorted(numbers) == list(range(1, len(numbers) + 1))
        assert await client.increment("counter", 0) == len(numbers)
    await cluster.same_state()
