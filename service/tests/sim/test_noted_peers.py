"""A node notices a peer's older copy also after its own restart, and no healthy cluster waits for that."""

import asyncio
from itertools import permutations

import pytest

from kvorum.cluster.changes import Action
from kvorum.consensus.base import frames
from kvorum.core.machine import Received
from kvorum.raft.messages import Heartbeat
from kvorum_sim.members import NOTED_S, REPORTED_S
from kvorum_sim.process import Bounds
from kvorum_sim.world import World
from tests.support.worlds import held, made, serving, settled, written

BEHIND, REVERTED, INTACT = 0, 1, 2
SOME_ELECTIONS_S = 3


@pytest.fixture(params=["raft", "paxos"])
def world(request):
    return World(0, bounds=Bounds(algorithm=request.param))


async def agreed(world):
    await world.until(world.converged, within_s=20, what="all nodes to agree")


async def led_by(world, node_id):
    await agreed(world)
    if world.leader().node_id != node_id:
        assert (await made(world, node_id, Action.TRANSFER, node_id)).ok
    await agreed(world)


async def outgrown_copy(world, node_id):
    """Copy a node's disk, and go on until its peers have noted later entries."""
    world.crash(node_id, power=True)
    copy = world.disk(node_id).copy()
    world.start(node_id)
    await agreed(world)
    await written(world, node_id, 3, b"noted")
    await asyncio.sleep(REPORTED_S + NOTED_S)
    return copy


def crash_all(world):
    for process in world.alive:
        world.crash(process.node_id)


async def revert(world, copy, writes=5):
    """Leave writes that only one of the three disks holds. All nodes are down afterwards."""
    world.crash(BEHIND, power=True)
    await serving(world)
    wanted = await written(world, INTACT, writes, b"last")
    assert len(wanted) == writes
    crash_all(world)
    world.restore(REVERTED, copy)
    return wanted


async def only_the_intact_node_ends_the_wait(world, wanted):
    elections = world.elections
    await asyncio.sleep(SOME_ELECTIONS_S)
    assert world.elections == elections
    world.start(INTACT)
    await agreed(world)
    for node_id in world.node_ids:
        await held(world, node_id, wanted)
    world.check_equal_states()


@pytest.mark.essential(cases=1)
@pytest.mark.parametrize("leader", [INTACT, BEHIND], ids=["forgets writes", "forgets a vote too"])
def test_restarted_node_elects_nobody_with_an_older_copy(world, leader):
    """The node says for whom it waits, and no write is lost."""

    async def story():
        await settled(world)
        copy = await outgrown_copy(world, REVERTED)
        await led_by(world, leader)
        wanted = await revert(world, copy)
        waiting = world.start(BEHIND)
        world.start(REVERTED)
        await asyncio.sleep(SOME_ELECTIONS_S)
        assert waiting.cluster.status()["waits_for"].startswith("node 2, because the data of node 1 are an older copy")
        await only_the_intact_node_ends_the_wait(world, wanted)
        await asyncio.sleep(REPORTED_S)
        assert "waits_for" not in waiting.cluster.status()

        world.crash(INTACT)  # the copy has caught up, so its vote counts again
        world.crash(REVERTED)
        await asyncio.sleep(SOME_ELECTIONS_S)
        world.start(REVERTED)
        await serving(world)

    world.run(story())


def test_five_nodes_wait_for_only_one_of_two_absent_nodes():
    """An operator who has lost one of the two must not be sent to a recovery that loses writes."""
    world = World(0, nodes=5)

    async def story():
        await settled(world)
        copy = await outgrown_copy(world, REVERTED)
        crash_all(world)
        world.restore(REVERTED, copy)
        waiting, *_ = map(world.start, (0, 1, 2))
        await asyncio.sleep(SOME_ELECTIONS_S)
        assert "Start any 1 of node 3 and node 4." in waiting.cluster.status()["waits_for"]
        world.start(4)
        await serving(world)

    world.run(story())


def test_longer_copy_that_ends_in_replaced_entries_is_noticed(world):
    """The copy also knows the newest term. Only the term of its last entry gives it away."""

    async def story():
        await settled(world)
        await led_by(world, REVERTED)
        deposed = world.leader().consensus
        links = [pair for pair in permutations(world.node_ids, 2) if REVERTED in pair]
        for link in links:
            world.cut(*link)
        await asyncio.gather(*(world.set(number, REVERTED, b"replaced", b"") for number in range(50)))
        heartbeat = Heartbeat(world.leader().consensus.standing.term, 0, 0)
        deposed.manager.feed(Received(world.leader().node_id, heartbeat))
        await asyncio.sleep(0.3)
        for link in links:
            world.heal(*link)
        copy = await outgrown_copy(world, REVERTED)
        wanted = await revert(world, copy)
        assert copy.shadow.last_index > world.inspector.committed.last
        world.start(BEHIND)
        world.start(REVERTED)
        await only_the_intact_node_ends_the_wait(world, wanted)

    world.run(story())


