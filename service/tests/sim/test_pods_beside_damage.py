"""A StatefulSet is scaled down, and the pods that stay are damaged or rebuild."""

import asyncio

import pytest

from kvorum.core.damage import Condition
from kvorum.kubernetes.decision import LEAVING_S, ScaleState
from kvorum.kubernetes.scaler import LEAVE_S
from kvorum.rebuild.report import Phase
from kvorum_sim.steps import Step
from kvorum_sim.volume import COLD_TABLE
from tests.sim.pods import GRACE_S, StatefulSet, data_is_there, grown, lead
from tests.support.worlds import written

NOTICE_S = 1
"""Until the peers have heard of damage, or of a rebuild."""


def play(story, *, replicas=3, leader=1, damaged=(0,), algorithm="raft"):
    pods = StatefulSet(0, nodes=5, replicas=replicas, algorithm=algorithm)

    async def staged():
        wanted = await grown(pods)
        await lead(pods, leader)
        for ordinal in damaged:
            process = pods.world.process(ordinal)
            process.staging.engine.folder.corrupt = frozenset({COLD_TABLE})
            with process.damage.tolerated():
                process.staging.engine.folder.check_tables()
        await asyncio.sleep(NOTICE_S)
        await story(pods)
        await data_is_there(pods, wanted)

    pods.world.run(staged())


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
