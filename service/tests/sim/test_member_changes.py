"""Clusters whose members change while nodes crash, lag and lose their disks, in virtual time."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from itertools import product
from typing import TYPE_CHECKING

import pytest

from kvorum.app.administration.admin import Administration
from kvorum.cluster.changes import Action, Change
from kvorum.consensus.base.frames import MACHINE, Position
from kvorum.raft.messages import AppendRequest
from kvorum_sim.process import Bounds
from kvorum_sim.world import World
from tests.support.worlds import LONG_S, held, made, serving, settled, votes, written

if TYPE_CHECKING:
    from kvorum.core.ids import NodeId
    from kvorum_sim.process import Process


@pytest.mark.extended(after=2)
@pytest.mark.parametrize("seed", range(5))
def test_member_that_missed_all_changes_follows_nodes_it_never_heard_of(seed: int) -> None:
    """A node was cut off while all others were exchanged: it takes entries from a leader unknown to it."""
    world = World(seed)

    async def story() -> None:
        await settled(world)
        wanted = await written(world, 0, 5, b"a")
        for node_id in world.node_ids:
            await votes(world, node_id)
        for other in (0, 1):
            world.cut(2, other)
            world.cut(other, 2)
        await serving(world)
        for _ in range(2):
            node_id = world.add_node()
            world.cut(2, node_id)
            world.cut(node_id, 2)
            assert (await made(world, 0, Action.ADD, node_id)).ok
            await votes(world, node_id)
        for node_id, asked in ((0, 1), (1, 3)):
            outcome = await made(world, asked, Action.REMOVE, node_id)
            assert outcome.ok, outcome
            world.retire(node_id)
        wanted |= await written(world, 3, 5, b"b")
        for other in (0, 1, 3, 4):
            world.heal(2, other)
            world.heal(other, 2)
        await held(world, 2, wanted)

    world.run(story())


@pytest.mark.parametrize("seed", range(3))
def test_member_behind_the_log_takes_the_snapshot_of_a_leader_it_never_heard_of(seed: int) -> None:
    """All others were exchanged and the log no longer reaches back: only the unknown leader's snapshot can help."""
    world = World(seed, bounds=Bounds(retain_entries=5, flush_entries=10))

    async def story() -> None:
        await settled(world)
        world.crash(2)
        for _ in range(2):
            node_id = world.add_node()
            assert (await made(world, 0, Action.ADD, node_id)).ok
            await votes(world, node_id)
        for node_id, asked in ((0, 1), (1, 3)):
            outcome = await made(world, asked, Action.REMOVE, node_id)
            assert outcome.ok, outcome
            world.retire(node_id)
        wanted = await written(world, 3, 60, b"b")
        await serving(world)
        behind = world.start(2)
        await held(world, 2, wanted)
        assert behind.consensus.snapshots is not None
        assert behind.consensus.snapshots.installed_total

    world.run(story())


@pytest.mark.parametrize("seed", range(3))
def test_two_wiped_disks_found_no_cluster_beside_the_node_that_remembers(seed: int) -> None:
    """Two nodes start on empty disks, and a moment later the third one, which holds everything."""
    world = World(seed)

    async def story() -> None:
        await settled(world)
        await written(world, 0, 5, b"a")
        for node_id in world.node_ids:
            world.crash(node_id)
        for node_id in (0, 1):
            world.wipe(node_id)
            world.start(node_id)
        await asyncio.sleep(0.2)
        world.start(2)
        end = world.loop.time() + 15
        while world.loop.time() < end:
            await asyncio.sleep(0.1)
            assert world.leader() is None

    world.run(story())


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("seed", range(5))
def test_newcomer_crashes_while_it_joins_and_the_leader_too(seed: int) -> None:
    """A learner that loses power in the middle of joining goes on where it was, under another leader."""
    world = World(seed)

    async def story() -> None:
        await settled(world)
        wanted = await written(world, 0, 20, b"a")
        newcomer = world.add_node()
        outcome = await made(world, 1, Action.ADD, newcomer)
        assert outcome.ok, outcome
        for _ in range(3):
            await asyncio.sleep(world.chance.uniform(0, 0.2))
            world.crash(newcomer)
            world.start(newcomer)
        leader = world.leader()
        if leader is not None:
            world.crash(leader.node_id)
            await serving(world)
            world.start(leader.node_id)
        await votes(world, newcomer)
        await held(world, newcomer, wanted)

    world.run(story())


