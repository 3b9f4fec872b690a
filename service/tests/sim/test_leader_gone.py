"""How soon a cluster serves again after its leader has ended, and what must not depose it. On virtual time."""

import asyncio

import pytest

from kvorum.core.codec import encode_operation, encode_set
from kvorum.core.operations import GrantLease
from kvorum_sim import nemesis
from kvorum_sim.linearizability import Outcome
from kvorum_sim.process import Bounds
from kvorum_sim.world import World
from tests.support.worlds import settled

each_algorithm = pytest.mark.parametrize("algorithm", ["raft", "paxos"])
WRITE = encode_set(b"", b"k", b"v")


async def idle_with_a_lease(world):
    """A cluster at rest, with a quick network and quick disks; its leader, its followers and a lease."""
    world.network.delay_s_max = 0.0005
    for node_id in world.node_ids:
        world.disk(node_id).log.sync_delay_s = 0.001
    await settled(world)
    leader = world.leader().node_id
    _, grant = await world.write(leader, "grant", encode_operation(GrantLease(60_000)))
    await asyncio.sleep(1 + world.chance.random())
    return leader, [each for each in world.node_ids if each != leader], grant.index


@pytest.mark.essential(cases=1)
@each_algorithm
@pytest.mark.parametrize("nodes", [3, 5])
@pytest.mark.parametrize("call", ["write", "read", "renew"])
def test_calls_that_went_to_a_killed_leader_are_answered_within_50_ms(algorithm, nodes, call):
    """At every follower. One kind of call at a time, because a write would wake the others."""
    world = World(1, nodes=nodes, bounds=Bounds(algorithm=algorithm))

    async def story():
        leader, followers, lease = await idle_with_a_lease(world)
        ask = {
            "write": lambda node_id: world.write(node_id, "set", WRITE),
            "read": lambda node_id: world.read(node_id, "nothing", lambda _: None),
            "renew": lambda node_id: world.renew(node_id, lease),
        }[call]
        world.crash(leader, power=True)
        began = world.now()
        assert {outcome for outcome, _ in await asyncio.gather(*map(ask, followers))} == {Outcome.OK}
        return world.now() - began

    assert world.run(story()) < 0.05


@pytest.mark.essential
def test_power_failure_closes_nothing_and_costs_the_timeout():
    """Followers protect a silent leader for half of it."""
    world = World(1)

    async def story():
        leader, followers, _ = await idle_with_a_lease(world)
        world.crash(leader, power=False)
        began = world.now()
        assert (await world.write(followers[0], "set", WRITE))[0] == Outcome.OK
        return world.now() - began

    assert 0.4 < world.run(story()) < 1.1


@each_algorithm
def test_broken_links_depose_nobody(algorithm):
    """One direction, both, again and again, with dials rejected, and all links of a node at once."""
    world = World(2, bounds=Bounds(algorithm=algorithm))

    async def story():
        await idle_with_a_lease(world)
        assert await nemesis.play(world, "broken link", 40, 0.05)

    world.run(story())
    assert world.elections == 1


@pytest.mark.essential
@each_algorithm
def test_leader_that_was_wrongly_taken_for_gone_confirms_nothing(algorithm):
    """It still believes that it leads while its successor takes a write: it serves no read and renews no lease."""
    world = World(3, bounds=Bounds(algorithm=algorithm))

    async def story():
        leader, followers, lease = await idle_with_a_lease(world)
        for pair in [pair for each in followers for pair in ((leader, each), (each, leader))]:
            world.network.rejected.add(pair)
            world.network.break_link(*pair)
        assert (await world.write(followers[0], "set", WRITE))[0] == Outcome.OK
        assert world.process(leader).consensus.standing.may_serve
        answers = await asyncio.gather(world.read(leader, "nothing", lambda _: None), world.renew(leader, lease))
        assert [outcome for outcome, _ in answers] == [Outcome.FAILED] * 2

    world.run(story())
