"""A small volume takes a rebuild, and a node that has filled a smaller volume than its peers' comes back."""

import asyncio

import pytest

from kvorum.cluster.copies import Differences
from kvorum.config.settings import Mvcc, Settings
from kvorum.core.codec import encode_delete, encode_set
from kvorum.core.errors import OutOfSpaceError
from kvorum.rebuild.rejoiner import WATCH_S
from kvorum.rebuild.report import Phase
from kvorum_sim.linearizability import Outcome
from kvorum_sim.process import Bounds
from kvorum_sim.small_site import SmallVolume
from kvorum_sim.space.stage import Stage, value_of
from kvorum_sim.world import World

pytestmark = pytest.mark.slow

MIB = 1 << 20
SETTINGS = Settings(mvcc=Mvcc(retention_seconds=2))
UNEQUAL = SmallVolume(64 * MIB, SETTINGS, first_node_bytes=8 * MIB)
KEYS = 160
"""They take 10 MiB."""


def play(story, volume=UNEQUAL, **bounds):
    world = World(3, bounds=Bounds(volume=volume, **bounds))
    stage = Stage(world)

    async def whole():
        await stage.start()
        await story(stage, world)

    world.run(whole())


async def write(world, body):
    """Through a roomy node, and again if a leader withdraws meanwhile."""
    while (await world.write(1, "a write", body))[0] != Outcome.OK:
        await asyncio.sleep(0.1)


async def overfill(stage):
    for number in range(KEYS):
        stage.stored.append(key := b"key-%d" % number)
        await write(stage.world, encode_set(b"", key, value_of(key)))
        await asyncio.sleep(0.05)
    assert not stage.world.process(0).consensus.standing.has_space


async def delete_until(stage, count):
    while len(stage.stored) > count:
        stage.absent.append(key := stage.stored.pop())
        await write(stage.world, encode_delete(b"", key))


async def keeps_its_data(world):
    await asyncio.sleep(5 * WATCH_S)
    assert not world.process(0).has_discarded


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("algorithm", ["raft", "paxos"])
def test_full_node_returns_once_the_data_fit_its_volume(algorithm):
    """What is left would never fit beside the node's old store."""

    async def story(stage, world):
        await overfill(stage)
        await keeps_its_data(world)
        await delete_until(stage, KEYS // 3)
        await world.until(lambda: world.process(0).has_discarded, within_s=60, what="node 0 to discard its data")
        world.crash(0, power=True)
        world.wipe(0)
        standing = world.start(0).consensus.standing
        await world.until(lambda: standing.membership == "voter", within_s=60, what="node 0 to vote")
        await stage.judge_keys()
        stage.judge_disks()

    play(story, algorithm=algorithm)


def outvote(world, process):
    world.outvoted = lambda _: None  # the judge knows that the data is sound
    process.damage.take_verdict(process.staging.engine.folder.name, is_outvoted=True)


def outvote_a_peer(world):
    outvote(world, next(process for process in world.alive if process.node_id and process is not world.leader()))


def outvote_the_node(world):
    outvote(world, world.process(0))


def dispute(world):
    world.process(0).cluster.membership.differences = lambda: Differences(disputes=[[0], [1], [2]])


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("doubt", [outvote_a_peer, outvote_the_node, dispute])
def test_full_node_keeps_data_that_may_be_needed(doubt):
    """The other nodes' stores would fit."""

    async def story(stage, world):
        await overfill(stage)
        await delete_until(stage, 0)
        doubt(world)
        await world.until(lambda: stage.leader.executor.files().bytes < MIB, within_s=60, what="a small store")
        await keeps_its_data(world)

    play(story)


def test_node_that_has_caught_up_without_the_snapshot_keeps_its_data():
    """The snapshot has met a full disk, but the next leader still has the entries."""

    async def refuse():
        msg = "no room for a second store"
        raise OutOfSpaceError(msg)

    async def story(stage, world):
        world.crash(0)
        await write(world, encode_set(b"", b"missed", b"1"))
        leader = stage.leader
        leader.consensus.applier.flush_now()
        await asyncio.sleep(1)
        leader.consensus.compact_log()
        node = world.start(0)
        node.staging.begin = refuse
        await world.until(lambda: node.consensus.snapshots.lacks_space, within_s=30, what="a snapshot to fail")
        await leader.cluster.membership.handover.hand_over(3 - leader.node_id, why="manual")
        await stage.judge_keys()
        await keeps_its_data(world)

    play(story, SmallVolume(32 * MIB))


def test_volume_below_the_default_reserve_takes_a_rebuild():
    """The whole volume is smaller than `database.reserve_bytes`."""

    async def story(stage, world):
        assert await stage.add()
        rebuilder = next(process for process in world.alive if process is not stage.leader).rebuilder
        await rebuilder.ask(rebuilder.report().node_id, begin=True)
        await world.until(lambda: rebuilder.phase not in Phase.RUNNING, within_s=30, what="the rebuild to end")
        assert (rebuilder.phase, rebuilder.report().reason) == (Phase.DONE, "")
        await stage.judge_keys()

    play(story, SmallVolume(32 * MIB))