@pytest.mark.essential
def test_changes_that_would_stop_the_cluster_are_refused_unless_forced() -> None:
    """Of three voters one is down: the second must not be removed, the one that is down may."""
    world = World(1)

    async def story() -> None:
        await settled(world)
        leader = world.leader()
        assert leader is not None
        down, up = (node_id for node_id in world.node_ids if node_id != leader.node_id)
        world.crash(down)
        await asyncio.sleep(3)
        outcome = await made(world, up, Action.REMOVE, up)
        assert not outcome.ok
        assert "the cluster would stop" in outcome.text
        outcome = await made(world, up, Action.TRANSFER, up)
        assert outcome.ok, outcome
        assert (await made(world, leader.node_id, Action.REMOVE, down)).ok
        outcome = await made(world, leader.node_id, Action.REMOVE, down)
        assert not outcome.ok
        assert "no member" in outcome.text
        process = world.process(up)
        assert process is not None
        assert process.consensus.standing.is_leader
        world.start(down)
        await asyncio.sleep(5)
        assert world.leader() is process
        assert process.consensus.standing.members.voters == tuple(sorted((leader.node_id, up)))

    world.run(story())


async def three_voters(world: World) -> tuple[NodeId, NodeId, NodeId]:
    """Start three nodes; the leader first, then the other two."""
    await settled(world)
    leader = world.leader()
    assert leader is not None
    one, other = (node_id for node_id in world.node_ids if node_id != leader.node_id)
    return leader.node_id, one, other


@pytest.mark.essential
@pytest.mark.parametrize("seed", range(3))
def test_removal_that_was_never_committed_takes_no_seat(seed: int) -> None:
    """A node returns while its removal stands in one log only: it is refused there, but it is no removed one."""
    world = World(seed)

    async def story() -> None:
        leader, back, away = await three_voters(world)
        wanted = await written(world, leader, 5, b"a")
        world.crash(back)
        assert (await made(world, leader, Action.ADD, 3)).ok  # a configuration that the node has not seen
        world.crash(away)
        process = world.process(leader)
        assert process is not None
        process.change(Change(Action.REMOVE, back, force=True), 10.0)
        await world.until(
            lambda: process.consensus.standing.members.member(back) is None, within_s=0.2, what="it is in force"
        )
        world.start(back)
        await asyncio.sleep(1.0)
        world.crash(leader)
        world.start(away)
        await serving(world)
        await held(world, back, wanted)
        await votes(world, back)

    world.run(story())


@pytest.mark.essential
def test_node_that_was_removed_answers_what_it_was_asked_before() -> None:
    """It was cut off meanwhile: that it is removed is done, and any other change is for another node to make."""
    world = World(1)

    async def story() -> None:
        _, asked, leaving = await three_voters(world)
        for other in set(world.node_ids) - {leaving}:
            world.cut(leaving, other)
            world.cut(other, leaving)
        process = world.process(leaving)
        assert process is not None
        removal = process.change(Change(Action.REMOVE, leaving), 1000.0)
        promotion = process.change(Change(Action.PROMOTE, asked), 1000.0)
        assert (await made(world, asked, Action.REMOVE, leaving)).ok
        for other in set(world.node_ids) - {leaving}:
            world.heal(leaving, other)
            world.heal(other, leaving)
        await world.until(lambda: removal.done() and promotion.done(), within_s=LONG_S, what="both answers")
        assert removal.result().ok
        assert "ask another one" in promotion.result().text

    world.run(story())


