"""Pods whose algorithm cannot change its members: real raftos and scalers, on virtual time."""

import asyncio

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


def test_cluster_is_formed_only_with_its_late_pod():
    pods = StatefulSet(0, nodes=3, replicas=3, algorithm="raftos")

    async def story():
        pods.kept_down.add(2)
        pods.reconcile()
        await asyncio.sleep(LATE_S)
        assert "all pods, because raftos cannot" in pods.world.process(0).cluster.birth.waits_for
        pods.bring_back(2)
        await pods.settled({0, 1, 2})

    pods.world.run(story())


@pytest.mark.parametrize("replicas", [1, 2, 4])
def test_scaling_changes_no_member_and_an_event_says_why(replicas):
    pods = StatefulSet(0, nodes=4, replicas=3, algorithm="raftos")

    async def story():
        pods.reconcile()
        await pods.settled({0, 1, 2})
        pods.scale(replicas)
        await asyncio.sleep(LOOKS_S)
        assert pods.present == {0, 1, *range(replicas)}, "only a pod that the quorum needs is left over"
        assert {notice.reason for notice in pods.notices} == {"ScalingBlocked"}
        assert f"raftos cannot follow the StatefulSet to replicas={replicas}" in pods.notices[0].text

        pods.scale(3)
        await asyncio.sleep(2 * LOOKS_S)
        await pods.settled({0, 1, 2})
        status = pods.scalers[pods.world.leader().node_id].status()
        assert (status["state"], status["reason"]) == (ScaleState.STEADY, "3 wanted, 3 there")

    pods.world.run(story())
