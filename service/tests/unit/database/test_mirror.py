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
from types import SimpleNamespace

import pytest

import kvorum
from kvorum_client._transactions.reader import Reader
from kvorum_client.database.watches import changes, mirror_feed, mirror_snapshot
from kvorum_client.results import WatchEvent
from tests.support.waiting import until
from tests.unit.database.copies import RETENTION_S, short_retention  # noqa: F401 - a fixture
from tests.unit.database.simulation import simulated


@pytest.fixture
def pages(monkeypatch):
    """The bytes of each page of pairs that a transaction has read."""
    sizes, read = [], Reader.read

    async def counted(self, method, *arguments):
        reply = await read(self, method, *arguments)
        if method == "snapshotGetRange":
            sizes.append(sum(len(pair.value) for pair in reply.key_values))
        return reply

    monkeypatch.setattr(Reader, "read", counted)
    return sizes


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


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
@simulated
async def test_mirror_shows_the_store_at_its_version_and_is_no_older_than_it_says(site, seed):
    """Through faults, and then through a revert of all volumes, after which others write past its version."""
    chance, db = random.Random(seed), site.connect("writer")
    mirror = await site.connect("reader").mirror("m")
    copies = await site.copy_volumes()
    await follow_through_trouble(site, db, mirror, chance)

    site.cut("reader")
    await site.revert_volumes(copies)
    undone = dict(mirror.snapshot())
    while await db.client.get_read_version() <= mirror.version + 5:
        await write_something(db, chance)
    site.cut("reader", "heal")
    seen = {}
    for _ in range(400):
        if mirror != undone:
            seen[mirror.version] = list(mirror.items())
        await asyncio.sleep(0.05)

    assert seen
    for version, items in seen.items():
        assert items == await stored_at(db, version)


async def follow_through_trouble(site, db, mirror, chance):
    """The snapshots are compared at the end, so a later change to one of them shows too."""
    now = site.world.now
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
@pytest.mark.parametrize("notices", ["watch", "refresh"])
@simulated
async def test_reverted_volumes_are_noticed_before_any_change_is_applied(site, notices):
    """The new history has the same terms, and the same last write at the mirror's version."""
    db = site.connect("writer")
    copies = await site.copy_volumes()
    await db.set("undone", 1)
    await db.set("same", 1)
    mirror = await site.connect("reader").mirror()

    site.cut("reader")
    await site.revert_volumes(copies)
    for _ in range(5):
        await db.set("same", 1)
    await db.set("new", 1)
    site.cut("reader", "heal")
    await (mirror.refresh() if notices == "refresh" else site.until(lambda: "new" in mirror, 20))

    assert mirror == {"same": 1, "new": 1}


@pytest.mark.slow
@simulated
async def test_nodes_that_restart_in_turn_cause_no_load(site, pages):
    """Each is the leader when it stops."""
    db, world = site.connect("writer"), site.world
    await asyncio.sleep(2)
    mirror = await site.connect("reader").mirror()
    pages.clear()

    for number in range(6):
        world.crash(node := world.leader().node_id)
        await db.set("k", number)
        world.start(node)
        await site.until(lambda number=number: mirror.get("k") == number, 20)
        await asyncio.sleep(6)

    assert pages == []


@pytest.mark.slow
@simulated
async def test_nodes_that_restart_together_cause_no_load(site, pages):
    """Neither the watch nor a refresh takes the new term for another history."""
    db = site.connect("writer")
    mirror = await site.connect("reader").mirror()
    pages.clear()

    site.stop()
    await site.start()
    await mirror.refresh()
    await db.set("k", 1)
    await site.until(lambda: "k" in mirror, 20)

    assert pages == []


