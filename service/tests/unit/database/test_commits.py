"""The feed of whole commits, on simulated nodes."""

from __future__ import annotations

import asyncio
import functools
import gc
import random

import pytest

import kvorum
from kvorum.core.limits import KEY_BYTES_CEILING
from kvorum_client.database.watches import commit_reader
from kvorum_client.database.watches.commit_position import Position, position_text, read_position
from tests.unit.database.copies import RETENTION_S, Copy, fill, short_retention  # noqa: F401 - a fixture
from tests.unit.database.simulation import simulated

pytestmark = pytest.mark.slow
briefly_retained = pytest.mark.usefixtures("short_retention")


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    monkeypatch.setattr(commit_reader, "PAGE_PAIRS", 4)


async def next_changes(feed):
    while not (commit := await feed.next(timeout=60)).changes:
        pass
    return commit.changes


@simulated
async def test_empty_load_starts_over_and_commits_follow_whole(site):
    """Commits that wait together stay apart, and one with more changes than a reply's limit stays whole."""

    async def replace(tr):
        tr.clear("k")
        tr.set_many({("k", "new", number): 1 for number in range(9900)})

    db = site.connect("program")
    async with db.commits("k") as feed:
        first = await anext(feed)
        assert (first.changes, first.starts_over, first.loading) == ([], True, False)
        await fill(db, 2)
        await fill(db, 150)
        await db.run(replace)
        await fill(db, 1)
        assert [len(await next_changes(feed)) for _ in range(4)] == [2, 150, 10_050, 1]


@briefly_retained
@pytest.mark.parametrize("resumes", [False, True])
@simulated
async def test_load_under_writes_outlasts_the_history(site, resumes):
    """It never starts over, also if a new client takes each page. Keys change on both sides of the loaded part."""
    db, copy, chance = site.connect("writer"), Copy(), random.Random(1)
    await fill(db, 60)
    began, feed = site.world.now(), copy.feed(site.connect("program"))
    while (await copy.step(feed)).loading:
        await db.set_many({("k", chance.randrange(70)): chance.random() for _ in range(5)})
        await db.delete(("k", chance.randrange(70)))
        await asyncio.sleep(RETENTION_S / 4)
        if resumes and copy.pairs and chance.random() < 0.7:
            feed = copy.feed(site.connect(f"program at {site.world.now()}"))
            await copy.step(feed)
    assert site.world.now() - began > 2 * RETENTION_S
    await copy.catch_up(db, feed)
    assert copy.starts == 1


@briefly_retained
@pytest.mark.parametrize("changes", [0, 150])
@simulated
async def test_each_page_may_outlast_the_history(site, changes):
    """The last one too, and while more keys change than a plain watch would hold."""
    db, copy = site.connect("writer"), Copy()
    await fill(db, 12)
    feed = copy.feed(site.connect("program"))
    for page in range(3):
        assert (await copy.step(feed)).loading == (page < 2)
        for second in range(3 * RETENTION_S):
            await db.set_many({"other": 1} | {("k", 0, number): second for number in range(changes)})
            await db.clear(("k", 0))
            await asyncio.sleep(1)
    await copy.catch_up(db, feed)
    assert copy.starts == 1


@briefly_retained
@simulated
async def test_pages_shrink_for_a_program_that_stops_the_watch(site):
    """So does one that blocks its event loop while it works."""
    db, copy = site.connect("program"), Copy()
    await fill(db, 8)
    feed = copy.feed(db)
    while (commit := await copy.step(feed)).loading:
        assert copy.starts < 5
        feed._reader.hang_up()
        for _ in range(len(commit.changes) * 7):
            await db.set("other", 1)
            await asyncio.sleep(RETENTION_S / 10)
    assert len(copy.pairs) == 8
    assert copy.starts > 1


@simulated
async def test_load_ends_if_each_feed_takes_one_step(site):
    """So does a program that handles one commit in each run."""
    db, copy = site.connect("program"), Copy()
    await fill(db, 10)
    assert [(await copy.step(copy.feed(db))).loading for _ in range(3)] == [True, True, False]
    assert len(copy.pairs) == 10


@briefly_retained
@pytest.mark.parametrize("runs", [True, False])
@simulated
async def test_position_of_quiet_keys_lasts_while_the_feed_runs(site, runs):
    """Without a running feed, the history is lost, and the next feed starts over."""
    db, copy = site.connect("program"), Copy()
    await fill(db, 2)
    async with copy.feed(db) as feed:
        await copy.step(feed)
        end = site.world.now() + 5 * RETENTION_S
        while site.world.now() < end:
            await db.set("other", 1)
            await (copy.step(feed) if runs else asyncio.sleep(1))
    await copy.catch_up(db, copy.feed(db))
    assert copy.starts == (1 if runs else 2)


@simulated
async def test_expired_keys_are_deleted(site):
    """That holds for a TTL and for a lease."""
    db = site.connect("program")
    async with db.commits("k") as feed:
        await anext(feed)
        await db.set(("k", "ttl"), 1, ttl=2)
        async with db.lease(ttl=5) as lease:
            await db.set(("k", "lease"), 1, lease=lease)
        changes = [change for _ in range(4) for change in await next_changes(feed)]
    assert [(each.key[1], each.value) for each in changes] == [("ttl", 1), ("lease", 1), ("lease", None), ("ttl", None)]
    assert changes[-1].expired


