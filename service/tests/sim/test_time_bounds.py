"""How soon nodes answer, fail over and end leases. On virtual time, so a busy machine needs no allowance."""

from __future__ import annotations

import asyncio
from functools import partial

import pytest

from kvorum.config.settings import Settings
from kvorum.consensus.base.settings import ConsensusSettings
from kvorum.core.algorithms import AlgorithmSettings
from kvorum.core.codec import encode_operation, encode_set
from kvorum.core.operations import GrantLease
from kvorum_sim.linearizability import Outcome
from kvorum_sim.world import World

DEADLINE_S = Settings().request_timeout_s
LEADER_WAIT_S = Settings().leader_wait_s
TURN_S = 0.2
"""Timers are looked at now and then, not at their very moment."""
WRITE = encode_set(b"", b"k", b"v")


async def formed(world: World, within_s: float = 20):
    """Start all nodes; the leader, and the ids of the others."""
    world.start_all()
    # As a node's Thrift server does at its start: ask once, so that it finds out when it has caught up.
    await asyncio.gather(*(world.read(each, "nothing", lambda _: None, "local") for each in world.node_ids))
    await world.until(world.converged, within_s=within_s, what="a cluster")
    leader = world.leader()
    assert (await world.write(leader.node_id, "set", WRITE))[0] == Outcome.OK
    await world.until(world.converged, within_s=within_s, what="the first write on all nodes")
    return leader.node_id, [node_id for node_id in world.node_ids if node_id != leader.node_id]


@pytest.mark.essential
@pytest.mark.parametrize("survivor", ["leader", "follower"])
def test_last_node_refuses_in_time_and_serves_local_reads_at_once(survivor):
    """A write that it may have proposed ends by its deadline; later calls wait for a leader, and no longer."""
    world = World(1)

    async def timed(call):
        began = world.now()
        outcome, _ = await call
        return outcome, world.now() - began

    async def story():
        leader, followers = await formed(world)
        last = leader if survivor == "leader" else followers[0]
        for node_id in set(world.node_ids) - {last}:
            world.crash(node_id)
        read = partial(world.read, last, "get", lambda process: process.executor.get(b"", b"k"))
        first = asyncio.ensure_future(timed(world.write(last, "set", WRITE)))
        assert await timed(read("local")) == (Outcome.OK, pytest.approx(0, abs=0.001))
        await asyncio.sleep(3)
        assert await timed(read("local")) == (Outcome.OK, pytest.approx(0, abs=0.001))
        for late in await asyncio.gather(timed(world.write(last, "set", WRITE)), timed(read())):
            assert late == (Outcome.FAILED, pytest.approx(LEADER_WAIT_S, abs=TURN_S))
        outcome, seconds = await first
        assert outcome != Outcome.OK
        assert seconds < DEADLINE_S + TURN_S

    world.run(story())


@pytest.mark.essential
@pytest.mark.parametrize("seed", range(3))
def test_long_election_timeout_delays_failover_by_no_more_than_twice_itself(seed, monkeypatch):
    """With the 5,000 ms of the predecessor's files, a survivor takes a write within 12 s."""
    timings = AlgorithmSettings(election_timeout_s=5.0, heartbeat_s=1.0)
    monkeypatch.setattr("kvorum_sim.process.ConsensusSettings", partial(ConsensusSettings, timings=timings))
    world = World(seed)

    async def story():
        leader, (survivor, _) = await formed(world, within_s=60)
        world.crash(leader)
        began = world.now()
        while (await world.write(survivor, "set", WRITE))[0] != Outcome.OK and world.now() < began + 12:
            await asyncio.sleep(0.05)
        return world.now() - began

    assert world.run(story()) < 12


@pytest.mark.essential
@pytest.mark.parametrize("seed", range(3))
def test_lease_ends_within_its_time_and_a_second_of_a_failover(seed):
    """The new leader gives it its whole time once, and no more."""
    world, ttl_s = World(seed), 3

    async def story():
        leader, _ = await formed(world)
        outcome, _ = await world.write(leader, "grant", encode_operation(GrantLease(1000 * ttl_s)))
        assert outcome == Outcome.OK
        world.crash(leader)
        await world.until(
            lambda: bool(world.leader()) and world.leader().consensus.standing.may_serve,
            within_s=5,
            what="a new leader",
        )
        assert world.leader().executor.lifetimes.leases
        await world.until(
            lambda: not any(process.executor.lifetimes.leases for process in world.alive),
            within_s=1.002 * ttl_s + 1,
            what="the end of the lease",
        )

    world.run(story())
