"""Whole nodes under a leader that holds messages back, on virtual time: who waits, and how long."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from kvorum.core.codec import encode_set
from kvorum.raft.pace import HOLD_S
from kvorum_sim.linearizability import Outcome
from kvorum_sim.world import World

WRITE = encode_set(b"", b"k", b"v")
SOON_S = HOLD_S / 2


@asynccontextmanager
async def busy(world):
    """A client writes all the time; gives the leader, the fast and the slow follower, and the time of each write."""
    world.start_all()
    await asyncio.gather(*(world.read(each, "nothing", lambda _: None, "local") for each in world.node_ids))
    await world.until(world.converged, within_s=20, what="a cluster")
    leader = world.leader().node_id
    fast, slow = (each for each in world.node_ids if each != leader)
    world.network.delay_s_max = 0.0002
    for node_id in world.node_ids:
        world.disk(node_id).log.sync_delay_s = 0.001 if node_id == slow else 0.0002
    times, writing = [], True

    async def write():
        while writing:
            times.append(await timed(world, world.write(leader, "set", WRITE)))

    await asyncio.sleep(1)
    writer = asyncio.ensure_future(write())
    await asyncio.sleep(0.1)
    times.clear()
    yield leader, fast, slow, times
    writing = False
    await writer
    await world.until(world.converged, within_s=2 * HOLD_S + 0.05, what="equal nodes")


async def timed(world, call):
    began = world.now()
    assert (await call)[0] == Outcome.OK
    return world.now() - began


@pytest.mark.essential
def test_slow_follower_syncs_in_groups_and_takes_over_from_a_paused_one():
    """One write waits for the reminder; the following ones are as fast as the other follower."""
    world = World(1)

    async def story():
        async with busy(world) as (_, fast, slow, times):
            syncs = world.process(slow).log.statistics
            before = syncs()["groups"]
            await asyncio.sleep(0.1)
            assert 0 < syncs()["groups"] - before < len(times) / 3
            world.pause(fast)
            await asyncio.sleep(0.1)
            assert sum(seconds > SOON_S for seconds in times) <= 1
            assert max(times) < HOLD_S + SOON_S
            world.resume(fast, world.disk(fast).boots)

    world.run(story())


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("kind", ["write", "read", "next version"])
def test_clients_of_the_slow_follower_do_not_wait_for_reminders(kind):
    """Neither those that write or read, nor those that wait for the next change, as watches do."""
    world = World(1)

    def call(leader, slow):
        if kind == "write":
            return world.write(slow, "set", WRITE)
        if kind == "read":
            return world.read(slow, "get", lambda _: None)
        return world.read_at(slow, "get", world.process(leader).executor.applied_index + 1, lambda _: None)

    async def story():
        async with busy(world) as (leader, _, slow, _):
            assert max([await timed(world, call(leader, slow)) for _ in range(150)]) < SOON_S

    world.run(story())
