"""Whole nodes whose store falls behind a large load, on virtual time."""

import asyncio

import pytest

from kvorum.consensus.upkeep.upkeep import LOOK_S, MEBIBYTE, UNMERGED_BYTES_FREE
from kvorum.core.codec import encode_set
from kvorum.core.errors import WriteStalledError
from kvorum.core.ports import EngineFiles
from kvorum_sim.linearizability import Outcome
from kvorum_sim.world import World
from tests.support.worlds import settled

LARGE = encode_set(b"", b"large", bytes(MEBIBYTE // 2))
SMALL = encode_set(b"", b"small", b"v")


async def formed(world):
    """Returns the leader."""
    await settled(world)
    return world.leader()


async def seconds_for(world, leader, body, count):
    began = world.now()
    for _ in range(count):
        assert (await world.write(leader.node_id, "set", body))[0] == Outcome.OK
    return world.now() - began


def test_leader_spreads_a_load_out_while_compactions_are_behind(monkeypatch):
    """By its bytes: small writes and reads are as quick as ever, and so is the load once the store has caught up."""
    world = World(1)

    async def story():
        leader = await formed(world)

        async def behind_by(excess):
            files = EngineFiles(0, 0.0, unmerged_bytes=UNMERGED_BYTES_FREE + excess)
            monkeypatch.setattr(leader.consensus.upkeep, "files", lambda: files)
            await asyncio.sleep(2 * LOOK_S)

        small_s = await seconds_for(world, leader, SMALL, 50)
        await behind_by(1024 * MEBIBYTE)
        assert await seconds_for(world, leader, SMALL, 50) < 1.5 * small_s
        assert 1.9 < await seconds_for(world, leader, LARGE, 9) < 2.2
        assert 2.2 < leader.consensus.proposals.grouping.paced_s_total < 2.3
        began = world.now()
        await world.read(leader.node_id, "nothing", lambda _: None, "read_index")
        assert world.now() - began < 0.05
        await behind_by(100 * 1024 * MEBIBYTE)
        assert 1.9 < await seconds_for(world, leader, LARGE, 3) < 2.2, "no pause is longer than a second"
        await behind_by(0)
        assert await seconds_for(world, leader, LARGE, 9) < 0.5

    world.run(story())


@pytest.mark.essential
def test_large_write_is_seldom_staged_again_while_the_engine_stalls(monkeypatch):
    """Each attempt takes the processor from the compaction that ends the stall."""
    world = World(1)

    def stall(_):
        raise WriteStalledError

    async def story():
        leader = await formed(world)
        with monkeypatch.context() as patch:
            patch.setattr(world.disk(leader.node_id).engine, "write", stall)
            writing = asyncio.ensure_future(seconds_for(world, leader, LARGE, 1))
            await asyncio.sleep(1)
        assert 1 < await writing < 1.1
        assert 10 < leader.consensus.applier.stalls_total < 25

    world.run(story())