@pytest.mark.essential
@pytest.mark.parametrize("seed", range(3))
def test_voter_that_died_a_moment_ago_does_not_count_for_a_removal(seed: int) -> None:
    """Of three one has just died and another is to be removed: the two that would be left could commit nothing."""
    world = World(seed)

    async def story() -> None:
        leader, dead, leaving = await three_voters(world)
        world.crash(dead)
        outcome = await made(world, leaving, Action.REMOVE, leaving)
        assert not outcome.ok
        assert "the cluster would stop" in outcome.text
        assert len(await written(world, leader, 5, b"a")) == 5

    world.run(story())


@pytest.mark.essential(cases=1)
@pytest.mark.parametrize("seed", range(5))
def test_leadership_moves_once_whoever_is_asked(seed: int) -> None:
    """Without a target, each leader could pass the request on to the next one."""
    world = World(seed)

    async def story() -> None:
        await settled(world)
        for asked in world.node_ids:
            leader, elections = world.leader(), world.elections
            assert leader is not None
            process = world.process(asked)
            assert process is not None
            answer = process.change(Change(Action.TRANSFER), 10.0)
            await world.until(answer.done, within_s=LONG_S, what="an answer")
            await asyncio.sleep(1)
            now = world.leader()
            assert now is not None
            assert (answer.result().ok, answer.result().text) == (True, f"node {now.node_id} leads")
            assert (now.node_id != leader.node_id, world.elections) == (True, elections + 1)

    world.run(story())


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("seed", range(3))
def test_target_leads_already_only_if_it_led_before_the_request(seed: int) -> None:
    """Each node is asked for each target, under each leader."""
    world = World(seed)

    async def move(asked: NodeId, target: NodeId) -> str:
        process = world.process(asked)
        assert process is not None
        administration = Administration(process.cluster, process.consensus, None)
        answer = process.loop.create_task(administration.perform("leader-move", {"node_id": target}))
        await world.until(answer.done, within_s=LONG_S, what="an answer")
        await asyncio.sleep(1)
        return answer.result()["text"]

    async def story() -> None:
        await settled(world)
        for leader, asked, target in product(world.node_ids, repeat=3):
            await move(leader, leader)
            assert await move(asked, target) == f"node {target} leads" + " already" * (target == leader)

    world.run(story())


@pytest.mark.essential(cases=1)
@pytest.mark.parametrize("seed", range(3))
def test_node_that_lost_its_disk_is_taken_in_by_a_leader_outside_its_list(seed: int) -> None:
    """The leader came later than the list of nodes: an empty node hears of it from the others, and calls it."""
    world = World(seed)

    async def story() -> None:
        await settled(world)
        added = world.add_node()
        assert (await made(world, 0, Action.ADD, added)).ok
        await votes(world, added)
        assert (await made(world, 0, Action.TRANSFER, added)).ok
        wanted = await written(world, 0, 5, b"a")
        world.crash(1)
        world.wipe(1)
        world.start(1)
        await votes(world, 1)
        await held(world, 1, wanted)

    world.run(story())


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("seed", range(5))
def test_empty_directory_that_was_short_of_space_when_it_got_its_seat_joins_later(seed: int) -> None:
    """Who the members are is told once; a node that heard nothing at that moment asks by its reports, and hears."""
    world = World(seed)

    async def story() -> None:
        await settled(world)
        wanted = await written(world, 0, 5, b"a")
        await world.until(world.converged, within_s=LONG_S, what="all nodes to agree")
        world.crash(2)
        incarnation = world.wipe(2)
        returned = world.start(2)

        def seated() -> bool:
            leader = world.leader()
            machine = None if leader is None else leader.consensus.standing.machine
            member = None if machine is None else machine.configuration.member(2)
            return member is not None and member.incarnation == incarnation

        while not seated():
            await asyncio.sleep(0.0001)
        returned.consensus.manager.space_changed("store", has_space=False)
        await asyncio.sleep(2)
        assert returned.consensus.standing.machine is None
        returned.consensus.manager.space_changed("store", has_space=True)
        await votes(world, 2)
        await held(world, 2, wanted)

    world.run(story())


