"""The Events on problems: who sends them, and how many."""

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

from kvorum.core.status import Health
from kvorum.kubernetes import events, problem_events
from kvorum.kubernetes.events import PERIOD_S, Events
from kvorum.kubernetes.problem_events import LASTING_S, ProblemEvents
from kvorum.status.page import page_of_report
from tests.support.seeds import clock_start
from tests.support.waiting import eventually
from tests.unit.kubernetes.conftest import POD, report_of
from tests.unit.kubernetes.fake_api import EVENTS_PATH, STATEFULSET_PATH

SICK = {"sickness": "disk", "aside": True}
IN_POD = {"pod": POD.name, "namespace": POD.namespace}


class Reporter:
    """Node 2, which looks every two seconds, and the API server that takes its Events."""

    def __init__(self):
        self.now, self.sent = clock_start(), []
        self.events = Events(POD, lambda: self.now)
        self.problem_events = ProblemEvents(self.events)

    async def emit_event(self, event):
        self.sent.append(event)

    async def sees(self, changes, seconds=2, leader=2, **more):
        """The reasons of the Events that it sends meanwhile."""
        before = len(self.sent)
        for _ in range(int(seconds) // 2):
            self.now += 2
            page = page_of_report(report_of(2, leader, changes)) | {"kubernetes": IN_POD} | more
            self.problem_events.look(page, self.now)
            await self.events.send(self, "uid-1")
        return [event["reason"] for event in self.sent[before:]]


async def test_follower_reports_itself_and_no_other_node():
    """Once for the sickness, and once for its end."""
    node = Reporter()
    assert await node.sees({1: SICK}, 60, leader=0) == []
    assert await node.sees({2: SICK}, 60, leader=0) == ["NodeSick"]
    assert await node.sees({}, 60, leader=0) == ["NodeRecovered"]

    sick, recovered = ((event["type"], event["message"]) for event in node.sent)
    assert sick[0] == "Warning"
    assert sick[1].startswith("node 2 (pod kv-2) is sick (disk): its disk is slow or hangs. It has stepped aside")
    assert recovered == ("Normal", "node 2 (pod kv-2) is healthy again.")


async def test_event_of_a_damaged_node_has_the_command_that_rebuilds_it():
    """The leader does not know whether a read error will pass, so it advises no deletion."""
    node = Reporter()
    assert await node.sees({1: {"sickness": "damaged", "aside": True}}) == ["NodeDamaged"]
    message = node.sent[0]["message"]
    assert f"kubectl -n {POD.namespace} exec kv-1 -c kvorum -- kvorum member rebuild 1" in message
    assert "After a failed read, keep the volume" in message
    assert "delete" not in message


async def test_only_the_same_trouble_is_called_a_relapse():
    """A node was slow, and is then damaged, silent, and slow again."""
    node = Reporter()
    for state in (SICK, {}, {"sickness": "damaged"}, {"last_contact_age_s": 40}, SICK):
        await node.sees({1: state})

    assert ["had recovered" in event["message"] for event in node.sent] == [False, False, False, False, True]


async def test_leader_reports_a_peer_and_its_recovery_even_as_a_follower():
    """The peer may not reach the API server, and the next leader may never have seen it sick."""
    node = Reporter()
    assert await node.sees({1: SICK}) == ["NodeSick"]
    assert await node.sees({1: SICK}, 60, leader=0) == []
    assert await node.sees({}, leader=0) == ["NodeRecovered"]
    assert all("pod kv-1" in event["message"] for event in node.sent)


async def test_sick_node_that_falls_silent_has_not_recovered():
    """Nor has one that knows no leader."""
    node = Reporter()
    await node.sees({1: SICK})
    for state in ({"last_contact_age_s": 5}, {"health": Health.UNREACHABLE}, {"health": Health.DEGRADED}):
        assert await node.sees({1: state}) == []


async def test_leader_reports_a_peer_that_can_tell_nobody():
    """A restart is no such case, nor is a new member that was never heard."""
    node = Reporter()
    assert await node.sees({0: {"last_contact_age_s": None}, 1: {"last_contact_age_s": 20}}) == []
    assert await node.sees({1: {"last_contact_age_s": 40}}, 60) == ["NodeUnreachable"]
    assert await node.sees({}) == ["NodeRecovered"]


async def test_lasting_sickness_is_repeated_before_kubernetes_forgets_it():
    """Kubernetes keeps an Event for an hour."""
    assert await Reporter().sees({1: SICK}, 3 * PERIOD_S) == ["NodeSick"] * 3


async def test_flapping_node_costs_few_events_and_the_last_one_is_true():
    """A hundred episodes in a quarter of an hour."""
    node, sent = Reporter(), []
    for _ in range(100):
        sent += await node.sees({1: SICK}, 4) + await node.sees({}, 4)

    assert sent == ["NodeSick", "NodeRecovered", "NodeSick", "NodeSick"]
    assert await node.sees({}, PERIOD_S) == ["NodeRecovered"]


async def test_node_that_was_cut_off_reports_afterwards_when_it_was_sick(make, server, monkeypatch):
    """Its Events wait for the API server, and keep their time."""
    pod, then = make(), datetime.now(UTC) - timedelta(hours=1)

    async def two_more_rounds():
        failed = pod.api.errors["server"]
        await eventually(lambda: pod.api.errors["server"] > failed + 2)

    await eventually(lambda: pod.scaler.status()["desired_replicas"] == 3)
    server.trouble = dict.fromkeys([STATEFULSET_PATH, EVENTS_PATH], 503)
    await two_more_rounds()
    with monkeypatch.context() as patch:
        patch.setattr(events, "datetime", SimpleNamespace(now=lambda _: then))
        pod.consensus.sick = {2: {"sickness": "network"}}
        await two_more_rounds()
    pod.consensus.sick = {}
    await two_more_rounds()
    server.trouble = {}

    await eventually(lambda: len(server.events) == 2)
    assert [event["reason"] for event in server.events] == ["NodeSick", "NodeRecovered"]
    assert server.events[0]["lastTimestamp"] == f"{then:%Y-%m-%dT%H:%M:%SZ}"


async def test_only_a_wait_that_lasts_is_reported():
    """Two short waits don't add up, and a long one is reported once."""
    node = Reporter()
    for awaited in ("node 0", "", "node 0"):
        assert await node.sees({}, 0.8 * LASTING_S, waits_for=awaited) == []
    assert await node.sees({}, 2 * LASTING_S, waits_for="node 0") == ["NodeWaits"]


async def test_node_without_a_leader_reports_each_obstacle(make, server, monkeypatch):
    """The words are those of `kvorum status`."""
    monkeypatch.setattr(problem_events, "LASTING_S", 0)
    pod = make()
    pod.consensus.leader, pod.consensus.advice = None, "empty it"
    pod.cluster.page = {"waits_for": "node 0", "refused_by": {"1": "it is of another cluster"}}

    await eventually(lambda: len(server.events) == 3)

    assert {(event["type"], event["reason"]) for event in server.events} == {("Warning", "NodeWaits")}
    assert [event["message"].partition(". ")[0] for event in server.events] == [
        "node 2 (pod kv-2) takes no part in the cluster",
        "node 2 (pod kv-2) waits for node 0",
        "node 1 refuses node 2 (pod kv-2), because it is of another cluster",
    ]
    assert server.events[0]["message"].endswith("What to do: empty it.")


async def test_only_the_leader_reports_what_every_node_sees():
    """Voters that share a machine must have done so for a while."""
    placement = {"machine": {"voters": {"laptop": [0, 1, 2]}, "survives": 0, "critical": []}}
    page = {"kubernetes": IN_POD | {"placement": placement}, "scan": {"differing_groups": [[0, 1], [2]]}}
    follower, leader = Reporter(), Reporter()

    assert await follower.sees({}, 2 * LASTING_S, leader=0, **page) == []
    assert await leader.sees({}, LASTING_S, **page) == ["ReplicasDiffer"]
    assert await leader.sees({}, LASTING_S, **page) == ["VotersShareMachine"]
