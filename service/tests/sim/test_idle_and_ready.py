"""What a cluster does when nobody asks anything, and what it says while it cannot answer yet."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from kvorum.core.cluster_version import EXACT, FENCES
from kvorum.core.codec import encode_operation
from kvorum.core.operations import AtomicCommit, Mutation, MutationKind, bound
from kvorum.statemachine.expiry import expiry
from kvorum_sim.linearizability import Outcome
from kvorum_sim.world import Bounds, World
from tests.sim.rebuilding import cut_log, play
from tests.support import worlds
from tests.support.worlds import ONE, after_downtime, is_ready


async def started(world):
    await worlds.settled(world)
    return [world.process(node_id) for node_id in world.node_ids]


def add(key):
    return encode_operation(AtomicCommit(0, (Mutation(MutationKind.ADD, b"", key, ONE),)))


@pytest.mark.essential
@pytest.mark.parametrize("seed", range(3))
def test_idle_nodes_tick_once_per_heartbeat_and_keep_their_leader(seed):
    """No heartbeat is missed for it."""
    world = World(seed)

    async def story():
        nodes = await started(world)
        await asyncio.sleep(2)
        term, ticks = nodes[0].consensus.standing.term, [node.consensus.ticker.lag.count for node in nodes]
        await asyncio.sleep(20)

        for node, before in zip(nodes, ticks, strict=True):
            assert 190 <= node.consensus.ticker.lag.count - before <= 210
            assert node.consensus.standing.term == term

    world.run(story())


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(3))
def test_all_nodes_serve_while_keys_that_ran_out_in_downtime_are_deleted(seed, monkeypatch):
    """None shows one, and none lets an addition bring one back."""
    monkeypatch.setattr(expiry, "DUE_KEYS_MAX", 1)
    world = World(seed)

    async def story():
        nodes = await after_downtime(world, 800)
        await world.until(lambda: all(map(is_ready, nodes)), within_s=60, what="all are ready")
        for node_id in world.node_ids:
            read = await world.get(0, node_id, key := b"79%d" % node_id)
            assert (read.outcome, read.result) == (Outcome.OK, None)
            assert (await world.write(node_id, "add", add(key)))[0] == Outcome.FAILED
            assert (await world.set(0, node_id, b"new", b"v")).outcome == Outcome.OK
        assert world.leader().executor.lifetimes.keys_expired_total < 700

        await world.until(lambda: not world.leader().executor.lifetimes.deadlines, within_s=60, what="all are gone")
        for node_id in world.node_ids:
            assert (await world.write(node_id, "add", add(key := b"79%d" % node_id)))[0] == Outcome.OK
            assert (await world.get(0, node_id, key)).result == ONE

    world.run(story())


@pytest.mark.extended(after=1)
@pytest.mark.essential(cases=1)
@pytest.mark.parametrize("algorithm", ["raft", "paxos"])
@pytest.mark.parametrize("delay_s", [0.002, 0.02, 0.06])
def test_additions_to_overdue_keys_begin_at_zero_although_the_leader_crashes(algorithm, delay_s, monkeypatch):
    """The crash comes before, between or after the additions, which a follower has forwarded."""
    monkeypatch.setattr("kvorum_sim.process.NEWEST", EXACT)  # later versions refuse them
    monkeypatch.setattr("kvorum_sim.restarts.NEWEST", EXACT)
    monkeypatch.setattr(expiry, "DUE_KEYS_MAX", 1)
    world, keys = World(1, bounds=Bounds(algorithm=algorithm)), [b"29%d" % number for number in range(10)]

    async def story():
        nodes = await after_downtime(world, 300)
        await world.until(lambda: all(map(is_ready, nodes)), within_s=60, what="all are ready")
        nodes.remove(old := world.leader())
        assert old.executor.lifetimes.backlog.clock_ms
        writes = asyncio.gather(*(world.write(nodes[0].node_id, "add", add(key)) for key in keys))
        await asyncio.sleep(delay_s)
        world.crash(old.node_id)
        outcomes = [outcome for outcome, *_ in await writes]
        await world.until(lambda: world.leader() and all(map(is_ready, nodes)), within_s=60, what="both are ready")

        for key, outcome in zip(keys, outcomes, strict=True):
            allowed = {Outcome.OK: [ONE], Outcome.FAILED: [None]}.get(outcome, [ONE, None])
            read = await world.get(0, nodes[1].node_id, key)
            assert (read.outcome, read.result in allowed) == (Outcome.OK, True)

    world.run(story())


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("seed", range(6))
def test_no_node_is_ready_before_that_below_the_cluster_version(seed, monkeypatch):
    """A member might show such keys. Followers learn it from their leader."""
    monkeypatch.setattr(expiry, "DUE_KEYS_MAX", 1)
    monkeypatch.setattr("kvorum_sim.process.NEWEST", FENCES)
    monkeypatch.setattr("kvorum_sim.restarts.NEWEST", FENCES)
    world = World(seed)

    async def story():
        nodes = await after_downtime(world, 800)
        await world.until(lambda: any(map(is_ready, nodes)), within_s=60, what="a node is ready")
        assert world.leader().executor.lifetimes.keys_expired_total == 800
        await world.until(lambda: all(map(is_ready, nodes)), within_s=5, what="all are ready")

    world.run(story())


@pytest.mark.essential
@pytest.mark.parametrize("seed", range(4))
def test_key_with_time_left_does_not_delay_readiness_after_a_failover(seed):
    """The new leader says at once that it serves, not with its next report."""
    world = World(seed)
    key = bound(Mutation(MutationKind.SET, b"", b"k", b""), ttl_ms=3_600_000)

    async def story():
        nodes = await started(world)
        await world.write(world.leader().node_id, "a key", encode_operation(AtomicCommit(0, (key,), (), ())))
        await asyncio.sleep(2)
        nodes.remove(old := world.leader())
        world.crash(old.node_id)
        await world.until(
            lambda: any(node.consensus.standing.may_serve for node in nodes), within_s=10, what="a leader"
        )
        await world.until(lambda: all(map(is_ready, nodes)), within_s=0.4, what="both are ready")

    world.run(story())


@pytest.mark.essential
@pytest.mark.parametrize("seed", range(3))
def test_key_with_time_left_does_not_delay_readiness_after_a_transfer(seed):
    """The new leader may serve before any of its ticks has seen it behind."""
    world = World(seed)
    key = bound(Mutation(MutationKind.SET, b"", b"k", b""), ttl_ms=3_600_000)

    async def story():
        nodes = await started(world)
        await world.write(world.leader().node_id, "a key", encode_operation(AtomicCommit(0, (key,), (), ())))
        await asyncio.sleep(2)
        nodes.remove(old := world.leader())
        await old.consensus.stop(5.0)
        await world.until(
            lambda: any(node.consensus.standing.may_serve for node in nodes), within_s=10, what="a leader"
        )
        await world.until(lambda: all(map(is_ready, nodes)), within_s=0.4, what="both are ready")

    world.run(story())


@pytest.mark.essential
def test_node_that_stops_does_not_wait_for_the_next_change_of_a_watcher():
    """The watcher is told to go elsewhere."""
    world, told = World(1, nodes=1), []

    async def story():
        [node] = await started(world)
        node.routing.follow(SimpleNamespace(serve=lambda: told.append("a change"), refused=told.append))
        began = world.now()
        await node.consensus.stop(5.0)

        assert world.now() - began < 0.1
        assert [refusal.code for refusal in told] == ["UNAVAILABLE"]

    world.run(story())


@pytest.mark.parametrize("algorithm", ["raft", "paxos"])
@pytest.mark.parametrize(("is_restarted", "is_log_cut"), [(True, True), (True, False), (False, True)])
def test_follower_is_not_ready_without_what_it_has_missed(algorithm, is_restarted, is_log_cut):
    """It has missed only three entries. Its snapshot waits for a comparison, or its store is stalled."""

    async def story(stage):
        world, node_id, leader = stage.world, stage.node.node_id, stage.leader
        await stage.agrees()
        if is_restarted:
            world.crash(node_id)
        else:
            world.network.rejected.add((leader.node_id, node_id))
            world.network.break_link(leader.node_id, node_id)
        await stage.write()
        if is_log_cut:
            await cut_log(leader)
        stage.other.disk.reads_slowly = True
        world.network.rejected.clear()
        node = world.start(node_id) if is_restarted else stage.node
        node.staging.engine.stalled = not is_log_cut
        if not is_restarted:
            await stage.until(lambda: leader.cluster.membership.unread, "the leader to learn what the node lacks")
        for _ in range(300):
            assert not is_ready(node)
            await asyncio.sleep(0.01)
        stage.other.disk.reads_slowly = node.staging.engine.stalled = False
        await stage.until(lambda: is_ready(node), "a Ready node")
        assert node.executor.applied_index == leader.executor.applied_index

    play(story, algorithm=algorithm)


@pytest.mark.parametrize("algorithm", ["raft", "paxos"])
def test_follower_becomes_and_stays_ready_under_writes(algorithm):
    """A rollout need not wait for a pause of the clients, and a peer's restart changes nothing."""

    async def story(stage):
        async def write():
            while True:
                await stage.world.set(0, stage.leader.node_id, b"busy", b"1")

        writers = asyncio.gather(*(write() for _ in range(2)))
        stage.restart()
        await stage.until(lambda: is_ready(stage.node), "a Ready node")
        stage.world.crash(stage.other.node_id)
        other = stage.world.start(stage.other.node_id)
        for _ in range(300):
            assert is_ready(stage.node)
            await asyncio.sleep(0.005)
        await stage.until(lambda: is_ready(other), "the next Ready node")
        writers.cancel()

    play(story, algorithm=algorithm)