@pytest.mark.slow
@pytest.mark.parametrize("wait", [0, 2, 100])
@simulated
async def test_mirror_opens_in_an_outage_and_catches_up(site, wait):
    """Until then, not even a default passes for data. Without an outage, it waits for the keys."""
    await site.connect("writer").set("k", 1)
    db, began = site.connect("reader"), site.world.now()
    site.cut("reader")
    mirror = await db.mirror(wait=wait)

    assert site.world.now() - began <= wait + 0.01
    await asyncio.sleep(20)
    assert (mirror.loaded, mirror.age) == (False, float("inf"))
    with pytest.raises(kvorum.UnavailableError, match="no data yet"):
        mirror.get("k", 0)

    site.cut("reader", "heal")
    await site.until(lambda: mirror.loaded, 20)
    assert mirror == await db.mirror(wait=5) == {"k": 1}
    with pytest.raises(kvorum.TooLargeError):
        await db.mirror(wait=5, max_bytes=1)


@pytest.mark.slow
@simulated
async def test_keys_that_did_not_fit_are_loaded_again_only_after_a_change(site, pages):
    """Writes to other keys don't count."""
    db = site.connect("program")
    mirror = await db.mirror("m", max_bytes=1000)
    pages.clear()
    await db.set("m", "x" * 1000)
    for number in range(4):
        await asyncio.sleep(10)
        await db.set("other", number)

    assert (mirror.loaded, pages) == (False, [])
    await db.set("m", "x")
    await site.until(lambda: mirror.loaded, 61)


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
    await db.set("a", "y" * 1000)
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

    db.run(lambda tr: (tr.clear("m", begin=("m", 1), end=("m", 1499)), tr.set(("m", 7), -1)))
    mirror.refresh()

    assert list(mirror.values()) == [0, -1, 1499]
    assert isinstance(before, kvorum.MirrorSnapshot)
    assert list(before.values()) == [*range(1500)]


@pytest.mark.slow
def test_small_values_before_large_ones_make_no_large_page(db, pages):
    """Neither a refusal nor the first changes of a watch read all values."""
    raw = db.with_codec("bytes")
    raw.set_many({("a", number): b"on" for number in range(20)})
    for number in range(30):
        raw.set(("b", number), bytes(2**20))

    with pytest.raises(kvorum.TooLargeError):
        raw.mirror(max_bytes=2**20)
    assert 2**20 < sum(pages) < 10 * 2**20
    pages.clear()
    with raw.watch(initial=True) as changes:
        assert [next(changes).key for _ in range(21)][-1] == ("b", 0)
        assert sum(pages) < 10 * 2**20
        assert [next(changes).key for _ in range(29)][-1] == ("b", 29)


def test_snapshots_follow_a_dict_through_sets_deletes_and_clears(db, monkeypatch):
    """With tiny pages, which split and vanish. Earlier snapshots stay as they were."""
    monkeypatch.setattr(mirror_snapshot, "_PAGE_KEYS_MAX", 3)
    chance, pack, model = random.Random(1), db.db.space.pack, {}
    snapshot, kept = kvorum.MirrorSnapshot(db.db.space, db.db.codec), []
    for version in range(1, 150):
        events = []
        for kind in chance.choices(["set", "delete", "clear"], [12, 2, 1], k=6):
            key, end = chance.randrange(40), chance.choice([None, *range(40)])
            if kind == "set":
                model[key], value = version, b"%d" % version
            else:
                gone = [key] if kind == "delete" else range(key, 40 if end is None else end)
                model = {each: model[each] for each in model.keys() - gone}
                value = None if kind == "delete" else b"" if end is None else pack(end)
            events.append(WatchEvent(version, kind, "", pack(key), value))
        snapshot = snapshot._after(events, version)
        kept.append((snapshot, sorted(model.items())))

    for snapshot, items in kept:
        assert (list(snapshot.items()), len(snapshot)) == (items, len(items))


def test_clear_looks_only_at_its_neighbours(db):
    """Its bounds count the comparisons. The other pages are not copied."""
    compared, pack = [], db.db.space.pack

    class Bound(bytes):
        def __le__(self, other):
            compared.append(other)
            return bytes(self) <= other

    events = [WatchEvent(1, "set", "", pack(number), b"1") for number in range(10_000)]
    before = kvorum.MirrorSnapshot(db.db.space, db.db.codec)._after(events, 1)
    after = before._after([WatchEvent(2, "clear", "", Bound(pack(5000)), pack(5010))], 2)

    assert len(after) == 9990
    assert 10 <= len(compared) < 1100
    assert len({*map(id, after._pages)} - {*map(id, before._pages)}) <= 2


