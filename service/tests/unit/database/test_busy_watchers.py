"""A watch keeps its place while its program does other work, on three real nodes and virtual time."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import functools
import weakref

import pytest

import kvorum
from kvorum.consensus.base.settings import ConsensusSettings, RetentionSettings
from kvorum_client import WatchRange
from kvorum_client._calls import read_ahead, watch
from kvorum_client._connections.watching import WatchConnection
from tests.support.garbage import collect_garbage, manual_collections
from tests.support.waiting import until
from tests.unit.database.simulation import simulated

pytestmark = pytest.mark.slow

RETENTION_S = 3
ROWS = 40
"""More than the first page of the present values."""


@pytest.fixture(autouse=True)
def _short_history(monkeypatch):
    settings = functools.partial(ConsensusSettings, retention=RetentionSettings(retention_s=RETENTION_S))
    monkeypatch.setattr("kvorum_sim.process.ConsensusSettings", settings)
    monkeypatch.setattr(watch, "WAIT_S", 1)


@pytest.fixture
def calls(monkeypatch):
    """The ranges of each watch call."""
    made, send = [], WatchConnection.watch

    def noted(connection, fields, patience_s):
        made.append(fields["ranges"])
        return send(connection, fields, patience_s)

    monkeypatch.setattr(WatchConnection, "watch", noted)
    return made


async def outlast_history(site, db):
    """Write another key until the present version has left the history."""
    version = await db.client.get_read_version()
    while site.world.leader().executor.low_watermark <= version:
        await db.set("other", 1)
        await asyncio.sleep(0.5)


async def values(changes, count):
    return [(await changes.next(30)).value for _ in range(count)]


@simulated
async def test_watches_keep_their_place_over_an_outage_however_they_began(site):
    """Their versions move too, so a later watch can resume there."""
    db = site.connect("web")
    read = db.watch("k")
    await db.set("k", 1)
    initial = db.watch("k", initial=True)
    assert await values(read, 1) == await values(initial, 1) == [1]
    unread, resumed, closed = db.watch("k"), db.watch("k", from_version=read.version), db.watch("k")
    raw = await db.client.watch(db.space.pack("k")).__aenter__()
    await asyncio.sleep(0.5)

    site.stop()
    await site.start()
    await outlast_history(site, db)
    closed.close()
    await db.set("k", 2)

    for changes in (db.watch("k", from_version=closed.version), read, initial, unread, resumed):
        assert await values(changes, 1) == [2]
    assert (await anext(raw)).key == db.space.pack("k")


@simulated
async def test_unread_changes_hold_the_version_back_and_not_the_place(site):
    """A closed watch does not hand them out."""
    db = site.connect("web")
    async with db.watch("k") as changes, db.watch("k") as closed:
        start = changes.version
        for number in range(3):
            await db.set("k", number)
        await outlast_history(site, db)
        await db.set("k", 3)
        closed.close()

        assert [change async for change in closed] == []
        assert changes.version == closed.version == start
        assert await values(changes, 4) == [0, 1, 2, 3]


@pytest.mark.parametrize("wait_s", [1, 10], ids=["a recent reply", "no reply yet"])
@simulated
async def test_present_values_outlast_their_version_unless_a_change_has_left_the_history(site, monkeypatch, wait_s):
    """A recent change follows the present values, and is not among them."""
    monkeypatch.setattr(watch, "WAIT_S", wait_s)
    db, names = site.connect("web"), ("quiet", "late", "early")
    await db.set_many({(name, number): number for name in names for number in range(ROWS)})
    quiet, late, early = [await db.watch(name, initial=True).__aenter__() for name in names]
    await db.set(("early", ROWS - 1), "new")
    await outlast_history(site, db)
    await db.set(("late", ROWS - 1), "new")

    assert quiet.version is None
    assert await values(late, ROWS + 1) == [*range(ROWS), "new"]
    assert await values(quiet, ROWS) == [*range(ROWS)]
    for _ in range(2):
        with pytest.raises(kvorum.HistoryGoneError, match="too slowly"):
            await values(early, ROWS)


@pytest.mark.parametrize(("keys", "size"), [(read_ahead.HELD_EVENTS, 1), (1, read_ahead.HELD_BYTES)])
@simulated
async def test_full_watch_stops_asking_and_reports_the_gap_after_its_changes(site, calls, keys, size):
    """By the number of its changes, or by their size."""
    db = site.connect("web")
    changes = db.watch("k")
    await db.set_many({("k", number): "x" * size for number in range(keys)})
    await asyncio.sleep(0.5)
    await db.set("k", "missed")
    await outlast_history(site, db)

    assert len(calls) == 1
    assert await values(changes, keys) == ["x" * size] * keys
    with pytest.raises(kvorum.HistoryGoneError):
        await changes.next(30)


@simulated
async def test_unread_watch_asks_as_often_as_one_that_waits(site, calls):
    """A polled watch asks only for its polls."""
    db = site.connect("web")
    version = await db.client.get_read_version()
    polled = db.client.watch(from_version=version)
    await polled.poll([WatchRange(b"p")], version, 0)
    assert len(calls) == 1

    async with db.watch("unread"), db.watch("read") as changes:
        with pytest.raises(TimeoutError):
            await changes.next(2.7)
    asked = collections.Counter(ranges[0].begin_key for ranges in calls)
    assert asked == {b"p": 1, db.space.pack("unread"): 3, db.space.pack("read"): 3}


@pytest.mark.parametrize("outage", [False, True])
@simulated
async def test_dropped_watches_end(site, calls, outage):
    """Also one amid its present values."""
    db = site.connect("web")
    await db.set_many({("k", number): number for number in range(ROWS)})
    watches = [db.watch("k"), await db.watch("k", initial=True).__aenter__()]
    await asyncio.sleep(0.5)
    assert len(calls) == 2
    if outage:
        site.stop()
        await asyncio.sleep(0.5)

    watches.clear()
    collect_garbage()
    calls.clear()
    if outage:
        await site.start()
    await asyncio.sleep(3)
    assert calls == []


@simulated
async def test_closing_the_database_ends_the_attempts_of_an_unread_watch(site):
    """The next read says so."""
    db = site.connect("web")
    changes = await db.watch().__aenter__()
    site.stop()
    await asyncio.sleep(1)
    (attempts,) = [task for task in asyncio.all_tasks() if task.get_name() == "kvorum client watch"]
    await db.close()

    assert attempts.done()
    with pytest.raises(kvorum.ClientClosedError):
        await changes.next(30)


@simulated
async def test_failed_start_that_nobody_waited_for_is_tried_again(site):
    """The first read comes after the outage."""
    async with site.connect("writer") as writer:
        version = await writer.client.get_read_version()
    site.stop()
    changes = site.connect("web").watch(from_version=version)
    await asyncio.sleep(20)
    await site.start()

    with pytest.raises(TimeoutError, match="no change"):
        await changes.next(0)


def test_watch_works_with_a_task_factory_that_takes_no_context():
    """Factories that were written before Python 3.11 take none. Python 3.14 passes the task's name to every factory."""

    def factory(loop, work, name=None):
        return asyncio.Task(work, loop=loop, name=name)

    async def program():
        asyncio.get_running_loop().set_task_factory(factory)
        async with kvorum.connect_async("memory:") as db, db.watch("k") as changes:
            await db.set("k", 1)
            return await values(changes, 1)

    assert asyncio.run(program()) == [1]


