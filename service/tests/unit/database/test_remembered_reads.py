"""A transaction does not ask again for what it has read, and promises the same as if it did."""

from __future__ import annotations

import asyncio
import contextlib
import random
import sys

import pytest

import kvorum
from kvorum_client import ConflictError
from kvorum_client._transactions import memory
from tests.unit.database.simulation import Counter, connect, simulated

READS = {
    "get": lambda tr: tr.get(b"k"),
    "get_many": lambda tr: tr.get_many([b"k", b"l"]),
    "get_range": lambda tr: tr.get_range(b"k", b"m"),
    "get_keys": lambda tr: tr.get_keys(b"k", b"m"),
    "exists": lambda tr: tr.exists(b"k"),
    "snapshot.get": lambda tr: tr.snapshot.get(b"k"),
    "snapshot.get_range": lambda tr: tr.snapshot.get_range(b"k", b"m"),
}


@pytest.fixture
async def store():
    counter = Counter()
    async with kvorum.connect_async("memory:", observer=counter) as db:
        await db.client.set(b"k", b"old")
        yield db.client, counter


@pytest.mark.parametrize(
    ("first", "second"),
    [
        *((name, name) for name in READS if "snapshot" not in name),
        *((name, "get") for name in ("get_many", "get_range", "snapshot.get", "snapshot.get_range")),
        ("get", "exists"),
        ("get_keys", "exists"),
        ("snapshot.get_range", "get_range"),
    ],
)
async def test_second_read_is_no_request_and_still_conflicts(store, first, second):
    """Also if the first was a snapshot read."""
    client, counter = store
    tr, expected = client.transaction(), await READS[second](client.transaction())
    await READS[first](tr)
    await client.set(b"k", b"new")
    counter.methods.clear()
    assert (await READS[second](tr), counter.methods) == (expected, [])
    tr.set(b"out", b"")
    with pytest.raises(ConflictError):
        await tr.commit()


async def test_keys_do_not_displace_their_values(store):
    """A read of only the keys may follow that of a value."""
    client, counter = store
    tr = client.transaction()
    await tr.get(b"k")
    await tr.get_keys()
    assert await counter.of(tr.get(b"k")) == []


@pytest.mark.slow
async def test_random_reads_and_writes_match_a_dict(store, monkeypatch):
    """Keys without their values, two families, undone writes, and a memory that is often full."""
    client, chance = store[0], random.Random(1)
    keys = [bytes([number]) for number in range(1, 8)]
    stored = {family: {key: chance.randbytes(2) for key in chance.sample(keys, 4)} for family in (None, "other")}
    for family, pairs in stored.items():
        for key, value in pairs.items():
            await client.set(key, value, family=family)
    for limit in (memory.BYTES_MAX, 12 * memory.KEY_BYTES):
        monkeypatch.setattr(memory, "BYTES_MAX", limit)
        tr = client.transaction()
        for _ in range(30):
            with contextlib.suppress(KeyError), tr.turn():
                seen = {family: pairs.copy() for family, pairs in stored.items()}
                for _ in range(4):
                    await check_a_step(tr, chance, keys, seen)
                raise KeyError


async def check_a_step(tr, chance, keys, seen):
    family, key, limit = chance.choice([*seen]), chance.choice(keys), chance.randint(1, 4)
    pairs = seen[family]
    if (kind := chance.randrange(4)) == 0:
        tr.append_if_fits(key, b"+", family=family)
        pairs[key] = pairs.get(key, b"") + b"+"
    elif kind == 1:
        tr.delete(key, family=family)
        pairs.pop(key, None)
    part = sorted(pair for pair in pairs.items() if pair[0] >= key)[:limit]
    reads = [
        (lambda: tr.get(key, family=family), pairs.get(key)),
        (lambda: tr.exists(key, family=family), key in pairs),
        (lambda: tr.get_many(keys[:limit], family=family), [*map(pairs.get, keys[:limit])]),
        (lambda: tr.get_range(key, b"\x10", limit=limit, family=family), part),
        (lambda: tr.get_keys(key, b"\x10", limit=limit, family=family), [key for key, _ in part]),
    ]
    chosen = chance.sample(reads, 2)
    assert await asyncio.gather(*(read() for read, _ in chosen)) == [expected for _, expected in chosen]


