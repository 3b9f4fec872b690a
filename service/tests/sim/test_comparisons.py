"""A store has lost a key with right checksums, and no scan has run. No copy may replace another one unread."""

import asyncio

import pytest

from kvorum.integrity import hashing
from kvorum.rebuild.report import REPORT_REQUEST, Phase
from kvorum_sim.streams import IDLE_S
from kvorum_sim.world import World
from tests.sim.rebuilding import corrupt, leave_behind, lose_key, play
from tests.support.worlds import settled, written

DAY_S = 86_400


async def is_refused(stage, reason):
    await stage.until(lambda: stage.node.rebuilder.phase != Phase.NONE, "an attempt")
    await stage.ends(Phase.REFUSED, reason)
    assert not stage.has_new_store


def test_rebuild_does_not_copy_a_leader_that_differs():
    """Neither by itself, nor on a plain request. A scan begins at once, and tells the operator."""

    async def story(stage):
        await stage.agrees()
        lose_key(stage, stage.leader)
        corrupt(stage.node)
        await is_refused(stage, "the replicas differ")
        await stage.is_refused("--trust-leader")
        await stage.until(stage.leader.scan.differing_groups, "the scan's finding")

    play(story, rebuild_damaged=True, scan_interval_s=DAY_S)


def test_node_waits_for_a_voter_that_gives_no_hash():
    """An operator can do without that voter."""

    async def story(stage):
        stage.world.crash(stage.other.node_id)
        corrupt(stage.node)
        await is_refused(stage, f"node {stage.other.node_id} has not confirmed")
        await stage.begin()
        await stage.ends(Phase.DONE)

    play(story, rebuild_damaged=True)


@pytest.mark.parametrize("is_wiped", [False, True], ids=["lags", "is empty"])
def test_leader_that_differs_sends_no_snapshot(is_wiped):
    """The node gets its snapshot once the operator has chosen a copy."""

    async def story(stage):
        await leave_behind(stage, is_wiped=is_wiped)
        row = lose_key(stage, stage.leader)
        node = stage.node = stage.world.start(stage.node.node_id)
        await asyncio.sleep(10)
        assert node.consensus.snapshots.installed_total == 0
        await stage.leader.cluster.membership.handover.hand_over(stage.other.node_id)
        await stage.leader.rebuilder.ask(stage.leader.node_id, begin=True, trust_leader=True)
        await stage.agrees()
        assert all(process.staging.engine.holds(row) for process in stage.world.alive)

    play(story)


def test_snapshot_that_the_quorum_needs_waits_for_nobody():
    """The only other voter is down."""

    async def story(stage):
        await leave_behind(stage)
        stage.world.crash(stage.other.node_id)
        node = stage.world.start(stage.node.node_id)
        await stage.until(lambda: node.consensus.snapshots.installed_total, "a snapshot")

    play(story)


def test_long_hashes_meet_at_one_index_under_writes(monkeypatch):
    """Two nodes ask at once, and find their indexes before the writes end. A hash outlasts the patience of a stream."""
    world = World(0)
    slices_at = hashing.StateHasher.slices_at

    async def slowly(hasher, wanted):
        async for found in slices_at(hasher, wanted):
            for _ in range(round(IDLE_S) + 1 if found else 0):
                await asyncio.sleep(1)
                yield None
            yield found

    async def write(client):
        end = world.now() + 1
        while world.now() < end:
            await world.set(client, world.leader().node_id, b"busy", b"1")

    async def compare(process):
        while (groups := process.comparison.groups(world.node_ids, ())) is None:
            await asyncio.sleep(0.1)
        return groups

    async def story():
        await settled(world)
        await written(world, 0, 3, b"cold")
        writers = [asyncio.ensure_future(write(client)) for client in range(4)]
        await asyncio.sleep(0.1)
        comparing = asyncio.gather(*(compare(world.process(node_id)) for node_id in (0, 1)))
        await asyncio.gather(*writers)
        assert await asyncio.wait_for(comparing, IDLE_S + 1) == [[[0, 1, 2]]] * 2

    monkeypatch.setattr(hashing.StateHasher, "slices_at", slowly)
    world.run(story())


def test_leader_keeps_the_copy_that_is_to_be_trusted():
    """Nothing would speak against the only follower that is up."""

    async def story(stage):
        await stage.agrees()
        lose_key(stage, stage.node)
        stage.world.crash(stage.other.node_id)
        stage.node = stage.leader
        await stage.node.rebuilder.ask(stage.node.node_id, begin=True, trust_leader=True)
        await stage.ends(Phase.REFUSED, "the node leads")

    play(story)


def test_trust_does_not_pass_to_the_next_leader():
    """The leader changes after the command, and before the node chooses its source."""

    async def story(stage):
        await stage.agrees()
        lose_key(stage, stage.other)
        answer = stage.leader.cluster.peers.streams[REPORT_REQUEST]

        async def after_a_change(argument):
            await stage.leader.cluster.membership.handover.hand_over(stage.other.node_id)
            async for item in answer(argument):
                yield item

        stage.leader.cluster.peers.streams[REPORT_REQUEST] = after_a_change
        await stage.node.rebuilder.ask(stage.node.node_id, begin=True, trust_leader=True)
        await stage.ends(Phase.REFUSED, "the replicas differ")

    play(story)


def test_leader_copies_no_voter_that_lags():
    """That voter gives no hash, so nothing would speak against its copy."""

    async def story(stage):
        await stage.agrees()
        row = lose_key(stage, stage.node)
        stage.node.consensus.applier.pause()
        await stage.write()
        stage.node = stage.leader
        await stage.begin()
        await stage.ends(Phase.DONE)
        assert stage.node.staging.engine.holds(row)

    play(story)