@simulated
async def test_watch_that_resumes_in_an_outage_keeps_its_place_before_its_first_read(site):
    """The outage is longer than the client's timeout."""
    db = site.connect("web")
    version = await db.client.get_read_version()
    site.stop()
    changes = db.watch("k", from_version=version)
    await asyncio.sleep(20)
    await site.start()
    await outlast_history(site, db)
    await db.set("k", 1)

    assert await values(changes, 1) == [1]


@simulated
async def test_first_read_has_the_whole_timeout_for_the_start(site):
    """The attempts in the background have used none of it."""
    changes = site.connect("web").watch(from_version=1)
    site.stop()
    await asyncio.sleep(10)

    with pytest.raises(TimeoutError, match="no change"):
        await changes.next(14)
    with pytest.raises(kvorum.UnavailableError):
        await changes.next(5)


@simulated
async def test_present_values_do_not_go_on_in_another_history(site):
    """The version that the watch has reached exists there too, with other values."""
    db = site.connect("web")
    await db.set_many({("k", number): "kept" for number in range(ROWS)})
    copies = await site.copy_volumes()
    await db.set_many({("k", number): "lost" for number in range(ROWS)})
    changes = await db.watch("k", initial=True).__aenter__()
    await outlast_history(site, db)
    await asyncio.sleep(1.5)
    reached = await db.client.get_read_version()

    await site.revert_volumes(copies)
    other = site.connect("other")
    await other.set("other", 1)
    await outlast_history(site, other)
    while await other.client.get_read_version() <= reached:
        await other.set("other", 1)

    for _ in range(2):
        with pytest.raises(kvorum.HistoryGoneError):
            await values(changes, ROWS)


