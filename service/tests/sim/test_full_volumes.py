"""Clusters on small volumes under the real plan: whole histories, and one case for each part that follows the plan."""

import asyncio

import pytest

from kvorum.config.settings import Mvcc, Quota, Settings, Wal
from kvorum.consensus.upkeep import snapshots, upkeep
from kvorum_sim.process import Bounds
from kvorum_sim.scenario import play_out
from kvorum_sim.small_site import SmallVolume
from kvorum_sim.space.stage import VALUE_BYTES, WRITERS, Stage
from kvorum_sim.space.story import KIND, ROUNDS
from kvorum_sim.tables import BYTES_PER_S
from kvorum_sim.world import World

MIB = 1 << 20
KEYS_PER_MIB = MIB // VALUE_BYTES
SHORT_HISTORY = Mvcc(retention_seconds=10)
LONG_LOG = Wal(retain_bytes=1024 * MIB)
SEED_OF_A_FAST_CLUSTER = 23


@pytest.mark.extended(after=2)
@pytest.mark.parametrize("algorithm", ["raft", "paxos"])
@pytest.mark.parametrize("seed", [2, 9, *range(20, 26), 37, 62])
def test_full_cluster_deletes_logs_in_and_takes_writes_again_without_an_operator(seed, algorithm):
    """A history of each seed."""
    world, _ = play_out(seed, (KIND,), algorithm=algorithm)
    assert world.faults[KIND] == ROUNDS


def play(story, mebibytes, settings, seed=3, **bounds):
    world = World(seed, bounds=Bounds(volume=SmallVolume(mebibytes * MIB, settings), **bounds))
    stage = Stage(world)

    async def whole():
        await stage.start()
        await story(stage)
        await stage.judge_keys()

    world.run(whole())


async def add(stage, mebibytes):
    for _ in range(mebibytes * KEYS_PER_MIB // WRITERS):
        assert all(await asyncio.gather(*(stage.add() for _ in range(WRITERS)))), "a write is refused"


async def overwrite(stage, mebibytes, pause_s):
    for _ in range(mebibytes * KEYS_PER_MIB):
        assert await stage.overwrite(b"busy"), "a write is refused"
        await asyncio.sleep(pause_s)


def set_speed_of_compactions(stage, bytes_per_s):
    for node_id in stage.world.node_ids:
        stage.world.engine(node_id).tables.bytes_per_s = bytes_per_s


def test_burst_between_two_looks_leaves_the_headroom():
    """More bytes than the volume has arrive at once."""

    async def story(stage):
        taken = await asyncio.gather(*(stage.add(through=stage.leader) for _ in range(32 * KEYS_PER_MIB)))
        assert any(taken)
        assert not all(taken)

    play(story, 32, Settings())


def test_stream_that_outruns_the_reports_of_the_peers_leaves_the_headroom():
    """The volumes fill between two regular looks, while the last reports still say that the peers have room."""

    async def story(stage):
        while any(await asyncio.gather(*(stage.add(through=stage.leader) for _ in range(4 * WRITERS)))):
            pass
        assert len(stage.stored) > 4 * KEYS_PER_MIB

    play(story, 32, Settings(), seed=SEED_OF_A_FAST_CLUSTER)


def test_archiver_that_stands_still_keeps_the_log_only_while_that_costs_no_write():
    """The operator allows a log that is larger than the volume."""

    async def story(stage):
        archived = stage.leader.executor.applied_index
        for process in stage.world.alive:
            process.consensus.cutter.archived_index = lambda: archived
        await overwrite(stage, 4, pause_s=0.2)
        assert stage.leader.consensus.standing.machine.base_index <= archived
        await overwrite(stage, 22, pause_s=0.2)

    play(story, 32, Settings(wal=LONG_LOG, mvcc=SHORT_HISTORY), retain_entries=5, flush_entries=10)


def test_little_garbage_is_swept_before_it_fills_a_store(monkeypatch):
    """The garbage never reaches the fifth of the store that is worth a sweep anyway."""
    monkeypatch.setattr(upkeep, "SMALL_BYTES", 0)

    async def story(stage):
        await add(stage, 21)
        await overwrite(stage, 5, pause_s=1.0)

    play(story, 64, Settings(quota=Quota(soft_limit_bytes=24 * MIB), mvcc=SHORT_HISTORY))


def test_log_is_kept_for_a_slow_snapshot_while_the_disk_has_room(monkeypatch):
    """Many times the bound of the log is written meanwhile. Without those entries, a second snapshot would follow."""
    monkeypatch.setattr(snapshots, "PAUSE_S", 1.0)

    async def story(stage):
        world = stage.world
        follower = next(node_id for node_id in world.node_ids if node_id != stage.leader.node_id)
        world.crash(follower)
        await add(stage, 3)
        await asyncio.sleep(5)
        returned = world.start(follower).consensus.snapshots
        while not returned.installed_total:
            assert await stage.overwrite(b"busy", through=stage.leader)
            await asyncio.sleep(0.1)
        await world.until(world.converged, within_s=30, what="the follower to catch up")
        assert returned.installed_total == 1

    play(story, 256, Settings(wal=Wal(retain_bytes=MIB)), retain_entries=5, flush_entries=5)


def test_merge_that_a_replay_has_held_back_follows_the_replay():
    """The merge fits the free space, but not beside a second copy of the log."""

    async def story(stage):
        set_speed_of_compactions(stage, 1)
        await add(stage, 17)
        for node_id in stage.world.node_ids:
            stage.world.crash(node_id)
        set_speed_of_compactions(stage, BYTES_PER_S)
        stage.world.start_all()
        assert not any(process.executor.files().is_writing for process in stage.world.alive)
        await stage.start()
        await stage.world.until(lambda: stage.leader.executor.files().unmerged_bytes < MIB, within_s=5, what="a merge")

    play(story, 64, Settings(wal=LONG_LOG))


def test_writes_slow_down_while_the_small_files_of_a_small_volume_pile_up():
    """On a large volume, so few unmerged bytes would mean nothing."""

    async def seconds_for_3_mib(stage):
        began = stage.world.now()
        await add(stage, 3)
        return stage.world.now() - began

    async def story(stage):
        set_speed_of_compactions(stage, 1)
        unpaced_s = await seconds_for_3_mib(stage)
        await add(stage, 10)
        await asyncio.sleep(upkeep.LOOK_S)
        assert await seconds_for_3_mib(stage) > unpaced_s + 0.5

    play(story, 64, Settings())
