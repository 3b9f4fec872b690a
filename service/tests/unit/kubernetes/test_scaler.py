"""The scaler's edges: signals, a silent API server, files, ends. What clusters do with it is in tests/sim."""

from __future__ import annotations

import asyncio
import random
import re
from pathlib import Path

import pytest
import structlog

from kvorum.config.settings import Settings
from kvorum.core.errors import StartupError
from kvorum.kubernetes import client
from kvorum.kubernetes import decision as rules
from kvorum.kubernetes import scaler as scaling
from kvorum.kubernetes.client import Reason
from kvorum.kubernetes.decision import ScaleState
from kvorum.kubernetes.scaler import Scaler
from tests.support.waiting import eventually
from tests.unit.kubernetes.conftest import POD, place
from tests.unit.kubernetes.fake_api import (
    GENESIS,
    GENESIS_PATH,
    LEADER_SLICE,
    SLICE_PATH,
    STATEFULSET_PATH,
    pod_path,
)

PAGE = Path(__file__).resolve().parents[4] / "docs/operations/metrics.md"


async def test_scaler_that_was_not_started_stops_at_once() -> None:
    """A node that ends during its start has nothing to ask."""
    loop = asyncio.get_running_loop()
    scaler = Scaler(Settings(), POD, None, loop, loop.time, random.Random(1))

    assert await scaler.stopping() is False
    await scaler.stop()


async def test_scaler_tells_a_restart_from_a_scale_down(make, server) -> None:
    """The size is read after the signal: what was read before it may be old."""
    pod = make()
    await eventually(lambda: pod.scaler.status()["desired_replicas"] == 3)
    assert await pod.scaler.stopping() is False
    assert pod.cluster.changes == []

    server.scale(2)
    other = make()
    assert await other.scaler.stopping() is True
    assert other.cluster.leaving
    assert other.cluster.changes == []


async def test_scaler_takes_back_that_it_leaves_when_it_is_wanted_again(make, server) -> None:
    """Nobody has removed it yet: the pod restarts and keeps its seat."""
    server.scale(2)
    pod = make()
    pod.cluster.grants = False
    stopping = asyncio.ensure_future(pod.scaler.stopping())
    await eventually(lambda: pod.cluster.leaving)
    server.scale(3)

    assert await stopping is False
    assert not pod.cluster.leaving


async def test_scaler_says_who_is_to_form_the_cluster(make, server) -> None:
    """The first of the pods that are wanted, with all of them; before the size was read nobody is."""
    server.trouble[STATEFULSET_PATH] = 503
    pod = make(genesis_config_map=GENESIS)
    listed = pod.scaler.listed
    await eventually(lambda: pod.api.errors["server"])
    assert (listed.founder, listed.members.voters) == (None, (2,))
    assert listed.has_record
    server.scale(4, ordinals={"start": 1})
    server.trouble.clear()

    await eventually(lambda: listed.founder == 1)
    assert listed.members.voters == (1, 2, 3, 4)


async def test_scaler_that_sleeps_wakes_up_for_the_signal(make, monkeypatch) -> None:
    """A pod that is told to stop does not wait for the next look."""
    monkeypatch.setattr(scaling, "OTHERS_POLL_S", 3600.0)
    pod = make()
    await eventually(lambda: pod.scaler.status()["state"] == ScaleState.FOLLOWING)
    async with asyncio.timeout(120):
        assert await pod.scaler.stopping() is False


async def test_scaler_says_once_why_a_change_is_not_made(make, server) -> None:
    """A peer that came empty and cannot be taken in is tried again and again, and complained of once."""
    server.scale(4)
    with structlog.testing.capture_logs() as lines:
        pod = make()
        pod.cluster.grants = False
        pod.consensus.standing.may_serve = True
        pod.consensus.meet(3, has_data=False)
        await eventually(lambda: len(pod.cluster.changes) > 3)
        pod.consensus.standing.may_serve = False

    assert set(pod.cluster.changes) == {("add", 3)}
    assert [line["reason"] for line in lines if "was not made" in line["event"]] == ["no quorum"]


async def test_scaler_takes_in_nobody_who_was_just_removed(make, server) -> None:
    """Its link was made when it was empty, and stands for a moment longer: that is no wish to join."""
    server.scale(4)
    pod = make()
    pod.consensus.meet(3, has_data=True)
    pod.consensus.standing.may_serve = True
    await eventually(lambda: pod.scaler.status()["state"] == ScaleState.GROWING)
    assert pod.cluster.changes == []
    pod.consensus.meet(3, has_data=False)
    await eventually(lambda: pod.cluster.changes)
    pod.consensus.standing.may_serve = False

    assert pod.cluster.changes[0] == ("add", 3)


