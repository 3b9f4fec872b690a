"""A StatefulSet is scaled down, and the pods that stay are damaged or rebuild."""

import asyncio

import pytest

from kvorum.core.damage import Condition
from kvorum.kubernetes.decision import LEAVING_S, ScaleState
from kvorum.kubernetes.scaler import LEAVE_S
from kvorum.rebuild.report import Phase
from kvorum_sim.copies.keys import row_of
from kvorum_sim.steps import Step
from kvorum_sim.volume import COLD_TABLE, table_of
from tests.sim.pods import GRACE_S, StatefulSet, data_is_there, grown, lead
from tests.support.worlds import written

NOTICE_S = 1
"""Until the peers have heard of damage, or of a rebuild."""


def play(story, *, replicas=3, leader=1, damaged=(0,), algorithm="raft", **more):
    pods = StatefulSet(0, nodes=5, replicas=replicas, algorithm=algorithm, **more)

    async def staged():
        wanted = await grown(pods)
        await lead(pods, leader)
        for ordinal in damaged:
            corrupt(pods.world.process(ordinal))
        await asyncio.sleep(NOTICE_S)
        await story(pods)
        await data_is_there(pods, wanted)

    pods.world.run(staged())


def corrupt(process):
    process.staging.engine.folder.corrupt = frozenset({COLD_TABLE})
    with process.damage.tolerated():
        process.staging.engine.folder.check_tables()


async def get_stuck(pods):
    process = pods.world.process(0)
    process.staging.engine.compact()
    await written(pods.world, 1, 1, b"missed")
    await pods.world.until(lambda: process.damage.condition == Condition.STUCK, within_s=10, what="a stuck pod")
    await asyncio.sleep(NOTICE_S)


def ready_pods(pods):
    return [each.node_id for each in pods.world.alive if all(ok for _, ok in each.consensus.status.readiness())]


async def keeps_serving(pods, is_over):
    """A Ready pod takes a write once a second."""
    end = pods.world.now() + GRACE_S
    while not is_over():
        assert pods.world.now() < end
        await pods.world.until(lambda: ready_pods(pods), within_s=NOTICE_S, what="a Ready pod")
        assert await written(pods.world, ready_pods(pods)[0], 1, b"meanwhile")
        await asyncio.sleep(1)


async def surplus_pods_end(pods):
    await pods.world.until(lambda: pods.present == pods.wanted, within_s=GRACE_S, what="the surplus pods end")


async def hold_rebuild(pods):
    process = pods.world.process(0)
    process.staging.barrier.closed_at = Step.COPY
    await process.rebuilder.ask(0, begin=True)
    await pods.world.until(lambda: process.staging.barrier.is_reached, within_s=10, what="the copy")
    await asyncio.sleep(NOTICE_S)
    return process


@pytest.mark.parametrize(
    ("replicas", "remaining", "algorithm"), [(3, 1, "raft"), pytest.param(4, 2, "paxos", marks=pytest.mark.extended)]
)
def test_sound_pods_stay_members_and_scaling_back_heals(replicas, remaining, algorithm):
    """The cluster has no quorum in between."""

    async def story(pods):
        disks = [pods.world.disk(ordinal).incarnation for ordinal in range(replicas)]
        pods.scale(remaining)
        await surplus_pods_end(pods)
        assert pods.left == dict.fromkeys(range(remaining, replicas), False)
        blocked = [notice.text for notice in pods.notices if notice.reason == "ScalingBlocked"]
        assert "kvorum member rebuild 0" in blocked[0]
        await asyncio.sleep(30)
        assert all(f"scale statefulset kv --replicas={replicas}`" in text for text in blocked)
        assert {pods.state(ordinal) for ordinal in range(remaining)} == {ScaleState.NO_QUORUM}
        assert [notice.text for notice in pods.notices if "network" in notice.text] == []

        pods.scale(replicas)
        await pods.settled(range(replicas))
        assert [pods.world.disk(ordinal).incarnation for ordinal in range(replicas)] == disks

    play(story, replicas=replicas, leader=remaining, damaged=range(remaining), algorithm=algorithm)


def test_damaged_pod_is_ready_while_the_sound_pods_wait_to_stop():
    """They take no clients, so the Service would have no pod."""

    async def story(pods):
        assert not pods.pod_state(0).serves
        pods.scale(1)
        await pods.world.until(lambda: pods.pod_state(0).serves, within_s=10, what="a Ready pod")
        for _ in range(8):
            await asyncio.sleep(10)
            assert (pods.pod_state(0).serves, pods.present) == (True, {0, 1, 2})
        assert pods.state(0) == ScaleState.BLOCKED
        await written(pods.world, 0, 1, b"meanwhile")
        await surplus_pods_end(pods)
        pods.scale(3)
        await pods.settled(range(3))

    play(story)