def test_member_that_hears_only_a_peer_with_an_old_membership_stays() -> None:
    """The peer was cut off before the member joined: nobody has confirmed what it knows."""
    world = World(1)

    async def story() -> None:
        await three_voters(world)
        await world.until(world.converged, within_s=LONG_S, what="all nodes to agree")
        pairs = [(2, other) for other in (0, 1)]
        for one, other in pairs:
            world.cut(one, other)
            world.cut(other, one)
        await serving(world)
        newcomer = world.add_node()
        world.cut(2, newcomer)
        world.cut(newcomer, 2)
        assert (await made(world, 0, Action.ADD, newcomer)).ok
        await votes(world, newcomer)
        for other in (0, 1):
            world.cut(newcomer, other)
            world.cut(other, newcomer)
        world.heal(2, newcomer)
        world.heal(newcomer, 2)
        await asyncio.sleep(15)
        assert not world.disk(newcomer).removed
        world.network.heal_all()
        await world.until(world.converged, within_s=LONG_S, what="all nodes to agree again")

    world.run(story())


async def replaced(world: World) -> tuple[NodeId, NodeId, NodeId]:
    """The leader, a node that is down on a directory whose seat the next one has taken, and the third node."""
    leader, back, other = await three_voters(world)
    await world.until(world.converged, within_s=LONG_S, what="all nodes to agree")
    world.crash(back, power=True)
    old, incarnation = world.disk(back).copy(), world.disk(back).incarnation
    world.wipe(back)
    world.start(back)
    await world.until(world.converged, within_s=LONG_S, what="the new directory to vote")
    await written(world, leader, 5, b"a")
    world.crash(back)
    world.wipe(back)
    disk = world.disk(back)
    disk.restore(old)
    disk.incarnation, disk.cluster_id = incarnation, world.disk(leader).cluster_id
    return leader, back, other


def test_directory_that_was_replaced_counts_for_nothing_when_it_comes_back() -> None:
    """Its seat belongs to the one after it: with the leader it makes no majority."""
    world = World(1)

    async def story() -> None:
        leader, back, other = await replaced(world)
        world.crash(other)
        world.start(back)
        assert (await world.get(0, leader, b"a0")).outcome != "ok"
        assert not await written(world, leader, 1, b"b")

    world.run(story())


@pytest.mark.essential
def test_directory_that_was_replaced_learns_it_although_it_hears_the_leader() -> None:
    """In its own log it has its seat still, and the leader sends it nothing that would tell."""
    world = World(1)

    async def story() -> None:
        _, back, _ = await replaced(world)
        world.start(back)
        await world.until(lambda: world.disk(back).removed, within_s=LONG_S, what="it knows that it is out")

    world.run(story())


async def lonely(world: World) -> Process:
    """Start a cluster, end a follower, and return the leader once its seat is silent."""
    leader, away, _ = await three_voters(world)
    world.crash(away)
    await asyncio.sleep(3)
    process = world.process(leader)
    assert process is not None
    return process


@pytest.mark.essential
def test_node_of_another_cluster_is_neither_let_in_nor_heard() -> None:
    """Also when it was let in while it held nothing: what it says of a later term deposes nobody."""
    one, other = World(1), World(2)
    leader, stranger = one.run(lonely(one)), other.run(lonely(other))
    peers, machine = leader.cluster.peers, leader.consensus.standing.machine
    assert machine is not None
    greeting = replace(stranger.cluster.peers.greet(), node_id=next(i for i in one.node_ids if one.process(i) is None))

    assert "belongs to cluster" in (peers.admit(greeting) or "")

    empty = replace(greeting, position=Position())
    assert peers.admit(empty) is None
    term = machine.term
    message = AppendRequest(
        term + 1, machine.last_index, machine.term_at(machine.last_index), machine.commit_index, 0, batch=None
    )
    peers.frame_received(empty.node_id, empty.incarnation, MACHINE, b"".join(machine.encode(message)))

    assert machine.term == term
