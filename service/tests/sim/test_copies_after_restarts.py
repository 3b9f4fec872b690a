"""What a restart must not make the nodes forget about unsound copies. The real scan runs."""

import asyncio

import pytest

from kvorum.cluster.changes import Action
from kvorum.consensus.base.contacts import VITALS_S
from kvorum.integrity.scan_note import encode_file
from kvorum.integrity.scan_state import Replica, Round, ScanState, differences_among
from kvorum_sim.copies.keys import KEPT
from kvorum_sim.copies.story import set_stage
from kvorum_sim.process import Bounds
from kvorum_sim.world import World
from tests.support.worlds import made, serving
from tests.unit.integrity.scanning_nodes import Cluster

INTERVAL_S = 4.0


def played(story, seed=0):
    world = World(seed, bounds=Bounds(scan_interval_s=INTERVAL_S))
    world.network.delay_s_max = 0.001

    async def whole():
        return await story(await set_stage(world), world)

    return world.run(whole())


def restart_without_files(stage, *node_ids):
    stage.stop(*node_ids)
    for node_id in node_ids:
        stage.world.disk(node_id).scan_file = None
    stage.start(*node_ids)


async def remove(world, node_id):
    assert (await made(world, 0, Action.REMOVE, node_id)).ok
    world.retire(node_id)


async def dispute(stage):
    """Only node 2 has all keys."""
    stage.lose(0, KEPT[0])
    stage.lose(1, KEPT[1])
    await stage.until_compared()


def test_mark_outlasts_a_scan_that_finds_no_majority():
    """One against one does not show that the node is equal."""

    async def story(stage, world):
        stage.lose(0, KEPT[0])
        await stage.until_compared()
        await remove(world, 2)
        restart_without_files(stage, 0, 1)
        await stage.until_compared()
        return world.process(0).damage.is_outvoted, world.process(1).scan.differences().disputes

    assert played(story) == (True, [[0], [1]])


def test_mark_outlasts_the_news_of_an_earlier_scan():
    """The node has lost its file, and first meets a peer that knows nothing of the verdict."""

    async def story(stage, world):
        await stage.until_compared()
        await asyncio.sleep(1)
        earlier_file = world.disk(1).scan_file
        stage.lose(0, KEPT[0])
        await stage.until_compared()
        stage.stop(1, 2)
        world.disk(1).scan_file = earlier_file
        restart_without_files(stage, 0)
        stage.start(1)
        await asyncio.sleep(1)
        return world.process(0).damage.is_outvoted, world.process(0).scan.status()["scan"]["last_complete"] is not None

    assert played(story) == (True, True)


def test_mark_outlasts_the_loss_of_the_seat():
    """The node's seat is opened, and its old directory comes back."""

    async def story(stage, world):
        stage.lose(0, KEPT[0])
        await stage.until_compared()
        stage.stop(0)
        assert (await made(world, 1, Action.REPLACE, 0)).ok
        stage.start(0)
        for _ in range(200):
            await asyncio.sleep(0.05)
            assert world.process(0).damage.is_outvoted

    played(story)


def test_mark_without_its_state_ends_once_the_node_is_equal():
    """So a false alarm does not last."""

    async def story(stage, world):
        world.losses.may_have_majority = True
        world.process(0).damage.take_verdict(world.folder(0).name, is_outvoted=True)
        restart_without_files(stage, 0, 1, 2)
        was_outvoted = world.process(0).damage.is_outvoted
        await stage.until_compared()
        return was_outvoted, world.process(0).damage.is_outvoted

    assert played(story) == (True, False)


def test_dispute_outlasts_a_power_failure(monkeypatch):
    """All nodes lose their power just after the scan."""
    monkeypatch.setattr("kvorum_sim.process.SCAN_FILE_LOST", 1.0)

    async def story(stage, world):
        await dispute(stage)
        for node_id in world.node_ids:
            world.crash(node_id)
        world.start_all()
        return await made(world, 0, Action.REMOVE, 2)

    assert played(story).text.startswith("the replicas differ")


@pytest.mark.parametrize("seed", range(3))
def test_new_leader_without_its_file_knows_the_dispute(seed, monkeypatch):
    """Only the node that is to go still knows of the dispute. The nodes look as seldom as with a daily scan."""
    monkeypatch.setattr("kvorum.integrity.scan.LOOKS_MIN", 0.1)

    async def story(stage, world):
        await dispute(stage)
        restart_without_files(stage, 0, 1)
        await made(world, 0, Action.TRANSFER, 0)
        return await made(world, 0, Action.REMOVE, 2)

    assert played(story, seed).text.startswith("the replicas differ")


def test_damaged_node_that_has_just_started_is_not_sound(monkeypatch):
    """It counts for the quorum before it has told of its damage. The other damaged node leads."""

    async def story(stage, world):
        await stage.corrupt([1, 2])
        await made(world, 0, Action.TRANSFER, 0)
        stage.stop(1)
        await stage.write(0, 0)
        await asyncio.sleep(VITALS_S)
        stage.stop(0)
        stage.start(1)
        monkeypatch.setattr(world.process(1).consensus.health, "_tell", lambda *_: None)
        world.loop.call_later(4, monkeypatch.undo)
        await serving(world)
        return await made(world, 2, Action.REMOVE, 0)

    assert played(story).text.startswith("no sound copy would be left")


def test_node_with_two_stores_in_the_file_counts_once(tmp_path):
    """Otherwise its group could pass for the largest one."""
    hashes = {Replica(0, 1, "state"): "a", Replica(1, 1, "state"): "b", Replica(1, 1, "state.1"): "b"}
    (tmp_path / "0").write_bytes(encode_file(ScanState(Round(1, 0, 0), differences=differences_among(hashes, 1))))
    scan = Cluster(tmp_path).nodes[0].scan

    assert sorted(scan.differing_groups()) == sorted(scan.differences().disputes) == [[0], [1]]