@pytest.mark.extended(after=2)
@pytest.mark.parametrize("restarts", [False, True])
def test_copy_that_has_caught_up_with_the_note_alone_stays_a_suspect(world, restarts):
    """The copy had acknowledged more than the note says."""

    async def story():
        await settled(world)
        copy = await outgrown_copy(world, REVERTED)
        await led_by(world, INTACT)
        world.crash(BEHIND)
        await written(world, INTACT, 1, b"beyond the note")
        # The disk of a node that has heard the next leader, but lacks that leader's entries.
        world.crash(INTACT)
        world.start(INTACT)
        reverted = world.disk(REVERTED)
        term = reverted.log.shadow.hard_state.term
        while reverted.log.shadow.hard_state.term == term:
            await asyncio.sleep(0.0001)
        world.crash(REVERTED)
        half_way = world.disk(REVERTED).copy()
        world.start(REVERTED)
        await serving(world)
        wanted = await written(world, INTACT, 5, b"last")
        crash_all(world)

        world.restore(REVERTED, copy)
        world.start(BEHIND)
        world.start(REVERTED)
        await asyncio.sleep(NOTED_S)
        world.crash(REVERTED)
        if restarts:
            world.crash(BEHIND)
            world.start(BEHIND)
        world.restore(REVERTED, half_way)
        world.start(REVERTED)
        await only_the_intact_node_ends_the_wait(world, wanted)

    world.run(story())


def hide_log_end(manager):
    send = manager.send
    manager.send = lambda peer, kind, parts: kind != frames.POSITION and send(peer, kind, parts)
    return send


def test_peer_is_a_suspect_until_it_has_shown_its_log(world):
    """A vote may arrive although the frame before it was dropped."""

    async def story():
        await settled(world)
        wanted = await revert(world, await outgrown_copy(world, REVERTED))
        world.start(BEHIND)
        hide_log_end(world.start(REVERTED).consensus.manager)
        await only_the_intact_node_ends_the_wait(world, wanted)

    world.run(story())


def test_healthy_peer_that_shows_its_log_after_its_answer_is_asked_again(world):
    """The election does not wait for its timeout."""

    async def story():
        await settled(world)
        await asyncio.sleep(REPORTED_S + NOTED_S)
        crash_all(world)
        candidate = world.start(0).consensus.standing.machine
        peer = world.start(1)
        send = hide_log_end(peer.consensus.manager)
        peer.consensus.ticker.stop()  # so only node 0 stands
        await asyncio.sleep(0.25)
        assert world.leader() is None
        peer.consensus.manager.send = send
        peer.cluster.peers.tell_all()
        await serving(world)
        assert candidate.statistics()["prevotes_lost_total"] == 0

    world.run(story())


def test_restarted_leader_tells_a_late_copy_that_it_is_one(world):
    """The copy starts after the election, and catches up as a learner."""

    async def story():
        await settled(world)
        wanted = await revert(world, await outgrown_copy(world, REVERTED))
        world.start(BEHIND)
        world.start(INTACT)
        await asyncio.sleep(SOME_ELECTIONS_S)
        late = world.start(REVERTED).consensus.standing
        await world.until(lambda: late.doubted, within_s=5, what="the node to hear what it has promised")
        await agreed(world)
        await held(world, REVERTED, wanted)

    world.run(story())


@pytest.mark.extended(after=2)
@pytest.mark.parametrize("order", list(permutations(range(3))), ids=str)
def test_cluster_starts_with_the_newest_of_three_reverted_volumes(world, order):
    """The newest volume suspects both others, so all voters must agree."""

    async def story():
        await settled(world)
        copies, wanted = {}, {}
        for node_id in order:
            wanted |= await written(world, node_id, 2, b"before %d" % node_id)
            copies[node_id] = await outgrown_copy(world, node_id) if node_id != order[-1] else None
        crash_all(world)
        for node_id in order[:-1]:
            world.restore(node_id, copies[node_id])
        world.start_all()
        await agreed(world)
        await held(world, order[0], wanted)

    world.run(story())


def test_notes_beyond_every_log_stop_no_election(world):
    """Such notes remain when `wal repair` drops the end of each log."""

    async def story():
        await settled(world)
        await asyncio.sleep(REPORTED_S + NOTED_S)
        crash_all(world)
        for disk in map(world.disk, world.node_ids):
            assert disk.peer_notes
            disk.peer_notes = tuple(note._replace(last=note.last + 10) for note in disk.peer_notes)
        world.start_all()
        await agreed(world)

    world.run(story())


@pytest.mark.extended(after=2)
@pytest.mark.parametrize("absent", [1, 2, 0])
def test_any_two_nodes_elect_at_once_after_a_power_cut_that_takes_commits_from_the_leader(world, absent, monkeypatch):
    """The followers have committed entries that the slow disk of the leader lacks."""
    monkeypatch.setattr("kvorum.consensus.promises.NOTE_S", 0)

    async def story():
        await settled(world)
        await led_by(world, 0)
        world.disk(0).log.slow_s = 1.5
        wanted = await written(world, 1, 3, b"not synced on the leader")
        for process in world.alive:
            process.cluster.peers.tell_all()
        await asyncio.sleep(0.2)
        assert world.disk(0).log.shadow.last_index < world.inspector.committed.last
        crash_all(world)
        world.disk(0).log.slow_s = 0
        for node_id in set(world.node_ids) - {absent}:
            world.start(node_id)
        await world.until(world.leader, within_s=1, what="a leader")
        await held(world, world.leader().node_id, wanted)

    world.run(story())
