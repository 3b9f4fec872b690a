"""What a watch asks for while its changes wait for a read, on three real nodes and virtual time."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import json

import pytest

import kvorum
from kvorum.consensus.base.settings import ConsensusSettings, RetentionSettings
from kvorum_client._calls.read_ahead import FETCH_S
from kvorum_client._connections.watching import WatchConnection
from tests.support.waiting import eventually
from tests.unit.database.simulation import simulated

pytestmark = pytest.mark.slow


@pytest.fixture
def _shortest_retention(monkeypatch):
    settings = functools.partial(ConsensusSettings, retention=RetentionSettings(retention_s=1))
    monkeypatch.setattr("kvorum_sim.process.ConsensusSettings", settings)


@pytest.fixture
def calls(monkeypatch):
    """The ranges of each watch call."""
    made, send = [], WatchConnection.watch

    def noted(connection, fields, patience_s):
        made.append(fields["ranges"])
        return send(connection, fields, patience_s)

    monkeypatch.setattr(WatchConnection, "watch", noted)
    return made


async def values(changes, count):
    return [(await changes.next(30)).value for _ in range(count)]


async def set_after(db, pause_s, value):
    await asyncio.sleep(pause_s)
    await db.set("k", value)


def tell_retention(site, retention_s):
    """Simulated nodes have no overview of their own."""
    for node in site.world.node_ids:
        site.world.process(node).server.edge.overview = lambda _rights: json.dumps({"retention_s": retention_s})


@pytest.mark.extended(after=2)
@pytest.mark.parametrize(
    ("told_s", "every_s", "most"), [(300, 1, 2), (300, 8, 2), (300, 25, 4), (20, 5, 5), (None, 1, 3)]
)
@simulated
async def test_slow_reader_asks_once_for_each_read_and_each_pause(site, calls, told_s, every_s, most):
    """
    And once for the first of its twenty changes, and once more if a read's fetch finds nothing.

    The first round learns the retention, if the node tells it.
    """
    if told_s:
        tell_retention(site, told_s)
    db = site.connect("web")
    async with db.watch("k") as changes:
        asked = []
        for _ in range(4):
            calls.clear()
            writes = [set_after(db, every_s * number / 21, number) for number in range(20)]
            await asyncio.gather(*writes, asyncio.sleep(every_s))
            assert await values(changes, 20) == [*range(20)]
            asked.append(len(calls))

    assert max(asked[1:]) <= most


async def test_node_of_a_program_tells_a_watch_its_retention():
    """The overview is made for the console, so this holds the field in place."""
    async with kvorum.connect_async("memory:") as db, db.watch("k") as changes:
        await eventually(lambda: changes._source.calls.retention_s() == 300)


@simulated
async def test_read_does_not_wait_for_the_pause_after_an_unread_change(site):
    """The second change is committed during that pause."""
    db, clock = site.connect("web"), asyncio.get_running_loop().time
    async with db.watch("k") as changes:
        await db.set("k", 1)
        await asyncio.sleep(0.1)
        await db.set("k", 2)
        began = clock()

        assert await values(changes, 2) == [1, 2]
        assert clock() - began < 0.1


async def set_slowly(db, count):
    """The last change is then no longer on its way."""
    for number in range(count):
        await set_after(db, 0.02, number)
    await asyncio.sleep(0.2)


async def collect(changes, wait_s):
    found = []
    with contextlib.suppress(TimeoutError):
        while True:
            found.append((await changes.next(wait_s)).value)
    return found


@pytest.mark.parametrize("count", [1, 5])
@simulated
async def test_reads_without_time_get_all_changes_of_a_pause(site, count):
    """They wait for one answer of the node, also if that answer has no change."""
    db, clock = site.connect("web"), asyncio.get_running_loop().time
    async with db.watch("k") as changes:
        for _ in range(3):
            await set_slowly(db, count)
            began = clock()

            assert await collect(changes, 0) == [*range(count)]
            assert clock() - began < 0.1


@simulated
async def test_silent_node_delays_only_one_read_without_time(site, monkeypatch):
    """The change that has arrived is handed out all the same."""
    db, loop = site.connect("web"), asyncio.get_running_loop()
    async with db.watch("k") as changes:
        await set_slowly(db, 5)
        monkeypatch.setattr(WatchConnection, "watch", lambda *_: loop.create_future())
        began = loop.time()

        assert [await collect(changes, 0) for _ in range(3)] == [[0], [], []]
        assert loop.time() - began == pytest.approx(FETCH_S, abs=0.01)


@simulated
async def test_watch_pauses_no_more_once_a_read_was_cancelled_during_a_fetch(site):
    """A subscription collects its batches in this way."""
    db = site.connect("web")

    async def collect_at_once():
        found = []
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(0):
                while True:
                    found.append((await anext(changes)).value)
        return found

    async with db.watch("k") as changes:
        await set_slowly(db, 5)
        assert [*await collect_at_once(), *await collect(changes, 1)] == [*range(5)]
        await set_slowly(db, 5)

        assert await collect_at_once() == [*range(5)]


@pytest.mark.usefixtures("_shortest_retention")
@simulated
async def test_unread_changes_keep_their_place_with_the_shortest_retention(site):
    """They go on coming for many times as long as the history reaches."""
    tell_retention(site, 1)
    db = site.connect("web")
    async with db.watch("k") as changes:
        for number in range(50):
            await set_after(db, 0.2, number)

        assert site.world.leader().executor.low_watermark > changes.version
        assert await values(changes, 50) == [*range(50)]