@pytest.mark.slow
@pytest.mark.parametrize("loops", ["end", "pause", "block"])
def test_async_mirror_needs_no_loop_of_the_program(tmp_path, loops):
    """It follows although nothing reads it, and ends with its database."""
    db = kvorum.connect_async(url := f"file:{tmp_path}/db?timeout=60")
    mirror = db.mirror()

    def follows(number):
        writer.set("k", number)
        until(lambda: mirror._feed.state.get("k") == number)

    async def view():
        await mirror
        if loops == "block":
            follows(0)

    with asyncio.Runner() as runner, kvorum.connect(url) as writer:
        run = asyncio.run if loops == "end" else runner.run
        for number in 1, 2:
            run(view())
            follows(number)
        writer.set("k", 3)
        run(mirror.refresh())
        assert mirror["k"] == 3
        run(db.close())
    until(lambda: not mirror.loaded)


@pytest.mark.slow
@simulated
async def test_mirror_goes_on_if_its_loop_outlives_the_cancelling_of_its_tasks(site):
    """After a pause."""
    db = site.connect("program")
    mirror = await db.mirror()
    mirror._feed._cancel()
    await db.set("k", 1)
    await site.until(lambda: "k" in mirror, 20)


def slow_down(site, child):
    call = child.client.caller.call

    async def slow_call(*arguments, **options):
        await asyncio.sleep(1.5)
        return await call(*arguments, **options)

    child.client.caller.call = slow_call


def crash_leader(site, child):
    site.world.crash(site.world.leader().node_id, power=True)


def refuse_connections(site, child):
    for node in site.world.node_ids:
        site.world.crash(node, power=True)


def lose_quorum(site, child):
    crash_leader(site, child)
    site.world.crash(site.world.alive[0].node_id)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("trouble", "seen", "within_s"),
    [
        (lambda site, child: None, "new", 0.25),
        (slow_down, "new", 15),
        (crash_leader, "new", 2),
        (lose_quorum, "old", 2.5),
        (lambda site, child: site.cut("child"), "old", 2.5),
        (refuse_connections, "old", 0.3),
    ],
)
@simulated
async def test_child_waits_for_as_long_as_the_cluster_answers(site, monkeypatch, trouble, seen, within_s):
    """A fork leaves the feed with another process id and a new client, and without its tasks."""
    parent, child = site.connect("parent"), site.connect("child")
    await parent.set("k", "old")
    mirror = await parent.mirror()
    feed = mirror._feed
    feed._cancel()
    await parent.set("k", "new")
    feed._client = child.client
    monkeypatch.setattr(mirror_feed, "os", SimpleNamespace(getpid=lambda: 0))
    trouble(site, child)
    began = site.world.now()

    await feed.refresh_after_fork()

    assert (feed.state["k"], feed.is_inherited) == (seen, False)
    assert site.world.now() - began < within_s
    mirror.close()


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


@pytest.mark.slow
@pytest.mark.usefixtures("short_retention")
@simulated
async def test_load_may_outlast_the_history(site, monkeypatch):
    """Keys change on both sides of the loaded part, and at its edge."""
    db, chance, read = site.connect("writer"), random.Random(1), Reader.read
    await db.set_many({("m", number): 0 for number in range(50)})
    reader = site.connect("reader")

    async def slowly(self, method, *arguments):
        reply = await read(self, method, *arguments)
        if self._caller is reader.client.caller and reply.has_more:
            await db.set_many({("m", chance.randrange(55)): chance.random() for _ in range(5)})
            await db.delete_many([("m", chance.randrange(55)), db.space.unpack(reply.key_values[-1].key)])
            await asyncio.sleep(RETENTION_S / 3)
        return reply

    monkeypatch.setattr(changes, "PAGE_PAIRS", 3)
    monkeypatch.setattr(Reader, "read", slowly)
    began = site.world.now()
    async with reader.mirror("m") as mirror:
        assert site.world.now() - began > 3 * RETENTION_S
        await mirror.refresh()
        assert [*mirror.items()] == [pair async for pair in db.items("m")]