@pytest.mark.parametrize("leader", [1, 2])
def test_sound_pod_serves_on_beside_a_stuck_one(leader):
    """First in the scale-down, and then until the pod that has stopped is back."""

    async def story(pods):
        await get_stuck(pods)
        pods.scale(1)
        end = pods.world.now() + 15
        await keeps_serving(pods, lambda: pods.world.now() > end)
        assert [scaler.status()["placement"] for scaler in pods.scalers.values()] == [{}] * 3
        pods.scale(3)
        await keeps_serving(pods, lambda: pods.left.keys() == {1, 2} and ready_pods(pods) == [1, 2])
        await pods.world.process(0).rebuilder.ask(0, begin=True)
        await pods.world.until(lambda: pods.pod_state(0).serves, within_s=10, what="a sound pod")

    play(story, leader=leader)


def test_pod_that_is_to_stay_rebuilds_a_second_time_in_a_day():
    """Otherwise the cluster would lose its quorum."""

    async def story(pods):
        process = pods.world.process(0)
        await pods.world.until(lambda: process.rebuilder.phase == Phase.DONE, within_s=10, what="the first rebuild")
        corrupt(process)
        await get_stuck(pods)
        await asyncio.sleep(30)
        assert "less than a day ago" in process.rebuilder.report().reason
        pods.scale(1)
        await keeps_serving(pods, lambda: pods.present == {0})
        assert (pods.members(), process.damage.condition) == ({0}, Condition.SOUND)

    play(story, rebuild_damaged=True)


@pytest.mark.parametrize("flaw", ["wrong checksum", "lost key"])
def test_pods_stay_members_for_a_flaw_that_nobody_has_met(flaw):
    """They have the voters read their data before they leave."""

    async def story(pods):
        world, row = pods.world, row_of(b"cold")
        await world.set(0, 1, b"cold", b"1")
        await world.until(lambda: world.engine(0).holds(row), within_s=10, what="pod 0 to have the key")
        if flaw == "lost key":
            world.losses.plant(world.engine(0), row)
        else:
            world.engine(0).flush()
            world.folder(0).corrupt = frozenset({table_of(row)})
        pods.scale(1)
        await asyncio.sleep(15)
        assert (pods.members(), pods.state(1), pods.state(2)) == ({0, 1, 2}, ScaleState.BLOCKED, ScaleState.BLOCKED)
        await world.process(0).rebuilder.ask(0, begin=True)
        await surplus_pods_end(pods)
        assert pods.members() == {0}
        assert world.engine(0).holds(row)

    play(story, damaged=())


def test_one_sound_pod_is_enough():
    """Nothing waits."""

    async def story(pods):
        pods.scale(2)
        await pods.settled([0, 1], within_s=20)

    play(story, leader=2)


def test_new_ordinals_join_beside_a_damaged_pod():
    """The ranges share only the damaged pod. The old pods leave once a new one has a sound copy."""

    async def story(pods):
        pods.scale(3, first=2)
        await pods.settled([2, 3, 4])

    play(story, damaged=[2])


def test_rebuild_lets_the_waiting_pods_leave():
    """The operator follows the Event."""

    async def story(pods):
        pods.scale(1)
        await pods.world.until(lambda: pods.state(2) == ScaleState.BLOCKED, within_s=20, what="a blocked pod")
        await pods.world.process(0).rebuilder.ask(0, begin=True)
        await surplus_pods_end(pods)
        assert (pods.members(), pods.world.process(0).damage.condition) == ({0}, Condition.SOUND)

    play(story)


@pytest.mark.parametrize("damaged", [(0,), ()], ids=["damaged", "sound"])
@pytest.mark.parametrize("replicas", [2, 3])
def test_leaving_leader_lets_a_rebuild_end(replicas, damaged):
    """The rebuilding pod would drop its new store if it led."""

    async def story(pods):
        process = await hold_rebuild(pods)
        pods.scale(1)
        await asyncio.sleep(15)
        process.staging.barrier.open()
        await surplus_pods_end(pods)
        assert (pods.members(), process.rebuilder.phase) == ({0}, Phase.DONE)

    play(story, replicas=replicas, damaged=damaged)


@pytest.mark.extended
def test_rebuild_of_a_sound_pod_does_not_cost_the_quorum():
    """The surplus pods must still leave before their time is up."""

    async def story(pods):
        process = await hold_rebuild(pods)
        pods.scale(1)
        await asyncio.sleep(LEAVE_S - LEAVING_S)
        assert pods.members() == {0, 1, 2}
        await surplus_pods_end(pods)
        process.staging.barrier.open()
        await pods.settled([0])

    play(story, damaged=())


@pytest.mark.parametrize(("replicas", "remaining", "slow"), [(5, 3, 0), (3, 1, 2)])
def test_surplus_pods_leave_beside_a_slow_voter(replicas, remaining, slow):
    """A pod that stays is among the majority."""

    async def story(pods):
        pods.world.disk(slow).reads_slowly = True
        pods.scale(remaining)
        await pods.settled(range(remaining), within_s=30)

    play(story, replicas=replicas, damaged=())


def test_surplus_pods_wait_for_the_only_copy_that_stays():
    """Their own agreement says nothing about that copy."""

    async def story(pods):
        pods.world.disk(0).reads_slowly = True
        pods.scale(1)
        await asyncio.sleep(15)
        assert pods.members() == {0, 1, 2}
        pods.world.disk(0).reads_slowly = False
        await pods.settled([0], within_s=30)

    play(story, damaged=())
