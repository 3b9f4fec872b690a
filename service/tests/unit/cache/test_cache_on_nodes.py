"""The memory cache on three real nodes, on virtual time: through a follower, beside the store, and in an upgrade."""

from __future__ import annotations

import asyncio
import math
import pickle
from random import Random

import pytest

import kvorum
from kvorum.cache import forwarding
from kvorum_client import KvorumClient, KvorumError
from kvorum_client.backends._caches.memory.entries import MemoryEntries
from kvorum_client.toolkit import codec_named
from kvorum_sim.world import World
from tests.support.worlds import settled

FOREVER = math.inf


def on_nodes(story):
    """Run a story with a cache whose one address leads to a follower. The members' own names lead nowhere."""
    world = World(1, nodes=3, edge=True)
    world.network.delay_s_max = 0.001

    async def run():
        await settled(world)
        follower = world.process((world.leader().node_id + 1) % 3)

        async def connect(factory, host, port):
            if host != "one":
                await asyncio.Future()
            return await world.clients.sockets.connect("client", factory, f"node-{follower.node_id}", port)

        chance = Random(1)
        options = {"random": chance, "new_client_id": lambda: chance.randbytes(16), "connections_max": 40}
        async with KvorumClient(["one:9090"], connector=connect, **options) as client:
            db = kvorum.AsyncDatabase(client, kvorum.Subspace(("shop",)), codec_named("bytes"))
            await story(world, follower, MemoryEntries(db, None, (FOREVER, FOREVER), pickle))

    world.run(run())


def test_follower_forwards_every_call_and_nothing_reaches_the_log():
    """Batches beyond one request are split."""

    async def story(world, follower, cache):
        written = world.leader().executor.last_commit_version
        values = {(f"key {number}",): bytes(5000) for number in range(300)}
        assert await cache.set_many(values | {("huge",): bytes(2_000_000)}, FOREVER) == {("huge",)}
        assert await cache.get_many([("huge",), *values]) == [None, *values.values()]
        assert await cache.names("key 29") == ["key 29", *(f"key 29{digit}" for digit in range(10))]
        assert [await cache.add(("n",), pickle.dumps(1), FOREVER) for _ in range(2)] == [True, False]
        assert [await cache.increment(("n",), delta) for delta in (1, 2**70, -(2**70), 0.5)] == [2, 2**70 + 2, 2, 2.5]
        assert await cache.deadline(("n",)) == FOREVER
        assert await cache.remove_many([("huge",), *values]) == 300

        assert world.leader().executor.last_commit_version == written
        assert not follower.cache.leader.caches.by_name

    on_nodes(story)


def test_increments_of_a_pickled_number_all_count_while_the_follower_paces_them(monkeypatch):
    """All of them race to replace the pickle with digits."""
    monkeypatch.setattr(forwarding, "UNDER_WAY_MAX", 2)

    async def story(_world, follower, cache):
        forwarder, under_way = follower.cache._forwarder, []
        send = forwarder._send
        forwarder._send = lambda *frame: under_way.append(len(forwarder._sent) + 1) or send(*frame)

        await cache.add(("n",), pickle.dumps(0), FOREVER)
        assert sorted(await asyncio.gather(*(cache.increment(("n",), 1) for _ in range(60)))) == [*range(1, 61)]
        assert await cache.get_many([("n",)]) == [pickle.dumps(60)]
        assert max(under_way) == 2

    on_nodes(story)


def test_deposed_leader_frees_its_entries():
    """It needs no request for that."""

    async def story(world, _follower, cache):
        leader = world.leader()
        await cache.set_many({(str(number),): b"v" for number in range(200)}, FOREVER)
        for peer in {*world.node_ids} - {leader.node_id}:
            world.cut(leader.node_id, peer)
            world.cut(peer, leader.node_id)
        await world.until(lambda: leader.cache.leader.caches.size == 0, within_s=10, what="freed entries")

        assert await cache.get_many([("0",)]) == [None]

    on_nodes(story)


def test_cache_without_a_place_is_named_in_the_log_now_and_then(monkeypatch):
    """Each warning counts the writes since the one before."""
    monkeypatch.setattr("kvorum.cache.caches.CACHES_MAX", 0)
    monkeypatch.setattr("kvorum.cache.service.LOG_INTERVAL_S", 2)

    async def story(world, _follower, cache):
        said = []
        world.leader().logger.warning = lambda _, **fields: said.append((fields["cache"], fields["refused_writes"]))
        for _ in range(3):
            assert not await cache.add(("k",), b"v", FOREVER)
            await asyncio.sleep(0.4)
        await asyncio.sleep(4)

        assert said == [("shop", 1), ("shop", 2)]

    on_nodes(story)


def test_limit_of_zero_refuses_the_calls():
    """The error names the setting."""

    async def story(world, _follower, cache):
        world.leader().cache.leader.caches.max_bytes = 0
        with pytest.raises(KvorumError, match=r"cache\.max_bytes"):
            await cache.get_many([("k",)])

    on_nodes(story)
