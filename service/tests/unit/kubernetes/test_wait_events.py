"""A node that waits for an operator says so in an Event."""

from kvorum.kubernetes import wait_events
from kvorum.kubernetes.events import Events
from kvorum.kubernetes.wait_events import LASTING_S, WaitEvents
from tests.support.seeds import clock_start
from tests.support.waiting import eventually
from tests.unit.kubernetes.conftest import POD

WAITS = {"waits_for": "node 0"}


async def test_only_a_wait_that_lasts_is_reported(api, server):
    """Two short waits don't add up, and a long one is reported once."""
    now = clock_start()
    events = Events(POD, lambda: now)
    waits, sent = WaitEvents(POD, events), []
    for page in (WAITS, WAITS, {}, WAITS, WAITS, WAITS, WAITS):
        now += 0.6 * LASTING_S
        waits.look(page, now)
        await events.send(api, "uid-1")
        sent.append(len(server.events))

    assert sent == [0, 0, 0, 0, 0, 1, 1]


async def test_node_without_a_leader_reports_each_obstacle(make, server, monkeypatch):
    """The words are those of `kvorum status`."""
    monkeypatch.setattr(wait_events, "LASTING_S", 0)
    pod = make()
    pod.consensus.leader, pod.consensus.advice = None, "empty it"
    pod.cluster.page = WAITS | {"refused_by": {"1": "it is of another cluster"}}

    await eventually(lambda: len(server.events) == 3)

    assert {(event["type"], event["reason"]) for event in server.events} == {("Warning", "NodeWaits")}
    assert [event["message"] for event in server.events] == [
        "pod kv-2: empty it",
        "pod kv-2 waits for node 0",
        "node 1 refuses pod kv-2, because it is of another cluster",
    ]
