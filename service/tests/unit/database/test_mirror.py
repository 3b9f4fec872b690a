"""A mirror against the store under faults, on simulated nodes; and as a mapping, on `memory:`."""

from __future__ import annotations

import asyncio
import contextlib
import copy
import itertools
import pickle
import random
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

import kvorum
from tests.support.waiting import until
from tests.unit.database.simulation import simulated


async def write_something(db, chance):
    def key():
        return chance.choice(["l", "m", "m", "m", "n"]), chance.randrange(3), chance.randrange(8)

    async def replace_group(tr):
        tr.clear(key()[:2])
        tr.set(key(), 0)

    writes = [
        lambda: db.set_many({key(): chance.randrange(100) for _ in range(6)}),
        lambda: db.set(key(), 1, ttl=chance.uniform(0.1, 3)),
        lambda: db.increment(key()),
        lambda: db.expire(key(), 1),
        lambda: db.delete_many([key(), key()]),
        lambda: db.run(replace_group),
    ]
    await chance.choice(writes)()


async def make_trouble(site, chance):
    """Each kind of fault once. A node without peers still answers its watches for a while."""
    world = site.world
    for fault in chance.sample(["leader", "all", "reader", *world.node_ids], 6):
        await site.until(lambda: world.leader() is not None, 30)
        with contextlib.ExitStack() as undo:
            if fault == "reader":
                site.cut("reader")
                undo.callback(site.cut, "reader", "heal")
            for node in {"leader": [world.leader().node_id], "all": world.node_ids}.get(fault, ()):
                world.crash(node)
                undo.callback(world.start, node)
            for link in itertools.permutations(world.node_ids, 2):
                if fault in link:
                    world.cut(*link)
                    undo.callback(world.heal, *link)
            await asyncio.sleep(chance.uniform(1, 6))
        await asyncio.sleep(2)


async def stored_at(db, version):
    transaction = db.client.transaction()
    transaction.set_read_version(version)
    pairs = await transaction.get_range(*db.space.range("m"))
    return [(db.space.unpack(key), db.codec.decode(value)) for key, value in pairs]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
@simulated
async def test_mirror_shows_the_store_at_its_version_and_is_no_older_than_it_says(site, seed):
    """The snapshots are compared at the end, so a later change to one of them shows too."""
    chance, db, now = random.Random(seed), site.connect("writer"), site.world.now
    mirror = await site.connect("reader").mirror("m")
    trouble = asyncio.create_task(make_trouble(site, chance))
    acknowledged, snapshots = [], {}

    async def write():
        await write_something(db, chance)
        acknowledged.append((await db.client.get_read_version(), now()))

    async def repeat(step, pause_s):
        while not trouble.done():
            with contextlib.suppress(kvorum.UnavailableError, kvorum.OutcomeUnknownError):
                await step()
            await asyncio.sleep(chance.uniform(0, pause_s))

    others = asyncio.gather(trouble, repeat(write, 0.3), repeat(mirror.refresh, 8))
    while not others.done():
        assert mirror.version >= max(snapshots, default=0)
        assert mirror.version >= max((version for version, at in acknowledged if at < now() - mirror.age), default=0)
        snapshots[mirror.version] = mirror.snapshot(), list(mirror.items())
        await asyncio.sleep(0.05)
    await others

    assert len(snapshots) > 30
    for version, (snapshot, seen) in snapshots.items():
        assert list(snapshot.items()) == seen == await stored_at(db, version)
        assert len(snapshot) == len(seen)
    await db.set(("m", "last"), 1)
    await site.until(lambda: ("m", "last") in mirror, 1)


