"""A small volume takes a rebuild, and a node that has filled a smaller volume than its peers' comes back."""

import asyncio

import pytest

from kvorum.cluster.changes import Action
from kvorum.cluster.copies import Differences
from kvorum.config.settings import Mvcc, Settings
from kvorum.core.cluster import Configuration
from kvorum.core.codec import encode_delete, encode_set
from kvorum.core.errors import OutOfSpaceError
from kvorum.rebuild.rejoiner import WATCH_S
from kvorum.rebuild.report import Phase
from kvorum_sim.copies.keys import row_of
from kvorum_sim.linearizability import Outcome
from kvorum_sim.process import Bounds
from kvorum_sim.small_site import SmallVolume
from kvorum_sim.space.stage import Stage, value_of
from kvorum_sim.volume import table_of
from kvorum_sim.world import World
from tests.support.worlds import made, votes

pytestmark = pytest.mark.slow

MIB = 1 << 20
SETTINGS = Settings(mvcc=Mvcc(retention_seconds=2))
UNEQUAL = SmallVolume(64 * MIB, SETTINGS, first_node_bytes=8 * MIB)
ROOMY = SmallVolume(32 * MIB)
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


@pytest.mark.extended
def test_full_node_keeps_its_data_while_its_peers_differ():
    """The real scan finds that while the node hears nothing. Its copy is the only one that can decide."""

    async def story(stage, world):
        await overfill(stage)
        world.losses.plant(world.engine(1), row_of(stage.stored[0]))
        await world.until(lambda: stage.leader.scan.differences().disputes, within_s=60, what="a dispute")
        await delete_until(stage, 1)
        await world.until(lambda: stage.leader.executor.files().bytes < MIB, within_s=60, what="a small store")
        await keeps_its_data(world)

    play(story, scan_interval_s=4.0)


def lose_key(world, row):
    world.losses.plant(world.engine(1), row)


def flip_bit(world, row):
    world.engine(1).flush()
    world.folder(1).corrupt = frozenset({table_of(row)})


async def hear_nothing(_node_id, **_):
    """Keeps the full node from deciding before the flaw is there."""


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("flaw", [lose_key, flip_bit])
def test_full_node_keeps_its_data_beside_a_flaw_that_nobody_has_met(flaw):
    """No scan runs, and no client reads the key."""

    async def story(stage, world):
        await overfill(stage)
        world.process(0).rebuilder.ask, ask = hear_nothing, world.process(0).rebuilder.ask
        await delete_until(stage, 1)
        await world.until(lambda: world.process(1).executor.files().bytes < MIB, within_s=60, what="a small store")
        flaw(world, row_of(stage.stored[0]))
        world.process(0).rebuilder.ask = ask
        await keeps_its_data(world)

    play(story)


async def refuse():
    msg = "no room for a second store"
    raise OutOfSpaceError(msg)


async def cut_logs(*processes):
    for process in processes:
        process.consensus.applier.flush_now()
        await asyncio.sleep(1)
        process.consensus.compact_log()


async def start_without_room(world):
    node = world.start(0)
    node.staging.begin = refuse
    await world.until(lambda: node.consensus.snapshots.lacks_space, within_s=30, what="a snapshot to fail")
    return node


async def miss_a_write(world):
    world.crash(0)
    await write(world, encode_set(b"", b"missed", b"1"))


def test_node_that_has_caught_up_without_the_snapshot_keeps_its_data():
    """The snapshot has met a full disk, but the next leader still has the entries."""

    async def story(stage, world):
        await miss_a_write(world)
        leader = stage.leader
        await cut_logs(leader)
        await start_without_room(world)
        await leader.cluster.membership.handover.hand_over(3 - leader.node_id, why="manual")
        await stage.judge_keys()
        await keeps_its_data(world)

    play(story, ROOMY)


@pytest.mark.parametrize("has_grown", [True, False])
def test_node_discards_only_if_its_snapshots_go_on_failing(has_grown):
    """After the volume has grown, the next snapshot takes longer than the node watches its shortage."""

    async def story(stage, world):
        await miss_a_write(world)
        await cut_logs(*world.alive)
        node = await start_without_room(world)

        async def begin_slowly():
            await asyncio.sleep(2 * WATCH_S)
            return await type(node.staging).begin(node.staging)

        if has_grown:
            node.staging.begin = begin_slowly
        await asyncio.sleep(5 * WATCH_S)
        assert (node.has_discarded, node.consensus.snapshots.installed_total) == (not has_grown, has_grown)

    play(story, ROOMY)


async def add_voter(world):
    node_id = world.add_node()
    assert (await made(world, 1, Action.ADD, node_id)).ok
    await votes(world, node_id)
    return node_id


def test_node_that_has_missed_a_new_voter_keeps_the_vote_that_the_quorum_needs():
    """It knows of three voters. There are four, and the new one is down."""

    async def story(stage, world):
        await miss_a_write(world)
        added = await add_voter(world)
        await cut_logs(*world.alive)
        await start_without_room(world)
        world.crash(added)
        await keeps_its_data(world)

    play(story, ROOMY)


def test_first_node_keeps_its_data_if_a_minority_could_form_a_second_cluster():
    """Two of five voters may discard at once, and this node lists only those two."""

    async def story(stage, world):
        for _ in range(2):
            await add_voter(world)
        await stage.judge_keys()
        await miss_a_write(world)
        await cut_logs(*world.alive)
        listed = (await start_without_room(world)).cluster.birth.listed
        listed.members = Configuration.of(listed.members.members[:2])
        await keeps_its_data(world)

    play(story, ROOMY)


def test_volume_below_the_default_reserve_takes_a_rebuild():
    """The whole volume is smaller than `database.reserve_bytes`."""

    async def story(stage, world):
        assert await stage.add()
        rebuilder = next(process for process in world.alive if process is not stage.leader).rebuilder
        await rebuilder.ask(rebuilder.report().node_id, begin=True)
        await world.until(lambda: rebuilder.phase not in Phase.RUNNING, within_s=30, what="the rebuild to end")
        assert (rebuilder.phase, rebuilder.report().reason) == (Phase.DONE, "")
        await stage.judge_keys()

    play(story, ROOMY)