async def test_scaler_that_leads_writes_its_address_and_the_record(make, server) -> None:
    """Both stand where they belong soon after; what may not be written is complained of once, and then it works."""
    server.trouble[SLICE_PATH] = 403
    with structlog.testing.capture_logs() as lines:
        pod = make(genesis_config_map=GENESIS, leader_endpoint_slice=LEADER_SLICE)
        pod.consensus.standing.may_serve = True
        await eventually(lambda: "data" in server.objects[GENESIS_PATH])
        await eventually(lambda: pod.api.errors["forbidden"] > 2)
        assert pod.scaler.status()["complaints"] == ["the leader's EndpointSlice cannot be written: forbidden"]
        assert pod.scaler.status()["api"] == "ok"
        server.trouble.clear()
        await eventually(lambda: server.objects[SLICE_PATH]["endpoints"])
        await eventually(lambda: pod.scaler.status()["complaints"] == [])
        pod.consensus.standing.may_serve = False

    assert server.objects[GENESIS_PATH]["data"]["cluster_id"] == bytes(16).hex()
    assert server.objects[SLICE_PATH]["endpoints"][0]["addresses"] == ["10.0.0.2"]
    assert len([line for line in lines if "EndpointSlice cannot" in line["event"]]) == 1


async def test_scaler_names_a_record_of_another_cluster(make, server) -> None:
    """Nobody writes over it: the log and an Event name both ids and the way out."""
    server.put(GENESIS_PATH, {"data": {"cluster_id": (bytes(15) + b"x").hex()}})
    pod = make(genesis_config_map=GENESIS)
    pod.consensus.standing.may_serve = True
    await eventually(lambda: server.events)
    pod.consensus.standing.may_serve = False

    assert server.events[0]["reason"] == "ForeignGenesisRecord"
    assert bytes(16).hex() in server.events[0]["message"]


async def test_scaler_warns_of_an_unusable_certificate(make, server) -> None:
    """After a restart with such files, the other Events would only blame the network."""
    make().scaler.findings = lambda: {"certificate_unusable": True}
    await eventually(lambda: server.events)

    assert (server.events[0]["type"], server.events[0]["reason"]) == ("Warning", "CertificateUnusable")


async def test_scaler_writes_a_record_again_that_was_emptied(make, server) -> None:
    """Somebody replaced the ConfigMap as a whole: it is what keeps a wiped pod from forming a second cluster."""
    pod = make(genesis_config_map=GENESIS)
    pod.consensus.standing.may_serve = True
    await eventually(lambda: "data" in server.objects[GENESIS_PATH])
    server.put(GENESIS_PATH, {"metadata": {"name": GENESIS}})
    await eventually(lambda: "data" in server.objects[GENESIS_PATH])
    pod.consensus.standing.may_serve = False


async def test_scaler_asks_for_no_pods_where_the_size_cannot_be_read(make, server) -> None:
    """With a server that hangs each further call would take as long, and a leader that is to stop waits for all."""
    server.scale(1)
    pod = make()
    pod.consensus.contacts.keep([])
    pod.consensus.standing.may_serve = True
    await eventually(
        lambda: ("GET", pod_path("kv-0")) in server.requests or ("GET", pod_path("kv-1")) in server.requests
    )
    server.trouble[STATEFULSET_PATH] = 500
    await eventually(lambda: pod.api.errors["server"] > 0)
    asked = len([path for _, path in server.requests if "/pods/" in path])
    await eventually(lambda: pod.api.errors["server"] > 3)
    pod.consensus.standing.may_serve = False

    assert len([path for _, path in server.requests if "/pods/" in path]) == asked


async def test_scaler_takes_a_silent_api_server_for_a_restart(make, server, monkeypatch) -> None:
    """It asks for a while and then gives up; a pod is never kept from stopping by somebody else's outage."""
    monkeypatch.setattr(rules, "PATIENCE_S", 0.3)
    monkeypatch.setattr(client, "READ_S", 0.1)
    server.scale(2)
    pod = make()
    await eventually(lambda: pod.scaler.status()["desired_replicas"] == 2)
    server.trouble[STATEFULSET_PATH] = "hang"

    assert await pod.scaler.stopping() is False
    assert pod.cluster.changes == []
    await eventually(lambda: pod.api.errors["unreachable"] > 0)


async def test_scaler_whose_role_is_gone_stops_at_once(make, server, monkeypatch) -> None:
    """Uninstalling takes the Role along with the pods: nobody waits for an answer that cannot come."""
    monkeypatch.setattr(rules, "PATIENCE_S", 3600.0)
    pod = make()
    await eventually(lambda: pod.scaler.status()["desired_replicas"] == 3)
    server.trouble["*"] = 403

    async with asyncio.timeout(120):
        assert await pod.scaler.stopping() is False