async def test_new_run_and_given_version_read_anew(store):
    """Each shows the values of its own version."""
    client, seen = store[0], []
    before = await client.transaction().get_read_version()

    async def body(tr):
        seen.append([await tr.get(b"k"), await tr.get(b"k")])
        if len(seen) == 1:
            await client.set(b"k", b"new")
        tr.set(b"out", b"")

    await client.run(body)
    assert seen == [[b"old"] * 2, [b"new"] * 2]
    (tr := client.transaction()).set_read_version(before)
    assert [await tr.get(b"k"), await tr.get(b"k")] == [b"old"] * 2


def deep_size(root):
    found, left = {}, [root]
    while left:
        each = left.pop()
        found[id(each)] = sys.getsizeof(each)
        left += [*each, *each.values()] if isinstance(each, dict) else each if isinstance(each, tuple) else ()
    return sum(found.values())


@pytest.mark.parametrize("value_bytes", [1, 600])
async def test_memory_keeps_its_bound_and_the_latest_reads(store, monkeypatch, value_bytes):
    """A read above the bound is not remembered at all."""
    client, counter = store
    monkeypatch.setattr(memory, "BYTES_MAX", limit := 200_000)
    keys = [b"key %05d" % number for number in range(1000)]
    await client.run(lambda tr: asyncio.sleep(0, [tr.set(key, bytes(value_bytes)) for key in keys]))
    tr, held = client.transaction(), []
    await tr.get_read_version()
    for begin in keys[::50]:
        await tr._with_ttls(tr.snapshot.get_range(begin, limit=50))
        assert await counter.of(tr.snapshot.get(begin)) == []
        held.append(deep_size(vars(tr._reader._memory)))
    assert limit / 4 < max(held) <= limit
    await tr.snapshot.get_range(b"key")
    assert await counter.of(tr.snapshot.get(keys[0])) == ["snapshotGet"]


@simulated
async def test_remembered_key_that_expires_is_a_conflict(site):
    """Until then, the transaction shows the key as its version has it."""
    db, _ = await connect(site, "A")
    await db.client.set(b"k", b"old", ttl_s=1)
    tr = db.client.transaction()
    await tr.snapshot.get(b"k")
    await asyncio.sleep(3)
    assert await tr.get(b"k") == b"old"
    tr.set(b"out", b"")
    with pytest.raises(ConflictError):
        await tr.commit()


@simulated
async def test_polling_asks_the_node_from_time_to_time(site):
    """Only the node can say that the version is too old."""
    db, counter = await connect(site, "A")
    tr = db.client.transaction()
    await tr.get(b"k")
    await asyncio.sleep(memory.AGE_S_MAX + 1)
    assert [await counter.of(tr.get(b"k")) for _ in range(2)] == [["snapshotGet"], []]


@pytest.mark.parametrize(
    "read", [lambda tr: tr.get(b"k"), lambda tr: tr.get_many([b"k"]), lambda tr: tr.get_range(b"a", b"z")]
)
@simulated
async def test_polling_without_a_pause_lets_the_loop_run(site, read):
    """So a timeout ends it."""
    tr = site.connect("A").client.transaction()
    await read(tr)
    with pytest.raises(TimeoutError):  # noqa: PT012 - the loop is the subject
        async with asyncio.timeout(0.01):
            for _ in range(100_000):
                await read(tr)


@simulated
async def test_confirmed_version_does_not_show_an_earlier_one(site):
    """A page may bring more pairs than its limit, and a change of those does not hinder the confirmation."""
    (db, _), (other, _) = await connect(site, "A"), await connect(site, "B")

    async def body(tr, is_raced):
        tr.set(b"a", b"own")
        await tr.get_range(b"a", b"z", limit=1)
        if is_raced:
            await other.client.set(b"k", b"new")
            return await tr.snapshot.get_many([b"k"]), tr._reader.conflicts.normalised()[1]
        return None

    await db.client.set(b"k", b"old")
    for is_raced in (False, False, True):
        seen = await db.run(lambda tr, is_raced=is_raced: body(tr.client, is_raced))
    assert seen == ([b"new"], [("default", b"a", b"a\x00")])
