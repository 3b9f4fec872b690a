"""What a cluster does when nobody asks anything, and what it says while it cannot answer yet."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from kvorum.core.cluster_version import NEWEST
from kvorum.core.codec import encode_operation
from kvorum.core.operations import AtomicCommit, Mutation, MutationKind, bound
from kvorum.statemachine import expiry
from kvorum_sim.world import World


async def started(world):
    world.start_all()
    await world.until(world.converged, within_s=20, what="a cluster")
    await world.until(lambda: world.leader().executor.cluster_version == NEWEST, within_s=20, what="its version")
    return [world.process(node_id) for node_id in world.node_ids]


def is_ready(process):
    return all(holds for _, holds in process.consensus.status.readiness())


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


@pytest.mark.parametrize("seed", range(3))
def test_no_node_is_ready_while_keys_that_ran_out_in_downtime_are_being_ended(seed, monkeypatch):
    """Followers learn it from their leader."""
    monkeypatch.setattr(expiry, "DUE_KEYS_MAX", 1)
    world = World(seed)
    keys = [bound(Mutation(MutationKind.SET, b"", b"%d" % number, b""), ttl_ms=10_000) for number in range(800)]

    async def story():
        await started(world)
        await world.write(world.leader().node_id, "keys", encode_operation(AtomicCommit(0, tuple(keys), (), ())))
        await world.until(world.converged, within_s=5, what="all have the keys")
        for node_id in world.node_ids:
            world.crash(node_id)
        await asyncio.sleep(30)
        nodes = [world.start(node_id) for node_id in world.node_ids]

        await world.until(lambda: any(map(is_ready, nodes)), within_s=60, what="a node is ready")
        assert world.leader().executor.lifetimes.keys_expired_total == len(keys)
        await world.until(lambda: all(map(is_ready, nodes)), within_s=5, what="all are ready")

    world.run(story())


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