@pytest.mark.slow
@simulated
async def test_age_stays_low_when_nothing_changes_and_grows_in_an_outage(site):
    """Reads go on, and refreshes that wait together fail together."""
    db = site.connect("reader")
    await db.set("m", 1)
    mirror = await db.mirror("m")
    assert isinstance(mirror, kvorum.AsyncMirror)
    for _ in range(25):
        await asyncio.sleep(1)
        assert mirror.age < 16

    site.cut("reader")
    await site.connect("writer").set("m", 2)
    began = site.world.now()
    failures = await asyncio.gather(*(mirror.refresh() for _ in range(5)), return_exceptions=True)

    assert all(isinstance(failure, kvorum.UnavailableError) for failure in failures)
    assert site.world.now() - began <= min(mirror.age, 16)
    assert mirror["m"] == 1
    site.cut("reader", "heal")
    await site.until(lambda: mirror["m"] == 2 and mirror.age < 5, 20)


@simulated
async def test_mirror_beyond_its_limit_raises_until_the_keys_fit_again(site):
    """An overwritten value no longer counts."""
    db = site.connect("program")
    mirror = await db.mirror(max_bytes=1000)
    for number in range(10):
        await db.set("a", str(number) * 500)
    await site.until(lambda: mirror.get("a") == "9" * 500)

    await db.set("b", "x" * 500)
    await asyncio.sleep(2)
    with pytest.raises(kvorum.TooLargeError, match="max_bytes=1000"):
        mirror.get("a")
    with pytest.raises(kvorum.TooLargeError):
        await db.mirror(max_bytes=1000)

    await db.delete("a")
    await asyncio.sleep(8)
    assert list(mirror) == ["b"]


@pytest.mark.slow
@simulated
async def test_mirror_that_a_refresh_has_brought_back_refreshes_itself_again(site):
    """It does not sit out the long pause that followed its last failure."""
    db = site.connect("program")
    mirror = await db.mirror(max_bytes=1000)
    await db.set("a", "x" * 1000)
    await asyncio.sleep(32)
    failed_at = mirror._feed._failed_at
    await site.until(lambda: mirror._feed._failed_at > failed_at, 61)

    await db.delete("a")
    await mirror.refresh()
    await asyncio.sleep(15)
    assert mirror.age < 15


@pytest.mark.parametrize("end", ["close", "drop", "close the database"])
@simulated
async def test_mirror_leaves_no_task_behind(site, end):
    """Reads before the start and after the end raise."""

    def tasks():
        return [task for task in asyncio.all_tasks() if task.get_coro().__qualname__.startswith("Feed.")]

    db = site.connect("program")
    mirror = db.mirror()
    with pytest.raises(RuntimeError, match="async with"):
        mirror.get("k")
    await mirror
    await asyncio.sleep(1)
    assert tasks()

    if end == "drop":
        mirror = None
    elif end == "close":
        mirror.close()
    else:
        await db.close()

    await site.until(lambda: not tasks(), 1)
    if mirror is not None:
        with pytest.raises(kvorum.ClientClosedError):
            mirror.get("k")
        with pytest.raises(kvorum.ClientClosedError):
            await mirror.refresh()


@pytest.fixture
def db():
    with kvorum.connect("memory:") as opened:
        yield opened


def test_keys_mean_what_they_do_in_the_database(db):
    """Also those that are equal in a dict."""
    keys = ["m", ("m", 1), ("m", 1.0), ("m", True), ("m", uuid.UUID(int=1))]
    db.set_many([(key, number) for number, key in enumerate([*keys, "more"])])

    with db.mirror("m") as mirror:
        assert isinstance(mirror, kvorum.Mirror)
        assert [mirror[key] for key in keys * 2] == [*mirror.values()] * 2 == [0, 1, 2, 3, 4] * 2
        assert [*mirror.keys()] == keys
        assert (mirror[("m",)], mirror[["m", 1]], mirror.get("more", "no")) == (0, 1, "no")
        with pytest.raises(KeyError):
            mirror["more"]
        with pytest.raises(TypeError, match="None is no key"):
            mirror.get(None)
    assert db.mirror(prefix="mo") == {"more": 5}
    with pytest.raises(ValueError, match="max_bytes"):
        db.mirror(max_bytes=0)