async def test_scaler_waits_for_its_removal_until_its_time_is_up(make, server, monkeypatch) -> None:
    """No quorum, no removal: it goes on saying that it leaves, and stops as a member before it is killed."""
    server.scale(2)
    pod = make()
    pod.cluster.grants = False
    await eventually(lambda: pod.scaler.status()["desired_replicas"] == 2)

    stopping = asyncio.create_task(pod.scaler.stopping())
    await eventually(lambda: pod.cluster.leaving)
    assert not stopping.done()
    loop = asyncio.get_running_loop()
    real_time = loop.time
    monkeypatch.setattr(loop, "time", lambda: real_time() + scaling.LEAVE_S)

    assert await stopping is False
    assert pod.cluster.leaving
    assert pod.scaler.status()["state"] == ScaleState.LEAVING


async def test_scaler_leaves_only_once_its_removal_is_confirmed(make, server) -> None:
    """To ask for it is not enough: a quorum may know nothing of it."""
    server.scale(2)
    pod = make()
    pod.cluster.grants = False
    stopping = asyncio.ensure_future(pod.scaler.stopping())
    await eventually(lambda: pod.cluster.leaving)
    assert not stopping.done()
    pod.consensus.standing.removed = True

    assert await stopping is True


async def test_scaler_ends_the_process_of_a_removed_node_that_is_wanted(make, server) -> None:
    """The container starts again, and then on an empty directory; a node that is not wanted just waits."""
    pod, other = make(), None
    pod.consensus.standing.removed = True
    await eventually(lambda: pod.failures)
    assert isinstance(pod.failures[0], StartupError)
    assert "wanted again" in str(pod.failures[0])

    server.scale(2)
    other = make()
    other.consensus.standing.removed = True
    await eventually(lambda: other.scaler.status()["desired_replicas"] == 2)
    await eventually(lambda: other.scaler.status()["reason"] == "the cluster has removed this node")
    assert other.failures == []
    assert await other.scaler.stopping() is True


async def test_scaler_says_what_is_wrong_with_the_api(make, server) -> None:
    """The status page and the metrics show a Role that is too small."""
    server.trouble["*"] = 403
    pod = make()
    await eventually(lambda: pod.scaler.status()["api"] == "forbidden")
    (errors,) = [metric for metric in pod.scaler.metrics() if metric.name == "kvorum_k8s_api_errors_total"]
    assert {labels["reason"]: count for labels, count in errors.samples}["forbidden"] > 0

    server.trouble.clear()
    await eventually(lambda: pod.scaler.status()["api"] == "ok")


@pytest.mark.parametrize("content", [None, "many", ""])
async def test_scaler_without_a_readable_file_knows_no_size(make, tmp_path, content) -> None:
    """A file that is not mounted, or not a number, says nothing; the pod runs on and stops as always."""
    file = tmp_path / "replicas"
    if content is not None:
        file.write_text(content)
    pod = make(api=False, replicas_file=str(file))
    await eventually(lambda: pod.scaler.status()["reason"] != "nothing was read yet")

    assert pod.scaler.status()["desired_replicas"] is None
    file.write_text("5\n")
    await eventually(lambda: pod.scaler.status()["desired_replicas"] == 5)
    file.write_text("1")
    assert await pod.scaler.stopping() is False


async def test_scaler_that_is_broken_ends_the_process(make, monkeypatch) -> None:
    """A defect in the task is not swallowed."""
    seen = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: seen.append(context["exception"]))
    pod = make()
    pod.consensus.contacts = None
    await eventually(lambda: seen)

    assert isinstance(seen[0], AttributeError)
    assert await pod.scaler.stopping() is False


async def test_scaler_metrics_are_those_of_the_page(make, server) -> None:
    """The page on metrics has a row for each, with its labels and every state and reason."""
    pod = make()
    for ordinal in range(3):
        place(server, pod.consensus, ordinal, "laptop")
    await eventually(lambda: pod.scaler.status()["placement"])
    exported = {
        (metric.name, metric.kind, ", ".join(f"`{label}`" for label in metric.samples[0][0]))
        for metric in pod.scaler.metrics()
    }
    section = PAGE.read_text(encoding="utf-8").partition("## On Kubernetes")[2].partition("\n## ")[0]

    assert exported == set(re.findall(r"^\| `(kvorum_\w+)` \| (\w+) \| (.*?) \|", section, re.MULTILINE))
    assert [word for word in (*ScaleState, *Reason) if f"`{word}`" not in section] == []
