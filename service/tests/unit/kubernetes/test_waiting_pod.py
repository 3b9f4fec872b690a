"""A stopping pod that waits for the quorum says so, and stops waiting when its object is gone."""

from __future__ import annotations

import asyncio
import time
from datetime import datetime

import pytest

from kvorum.kubernetes import scaler as scaling
from kvorum.kubernetes._own_pod import REFUSALS_MIN, OwnPod
from kvorum.kubernetes.client import Failure, Reason, _TokenRefused
from tests.support.waiting import eventually
from tests.unit.kubernetes.fake_api import EVENTS_PATH, STATEFULSET_PATH, pod_path

OWN = pod_path("kv-2")


@pytest.fixture
async def stop(make, server, monkeypatch):
    """Stops kv-2 while kv-1 is down. The arguments change the metadata of kv-2 just before the signal."""
    monkeypatch.setattr(scaling, "LEAVE_S", 3600.0)
    server.put(OWN, {"metadata": {"uid": "first"}})
    del server.objects[pod_path("kv-1")]
    pod = make()
    pod.consensus.contacts.keep([0])
    await rounds(server, 2)

    def signal(**metadata):
        server.put(OWN, {"metadata": {"uid": "first"} | metadata})
        pod.stopping = asyncio.ensure_future(pod.scaler.stopping())
        return pod

    yield signal
    pod.stopping.cancel()


async def rounds(server, count):
    """Wait until the scaler has begun so many more rounds."""
    server.requests.clear()
    await eventually(lambda: server.requests.count(("GET", STATEFULSET_PATH)) >= count)


@pytest.mark.parametrize("replicas", [3, 2], ids=["restart", "scale-down"])
async def test_waiting_pod_warns_once_with_its_deadline_and_the_missing_pod(stop, server, replicas):
    """The Event also comes if the API server fails to take it at first."""
    server.scale(replicas)
    server.trouble[EVENTS_PATH] = 503
    before = int(time.time())
    pod = stop(deletionTimestamp="2999-01-01T00:00:00Z")
    await eventually(lambda: ("POST", EVENTS_PATH) in server.requests)
    server.trouble.clear()
    await rounds(server, 4)

    (event,), status = server.events, pod.scaler.status()
    assert (event["type"], event["reason"], status["missing_pods"]) == ("Warning", "QuorumNeedsPod", ["kv-1"])
    assert f"bring kv-1 back before {status['stop_deadline']}" in event["message"]
    assert before <= datetime.fromisoformat(status["stop_deadline"]).timestamp() - scaling.LEAVE_S <= time.time()


async def test_pod_does_not_wait_for_a_damaged_voter_that_answers(stop, server):
    """kv-1 is not Ready."""
    server.put(pod_path("kv-1"), {"metadata": {"uid": "damaged"}})
    pod = stop(deletionTimestamp="2999-01-01T00:00:00Z")
    pod.consensus.contacts.heard(1, float("inf"))
    pod.consensus.sick = {1: {"sickness": "damaged"}}

    await eventually(pod.stopping.done)

    assert server.events == []


async def test_short_grace_period_is_the_deadline(stop, server):
    """The kubelet kills the pod before the wait is over."""
    stop(deletionTimestamp="2020-01-01T00:00:30Z")
    await eventually(lambda: server.events)

    assert "before 2020-01-01T00:00:30Z" in server.events[0]["message"]


async def test_pods_that_leave_in_turn_do_not_warn(stop, server):
    """In a scale-down from three pods to one, the second leaver always waits for the first."""
    server.scale(1)
    server.put(pod_path("kv-1"), {"metadata": {"deletionTimestamp": "2020-01-01T00:00:00Z"}})
    pod = stop()
    pod.consensus.contacts.heard(1, float("inf"))
    await rounds(server, 3)

    assert "the quorum needs this node" in pod.scaler.status()["reason"]
    assert server.events == []


@pytest.mark.parametrize(
    "delete",
    [
        lambda server: server.objects.pop(OWN),
        lambda server: server.put(OWN, {"metadata": {"uid": "second"}}),
        lambda server: server.trouble.update({"*": 401}),
    ],
    ids=["gone", "replaced", "its token has ended"],
)
async def test_waiting_pod_ends_after_a_forced_deletion(stop, server, delete):
    """Its successor cannot open the data directory until then."""
    pod = stop()
    await eventually(lambda: server.events)
    delete(server)
    await eventually(pod.stopping.done)

    assert pod.stopping.result() is False


async def test_pod_that_was_replaced_before_its_signal_does_not_wait(stop, server):
    """The StatefulSet controller can be faster than the kubelet."""
    await eventually(stop(uid="second").stopping.done)

    assert server.events == []


@pytest.mark.parametrize(("path", "status"), [("*", 503), ("*", 403), (OWN, 403)])
async def test_trouble_with_the_api_ends_no_wait(stop, server, path, status):
    """Neither an API server that is away nor a small Role says that the pod is gone."""
    pod = stop()
    await eventually(lambda: pod.scaler.status()["missing_pods"])
    server.trouble[path] = status
    await rounds(server, REFUSALS_MIN + 2)

    assert not pod.stopping.done()


def test_scattered_refusals_of_the_token_are_no_deletion():
    """One of several API servers may be in trouble."""
    pod = OwnPod()
    for answer in [Failure(Reason.SERVER, ""), _TokenRefused(Reason.FORBIDDEN, "")] * REFUSALS_MIN:
        pod.note_answer(answer)

    assert not pod.is_gone