def test_blocking_watch_that_is_dropped_after_a_timeout_ends_without_a_garbage_collection():
    """It would go on making calls until then."""
    with kvorum.connect("memory:") as db, manual_collections():
        changes = db.watch("k")
        dropped = weakref.ref(changes.changes)
        with contextlib.suppress(TimeoutError):
            changes.next(0)
        del changes

        until(lambda: dropped() is None, "the watch has ended")


@pytest.mark.parametrize("pause_s", [0, 20])
@simulated
async def test_cancelled_reads_use_none_of_the_time_for_the_start(site, pause_s):
    """Together, the reads and their pauses are longer than the client's timeout."""
    db = site.connect("web")
    version = await db.client.get_read_version()
    site.stop()
    changes = db.watch("k", from_version=version)

    for _ in range(5):
        with pytest.raises(TimeoutError) as raised:
            await asyncio.wait_for(anext(changes), 5)
        assert type(raised.value) is TimeoutError
        await asyncio.sleep(pause_s)
    await site.start()
    await db.set("k", 1)

    assert await values(changes, 1) == [1]


@simulated
async def test_cancelled_read_leaves_another_read_its_time_for_the_start(site):
    """The other read still learns that the watch could not start."""
    changes = site.connect("web").watch(from_version=1)
    site.stop()
    other = asyncio.ensure_future(changes.next(20))
    await asyncio.sleep(0)

    with pytest.raises(TimeoutError):
        await asyncio.wait_for(anext(changes), 10)
    with pytest.raises(kvorum.UnavailableError):
        await other


async def poll(changes, *, read_s, pause_s, times):
    """Cancel each read after ``read_s``, and raise only the watch's own errors."""
    for _ in range(times):
        limit = asyncio.timeout(read_s)
        try:
            async with limit:
                await anext(changes)
        except TimeoutError:
            assert limit.expired()
        await asyncio.sleep(pause_s)


@simulated
async def test_overlapping_cancelled_reads_use_none_of_the_time_for_the_start(site):
    """Two tasks share the watch, and at each moment one of them waits."""
    db = site.connect("web")
    version = await db.client.get_read_version()
    site.stop()
    changes = db.watch("k", from_version=version)

    await asyncio.gather(poll(changes, read_s=2, pause_s=0, times=12), poll(changes, read_s=2.3, pause_s=0, times=12))
    await site.start()
    await db.set("k", 1)

    assert await values(changes, 1) == [1]


@simulated
async def test_time_for_the_start_begins_anew_for_the_read_that_is_left(site):
    """The cancelled read was the first one."""
    changes = site.connect("web").watch(from_version=1)
    site.stop()
    first = asyncio.ensure_future(poll(changes, read_s=10, pause_s=0, times=1))
    await asyncio.sleep(1)

    with pytest.raises(TimeoutError, match="no change"):
        await changes.next(20)
    with pytest.raises(kvorum.UnavailableError):
        await changes.next(10)
    await first


@simulated
async def test_errors_between_cancelled_reads_reach_the_program(site):
    """No read lasts until its error arrives."""
    db = site.connect("web")
    changes = await db.watch("k").__aenter__()
    await db.close()
    with pytest.raises(kvorum.ClientClosedError):
        await poll(changes, read_s=0, pause_s=0.2, times=5)

    site.stop()
    with pytest.raises(kvorum.UnavailableError):
        await poll(site.connect("late").watch("k"), read_s=0, pause_s=1, times=20)
