"""Stepping aside on virtual time, where the histories of `kvorum_sim.sick_nodes` do not look."""

import asyncio
import contextlib
from dataclasses import replace

import pytest

from kvorum.consensus.metrics import consensus_metrics
from kvorum_sim import sicknesses
from kvorum_sim.world import Bounds, World
from tests.support import worlds

algorithms = pytest.mark.parametrize("algorithm", ["raft", "paxos"])


@contextlib.asynccontextmanager
async def in_use(world):
    """A swift cluster with a writer; gives the leader."""
    world.network.delay_s_max = 0.001
    for node_id in world.node_ids:
        world.disk(node_id).log.sync_delay_s = 0.001
    await worlds.settled(world)
    writes = []

    async def write():
        while True:
            if (leader := world.leader()) is not None:
                writes.append(asyncio.ensure_future(world.set(len(writes), leader.node_id, b"k", b"v")))
            await asyncio.sleep(0.05)

    writer = asyncio.ensure_future(write())
    await asyncio.sleep(2)
    yield world.leader()
    writer.cancel()
    await asyncio.wait([writer, *writes])


def states(world):
    """Sickness and aside of the nodes that are sick."""
    reports = [process.routing.report() for process in world.alive]
    return {report.node_id: (report.sickness, report.aside) for report in reports if report.sickness}


def led_by(world, nodes):
    return world.leader() is not None and world.leader().node_id in nodes


@pytest.mark.extended(after=2)
@algorithms
@pytest.mark.parametrize(("sickness", "word"), [("hung log", "disk"), ("full disk", "full")])
def test_leader_whose_disk_takes_nothing_hands_over_and_tells_its_peers(algorithm, sickness, word):
    """Also after it has fallen silent. The transfer is counted."""
    world = World(1, bounds=Bounds(algorithm=algorithm))

    async def story():
        async with in_use(world) as sick:
            others = set(world.node_ids) - {sick.node_id}
            suffering = asyncio.ensure_future(sicknesses.ALL[sickness](world, sick.node_id, 6))
            await world.until(lambda: led_by(world, others), within_s=0.7 if word == "disk" else 0.3, what="an heir")
            await asyncio.sleep(5)

            seen = world.leader().routing.report().members[sick.node_id]
            assert states(world) == {sick.node_id: (word, True)} == {sick.node_id: (seen.sickness, seen.aside)}
            metrics = {metric.name: metric.samples for metric in consensus_metrics(sick.consensus)}
            assert [labels for labels, value in metrics["kvorum_node_sick"] if value] == [{"reason": word}]
            assert ({"reason": "sick", "result": "done"}, 1) in sick.cluster.membership.handover.metric().samples
            await suffering
        await world.until(lambda: not states(world), within_s=10, what="its return without any load")

    world.run(story())


@algorithms
def test_leader_that_hears_nobody_is_replaced_within_the_election_timeout(algorithm):
    """Its heartbeats keep the followers from electing."""
    world = World(1, bounds=Bounds(algorithm=algorithm))

    async def story():
        async with in_use(world) as deaf:
            others = set(world.node_ids) - {deaf.node_id}
            for other in others:
                world.cut(other, deaf.node_id)
            await asyncio.sleep(1.2)

            assert led_by(world, others)
            assert states(world) == {deaf.node_id: ("network", True)}

    world.run(story())


@pytest.mark.extended(after=4)
@pytest.mark.essential(cases=1)
@pytest.mark.parametrize("ends", ["crash", "power", "stop"])
@pytest.mark.parametrize("seed", range(3))
def test_sick_follower_does_not_follow_a_leader_that_ends(seed, ends):
    """It has the lower id, so it would stand first. It serves again, because it is needed."""
    world = World(seed)

    async def story():
        async with in_use(world) as leader:
            sick, well = sorted(set(world.node_ids) - {leader.node_id})
            world.network.slow_s[sick] = 0.03
            await world.until(lambda: states(world) == {sick: ("network", True)}, within_s=3, what="a verdict")
        elections = world.elections
        if ends == "stop":
            await leader.stop()
        world.crash(leader.node_id, power=ends == "crash")
        await asyncio.sleep(3)

        assert (world.leader().node_id, world.elections) == (well, elections + 1)
        assert not any(aside for _, aside in states(world).values())

    world.run(story())


