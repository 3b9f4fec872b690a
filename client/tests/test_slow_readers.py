"""What a watch asks for while its changes wait for a read, on three real nodes and virtual time."""

from __future__ import annotations

import asyncio
import functools
import json

import pytest

import kvorum
from kvorum.consensus.base.settings import ConsensusSettings, RetentionSettings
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


@pytest.mark.parametrize(
    ("told_s", "every_s", "most"), [(300, 1, 2), (300, 8, 2), (300, 25, 4), (20, 5, 4), (None, 1, 3)]
)
@simulated
async def test_slow_reader_asks_once_for_each_read_and_each_pause(site, calls, told_s, every_s, most):
    """And once for the first of its twenty changes. The first round learns the retention, if the node tells it."""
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
        await eventually(lambda: changes._source._calls.retention_s() == 300)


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