@pytest.mark.parametrize("cleared", [{"end": ("k", 9)}, {"begin": ("k", 9)}, {}])
@pytest.mark.parametrize("loading", [False, True])
@simulated
async def test_clear_comes_as_deletes(site, monkeypatch, loading, cleared):
    """A clear of few keys, of many, and of all; its commit writes into the cleared range too."""
    monkeypatch.setattr(commit_reader, "PAGE_PAIRS", 400)
    db, copy = site.connect("program"), Copy()
    await fill(db, 1100)
    feed = copy.feed(db)
    while (await copy.step(feed)).loading and not loading:
        pass

    async def replace(tr):
        tr.clear("k", **cleared)
        tr.set_many({("k", 1): "new", ("k", 20): "new"})

    await db.run(replace)
    await copy.catch_up(db, feed)
    assert copy.starts == 1


@pytest.mark.parametrize("since", [0, 30], ids=["behind", "ahead"])
@pytest.mark.parametrize("resumes", [False, True])
@pytest.mark.parametrize("pages", [1, 3], ids=["loading", "loaded"])
@simulated
async def test_feed_starts_over_after_a_revert(site, pages, resumes, since):
    """The new history may have passed the position's version, or not."""
    db, copy = site.connect("program"), Copy()
    volumes = await site.copy_volumes()
    for _ in range(8):
        await fill(db, 10)
    feed = copy.feed(db)
    for _ in range(pages):
        await copy.step(feed)
    site.cut("program")
    await site.revert_volumes(volumes)
    writer = site.connect("writer")
    for number in range(since):
        await writer.set(("k", 5), -number)
    site.cut("program", "heal")
    await copy.catch_up(writer, copy.feed(site.connect("restarted")) if resumes else feed)
    assert copy.starts == 2


@pytest.mark.parametrize("pages", [0, 1, 3])
@simulated
async def test_timeouts_in_an_outage_lose_nothing(site, pages):
    """The outage comes before the load, within it, or after it, and outlasts the timeout of a call."""
    db, copy = site.connect("program"), Copy()
    await fill(site.connect("writer"), 10)
    feed = copy.feed(db)
    for _ in range(pages):
        await copy.step(feed)
    site.cut("program")
    for _ in range(5):
        with pytest.raises(TimeoutError, match="still open"):
            await feed.next(timeout=10)
    site.cut("program", "heal")
    await copy.catch_up(db, feed)
    assert copy.starts == 1


@pytest.mark.parametrize("end", ["feed", "database", "drop"])
@simulated
async def test_waiting_feed_ends(site, end):
    """It ends with its own close, with that of its database, or when the program drops it."""
    db = site.connect("program")
    feed = db.commits("k")
    await anext(feed)
    site.cut("program")
    waiting = asyncio.create_task(feed.next(timeout=5))
    await asyncio.sleep(1)
    reading = feed._reading
    if end == "feed":
        feed.close()
    elif end == "database":
        await db.close()
    with pytest.raises({"feed": StopAsyncIteration, "database": kvorum.ClientClosedError, "drop": TimeoutError}[end]):
        await waiting
    del feed, waiting
    gc.collect()
    await asyncio.sleep(1)
    assert reading.done()


@simulated
async def test_value_that_cannot_be_decoded_is_never_skipped(site):
    """The error names the key, each time."""
    db = site.connect("program")
    await db.client.set(db.space.pack(("k", 1)), b"\xff")
    feed = db.commits("k")
    for _ in range(2):
        with pytest.raises(ValueError, match=r"\('k', 1\)"):
            await anext(feed)


@simulated
async def test_position_of_other_keys_and_garbage_are_refused(site):
    """No part of a position passes for a position."""
    db = site.connect("program")
    await fill(db, 10)
    position = (await anext(db.commits("k"))).position
    for other in (db.commits, functools.partial(db.commits, prefix="k"), functools.partial((db / "app").commits, "k")):
        with pytest.raises(ValueError, match="of other keys"):
            other(after=position)
    for garbage in ["17", "\ud800", "2" + position[1:], *(position[:length] for length in range(len(position)))]:
        with pytest.raises(ValueError, match=r"no commit\.position"):
            db.commits("k", after=garbage)
    with pytest.raises(TypeError, match="not int"):
        db.commits("k", after=17)


def test_stored_position_stays_readable():
    """Programs keep this text for any length of time."""
    text = "1.0193d9b9e6969922.17.0123456789abcdef0123456789abcdef0123456789abcdef.6162.3a73e2f9862812ac"
    position = Position(17, "0123456789abcdef" * 3, b"ab")
    assert read_position(text, b"a", b"b") == position
    assert position_text(position, b"a", b"b") == text


def test_length_of_a_position_is_checked_first():
    """The longest keys fit. A longer text is refused at no cost, even with a right check."""
    longest = Position(17, "0" * 48, b"k" * KEY_BYTES_CEILING, b"j" * KEY_BYTES_CEILING + b"\0")
    assert read_position(position_text(longest, b"a", b"z"), b"a", b"z") == longest
    with pytest.raises(ValueError, match=r"no commit\.position"):
        read_position(position_text(Position(17, "", b"k" * 1_000_000), b"a", b"z"), b"a", b"z")
