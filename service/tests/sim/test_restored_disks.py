"""A node that comes back on an older copy of its disk."""

from __future__ import annotations

import asyncio

import pytest

from kvorum.cluster.changes import Action
from kvorum_sim.probes import Probe
from kvorum_sim.scenario import examine
from kvorum_sim.world import World
from tests.support.worlds import held, made, serving, settled, votes, written


@pytest.mark.essential(cases=1)
@pytest.mark.parametrize("seed", range(3))
def test_node_on_an_older_copy_of_its_disk_catches_up_and_votes_again(seed: int) -> None:
    """The leader that remembers its acknowledgements makes it a learner, sends what it lacks, and lets it vote."""
    world = World(seed)

    async def story() -> None:
        await settled(world)
        leader = world.leader()
        assert leader is not None
        follower = next(node_id for node_id in world.node_ids if node_id != leader.node_id)
        world.crash(follower, power=True)
        copy = world.disk(follower).copy()
        world.start(follower)
        wanted = await written(world, leader.node_id, 20, b"a")
        await world.until(world.converged, within_s=20, what="all nodes to agree")
        world.crash(follower)
        world.restore(follower, copy)
        restored = world.start(follower)
        await world.until(
            lambda: restored.consensus.standing.doubted, within_s=5, what="the node to hear what it has promised"
        )
        await world.until(world.converged, within_s=20, what="all nodes to agree again")
        assert not restored.consensus.standing.doubted
        assert leader.consensus.standing.is_leader
        assert world.probes[Probe.COPY_DOUBTED]
        await held(world, follower, wanted)

    world.run(story())


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("seed", range(3))
def test_node_on_an_older_copy_of_its_disk_elects_nobody_who_lacks_what_it_had_acknowledged(seed: int) -> None:
    """Writes are on the leader and on the node that forgot them; without the leader the other two must wait."""
    world = World(seed)

    async def story() -> None:
        await settled(world)
        leader = world.leader()
        assert leader is not None
        restored, apart = (node_id for node_id in world.node_ids if node_id != leader.node_id)
        world.crash(restored, power=True)
        copy = world.disk(restored).copy()
        world.start(restored)
        await world.until(world.converged, within_s=20, what="all nodes to agree")
        pairs = [(apart, other) for other in (leader.node_id, restored)]
        for one, other in pairs:
            world.cut(one, other)
            world.cut(other, one)
        wanted = await written(world, leader.node_id, 20, b"a")
        world.crash(restored)
        world.restore(restored, copy)
        process = world.start(restored)
        await world.until(
            lambda: process.consensus.standing.doubted, within_s=5, what="the node to hear what it has promised"
        )
        world.crash(leader.node_id)
        for one, other in pairs:
            world.heal(one, other)
            world.heal(other, one)
        await asyncio.sleep(15)
        assert world.leader() is None
        world.start(leader.node_id)
        await world.until(world.converged, within_s=20, what="all nodes to agree again")
        await held(world, restored, wanted)

    world.run(story())


@pytest.mark.parametrize("seed", range(3))
def test_only_voter_of_an_older_copy_does_not_lead_beside_those_who_joined_since(seed: int) -> None:
    """By its log it needs nobody. It listens first, hears of the others, and follows their leader."""
    world = World(seed, nodes=1)

    async def story() -> None:
        world.start(0)
        await serving(world)
        world.crash(0, power=True)
        copy = world.disk(0).copy()
        world.start(0)
        await serving(world)
        for _ in range(2):
            node_id = world.add_node()
            assert (await made(world, 0, Action.ADD, node_id)).ok
            await votes(world, node_id)
        wanted = await written(world, 0, 20, b"a")
        world.crash(0)
        world.restore(0, copy)
        restored = world.start(0)
        end = world.loop.time() + 10
        while world.loop.time() < end:
            await asyncio.sleep(0.05)
            assert not restored.consensus.standing.is_leader or restored.consensus.standing.members.quorum > 1
        await held(world, 0, wanted)

    world.run(story())


async def copy_of_a_learner(world, node_id):
    """Give a node a new disk, and copy that before the node votes. The node stays down."""
    world.crash(node_id, power=True)
    world.wipe(node_id)
    standing = world.start(node_id).consensus.standing
    await world.until(
        lambda: standing.membership == "learner" and standing.applied_index, within_s=20, what="a learner's snapshot"
    )
    world.crash(node_id, power=True)
    return world.disk(node_id).copy()


async def restore_until_doubted(world, node_id, copy):
    """Restart a node on a copy, and wait until a peer has told it so."""
    world.crash(node_id, power=True)
    world.restore(node_id, copy)
    world.start(node_id)
    await world.until(lambda: world.probes[Probe.COPY_DOUBTED], within_s=5, what="the node to hear of its promise")


def test_learner_on_an_older_copy_of_its_disk_is_promoted(monkeypatch):
    """Its doubt ends although no change of the members makes it a learner."""
    world = World(0)

    async def story():
        await settled(world)
        leader = world.leader()
        learner = next(node_id for node_id in world.node_ids if node_id != leader.node_id)
        copy = await copy_of_a_learner(world, learner)
        with monkeypatch.context() as no_promotion:
            no_promotion.setattr("kvorum.cluster.seats._step", lambda *_: None)
            world.start(learner)
            wanted = await written(world, leader.node_id, 5, b"a")
            await asyncio.sleep(2)
            await restore_until_doubted(world, learner, copy)
        assert learner not in world.members().voters
        await world.until(world.converged, within_s=20, what="the learner to vote")
        await held(world, learner, wanted)

    world.run(story())


@pytest.mark.parametrize("restarts", [False, True])
def test_voter_on_a_copy_from_its_time_as_a_learner_elects_nobody_who_lacks_its_writes(restarts):
    """The copy's own list of members does not end the doubt."""
    world = World(0)

    async def story():
        await settled(world)
        leader = world.leader().node_id
        restored, apart = (node_id for node_id in world.node_ids if node_id != leader)
        copy = await copy_of_a_learner(world, restored)
        world.start(restored)
        await world.until(world.converged, within_s=20, what="the learner to vote")
        world.crash(apart, power=True)
        await written(world, leader, 5, b"a")
        await restore_until_doubted(world, restored, copy)
        world.crash(leader)
        if restarts:
            world.crash(restored, power=True)
            world.start(restored)
        world.start(apart)
        await asyncio.sleep(5)
        assert world.leader() is None

    world.run(story())


@pytest.mark.extended
def test_simulator_rolls_no_disk_back_while_a_peer_has_not_heard_its_node():
    """Refusals keep one link down from before the copy. The peer at its end could not know the copy for an old one."""
    verdict = examine(90_000_147, algorithm="paxos")

    assert verdict.verdict == "counted", verdict.reason