@pytest.mark.parametrize("seed", range(3))
def test_operator_moves_leadership_only_to_a_healthy_follower(seed):
    """The cluster is at rest, so the healthy follower has told the leader nothing."""
    world = World(seed)

    async def story():
        async with in_use(world) as leader:
            sick, well = sorted(set(world.node_ids) - {leader.node_id})
            suffering = asyncio.ensure_future(sicknesses.ALL["slow log"](world, sick, 3))
            await world.until(lambda: states(world) == {sick: ("disk", True)}, within_s=3, what="a verdict")
            await suffering
        await asyncio.sleep(3)
        assert states(world) == {sick: ("disk", True)}
        handover = leader.cluster.membership.handover

        refusal = f"node {sick} is sick (disk) and would hand leadership back; choose another voter"
        assert await handover.request(sick) == (False, refusal)
        assert await handover.request(None) == (True, f"node {well} leads")

    world.run(story())


@pytest.mark.parametrize("seed", range(3))
def test_node_whose_links_come_up_late_is_not_sick(seed):
    """The time since its start is not the time of an unanswered question."""
    world = World(seed)

    async def story():
        async with in_use(world) as leader:
            late, *others = sorted(world.node_ids, key=lambda node_id: node_id == leader.node_id)
            links = [ends for other in others for ends in ((late, other), (other, late))]
            world.crash(late, power=True)
            for ends in links:
                world.cut(*ends)
            world.start(late)
            await asyncio.sleep(1)
            world.network.delay_s_max = 0.02
            for ends in links:
                world.heal(*ends)
            for _ in range(100):
                await asyncio.sleep(0.05)
                assert not states(world)
            assert world.process(late).consensus.standing.leader == leader.node_id

    world.run(story())


@pytest.mark.extended(after=1)
@algorithms
@pytest.mark.parametrize("restarted", [1, 2])
def test_restart_among_equally_slow_disks_makes_nobody_sick(algorithm, restarted):
    """A node that has not synced yet is not swifter than the others."""
    world = World(1, bounds=Bounds(algorithm=algorithm))

    async def story():
        async with in_use(world) as leader:
            for node_id in world.node_ids:
                world.disk(node_id).log.sync_delay_s = 0.06
            await asyncio.sleep(4)
            followers = sorted(set(world.node_ids) - {leader.node_id})[:restarted]
            for node_id in followers:
                world.crash(node_id, power=True)
            await asyncio.sleep(0.3)
            for node_id in followers:
                world.start(node_id)
            for _ in range(100):
                await asyncio.sleep(0.05)
                assert not states(world)
            assert world.leader() is leader

    world.run(story())


def test_far_leader_stays_and_an_idle_cluster_asks_nothing():
    """Its links were slow from the start."""
    world = World(1)
    world.network.slow_s[0] = 0.05

    async def story():
        async with in_use(world) as leader:
            await leader.cluster.membership.handover.request(0)
            elections = world.elections
            for _ in range(100):
                await asyncio.sleep(0.1)
                assert not states(world)
        await asyncio.sleep(1)
        told = [dict(process.consensus.contacts.vitals) for process in world.alive]
        await asyncio.sleep(10)

        assert (world.leader().node_id, world.elections) == (0, elections)
        assert told == [process.consensus.contacts.vitals for process in world.alive]

    world.run(story())


def test_with_the_setting_off_a_node_only_reports_its_sickness():
    """It leads on."""
    world = World(1)

    async def story():
        async with in_use(world) as leader:
            leader.consensus.settings = replace(leader.consensus.settings, steps_aside=False)
            await sicknesses.ALL["slow log"](world, leader.node_id, 5)

            assert world.leader() is leader
            assert states(world) == {leader.node_id: ("disk", False)}

    world.run(story())
