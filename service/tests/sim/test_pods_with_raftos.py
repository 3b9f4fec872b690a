"""Pods whose algorithm cannot change its members: real raftos and scalers, on virtual time."""

import asyncio
import random

import pytest

from kvorum.kubernetes.decision import ScaleState
from kvorum_sim.inspector import Inspector
from tests.sim.pods import StatefulSet

pytestmark = pytest.mark.needs("raftos")

LATE_S = 20.0
LOOKS_S = 15.0
"""Every scaler has read the size by then, and a pod that waits for nothing has stopped."""


@pytest.fixture(autouse=True)
def without_the_rules_of_raft(monkeypatch):
    """The inspector looks into kvorum's own algorithms, for rules that raftos is known to break."""
    for check in ("joined", "handled", "sending", "applied"):
        monkeypatch.setattr(Inspector, check, lambda *_: None)


@pytest.fixture(autouse=True, params=range(2))
def seeded_elections(request, monkeypatch):
    """The simulator's seed does not reach the election timeouts of raftos. These seeds elect different leaders."""
    monkeypatch.setattr(random, "uniform", random.Random(request.param).uniform)


def test_cluster_is_formed_only_with_its_late_pod():
    """That pod could not be added later."""
    pods = StatefulSet(0, nodes=3, replicas=3, algorithm="raftos")

    async def story():
        pods.kept_down.add(2)
        pods.reconcile()
        await asyncio.sleep(LATE_S)
        assert "all pods, because raftos cannot" in pods.world.process(0).cluster.birth.waits_for
        pods.bring_back(2)
        await pods.settled({0, 1, 2})

    pods.world.run(story())


@pytest.mark.extended(after=2)
@pytest.mark.parametrize("replicas", [1, 2, 4])
def test_scaling_changes_no_member_and_an_event_says_why(replicas):
    """After scaling back, the cluster is steady again."""
    pods = StatefulSet(0, nodes=4, replicas=3, algorithm="raftos")

    async def story():
        pods.reconcile()
        await pods.settled({0, 1, 2})
        leader = pods.world.leader().node_id
        pods.scale(replicas)
        await asyncio.sleep(LOOKS_S)
        assert pods.wanted <= pods.present <= pods.wanted | {1}, "only a pod that the quorum needs is left over"
        if leader != 2:  # otherwise no pod serves during the election, and then no stop waits
            assert 1 in pods.present
        of_a_lone_pod = {"NodeSick"} if pods.present == {0} else set()
        assert {notice.reason for notice in pods.notices} - of_a_lone_pod == {"ScalingBlocked"}
        assert f"raftos cannot follow the StatefulSet to replicas={replicas}" in pods.notices[0].text

        pods.scale(3)
        await asyncio.sleep(2 * LOOKS_S)
        await pods.settled({0, 1, 2})
        status = pods.scalers[pods.world.leader().node_id].status()
        assert (status["state"], status["reason"]) == (ScaleState.STEADY, "3 wanted, 3 there")

    pods.world.run(story())


def test_restarts_are_not_taken_for_scaling():
    """A rollout, a stop of all pods and a hibernation keep the members. Only a new cluster waits for all pods."""
    pods = StatefulSet(0, nodes=3, replicas=3, algorithm="raftos")

    async def story():
        pods.reconcile()
        await pods.settled({0, 1, 2})
        for together in ([2], [1], [0], [0, 1, 2]):
            await asyncio.gather(*map(pods.stop, together))
            await pods.world.until(
                lambda: all(pods.pod_state(ordinal).serves for ordinal in pods.wanted),
                within_s=LOOKS_S,
                what="all pods are Ready",
            )
        pods.scale(0)
        await asyncio.sleep(LOOKS_S)
        assert not pods.present

        pods.kept_down.add(2)
        pods.scale(3)
        await pods.settled({0, 1, 2})
        assert "ScalingBlocked" not in {notice.reason for notice in pods.notices}

    pods.world.run(story())