def test_reader_cannot_change_the_mirror(db):
    """Each read of a list or a dict gives a copy."""
    values = {"list": [1], "dict": {"a": 1}, "nested": {"a": [1]}, "large": [["v" * 1000]]}
    db.set_many(values)
    mirror = db.mirror()

    for value in (mirror["list"], mirror["dict"], mirror["nested"]["a"], mirror["large"][0]):
        value.clear()

    assert mirror == values


def test_undecodable_value_spoils_only_its_key(db):
    """An empty value is no deletion."""
    raw = db.with_codec("bytes")
    mirror, raw_mirror = db.mirror(), raw.mirror()
    values = {"bad": b"\xff", "empty": b"", "good": b'"yes"'}
    raw.set_many(values)
    mirror.refresh()

    with pytest.raises(ValueError, match=r"key 'bad'.*not JSON"):
        mirror["bad"]
    assert ("bad" in mirror, mirror["good"]) == (True, "yes")
    until(lambda: raw_mirror == values)


def test_large_clear_deletes_exactly_its_range(db):
    """It arrives as one event, and the keys need several pages."""
    db.set_many({("m", number): number for number in range(1500)})
    mirror = db.mirror("m")
    before = mirror.snapshot()

    with db.watch("m") as changes:
        db.run(lambda tr: (tr.clear("m", begin=("m", 1), end=("m", 1499)), tr.set(("m", 7), -1)))
        assert next(changes).cleared
    mirror.refresh()

    assert list(mirror.values()) == [0, -1, 1499]
    assert isinstance(before, kvorum.MirrorSnapshot)
    assert list(before.values()) == [*range(1500)]


@pytest.mark.slow
def test_thread_iterates_over_whole_commits(db):
    """Each commit replaces all keys, while the loop pauses between two of them."""

    def write():
        for turn in range(1, 21):
            db.run(lambda tr, turn=turn: (tr.clear(), tr.set_many({(turn, each): turn for each in range(20)})))

    mirror = db.mirror()
    with ThreadPoolExecutor() as threads:
        writing = threads.submit(write)
        while not writing.done():
            values = [time.sleep(0.0001) or value for value in mirror.values()]
            assert values == values[:1] * 20
    writing.result()
    until(lambda: (20, 0) in mirror)


@simulated
async def test_mirrors_load_together(site):
    """Mirrors with equal contents stay apart."""
    db = site.connect("reader")
    first, second = await asyncio.gather(db.mirror("a"), db.mirror("b"))
    again = await asyncio.gather(first, second)

    assert first == second == {}
    assert again[0] is first
    assert again[1] is second


def test_repr_shows_the_state_but_no_data(db):
    """Error reporters log it, also for a closed mirror."""
    db.set("password", "secret")
    with db.mirror() as mirror:
        snapshot = mirror.snapshot()
        assert repr(mirror).endswith(", keys=1>")

    assert repr(snapshot) == f"<MirrorSnapshot: version={snapshot.version}, keys=1>"
    assert "closed" in repr(mirror)


@pytest.mark.parametrize("duplicate", [copy.copy, copy.deepcopy, pickle.dumps])
def test_copy_is_refused_with_advice(db, duplicate):
    """A shallow copy would keep changing, and would close with the original."""
    with pytest.raises(TypeError, match="snapshot"):
        duplicate(db.mirror())


@pytest.mark.parametrize("duplicate", [copy.deepcopy, lambda each: pickle.loads(pickle.dumps(each))])
def test_copy_of_a_snapshot_reads_like_the_original(db, duplicate):
    """As when a snapshot goes to a process pool, after reads have filled its cache."""
    db.set("list", [1])
    snapshot = db.mirror().snapshot()
    assert (snapshot["list"], snapshot.get("absent")) == ([1], None)

    twin = duplicate(snapshot)

    assert (twin["list"], twin.get("absent"), twin.version) == ([1], None, snapshot.version)
