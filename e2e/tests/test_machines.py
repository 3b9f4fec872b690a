"""Machines are drained, lost and shared, and the commands of docs/operations/machines.md repair the cluster."""

from __future__ import annotations

import contextlib
import re
import time
from datetime import datetime
from urllib.parse import urlsplit

import pytest

from cluster import monitoring
from cluster.commands import Kubectl, hold, not_yet, run, say, wait_until
from cluster.faults import DNS_LABEL
from cluster.nodes import CONTROL_PLANE, node_of
from cluster.programs import secret
from cluster.prometheus import substituted
from cluster.release import READY_S, ROOT, pod_is_ready
from tests.support.object_store import BUCKET

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(1500)]

PAGE = (ROOT / "docs/operations/machines.md").read_text(encoding="utf-8")
MOVE = "Move a pod to another machine"
SPREAD = "fault tolerance: 1 of 3 machines may fail"
ALERT = "KvorumVotersShareMachine"


def names_of(selector):
    return [each["metadata"]["name"] for each in Kubectl().get("nodes", "--selector", selector)["items"]]


@pytest.fixture
def machines():
    """Three workers, of which none runs the DNS."""
    dns = {pod["spec"].get("nodeName") for pod in Kubectl("kube-system").get("pods", "--selector", DNS_LABEL)["items"]}
    found = [name for name in names_of(f"!{CONTROL_PLANE}") if name not in dns]
    if len(found) < 3 or not names_of(CONTROL_PLANE):
        pytest.skip(f"pods share nodes without a control plane and three workers free of CoreDNS: {found}")
    return found[:3]


@pytest.fixture
def admit(release):
    """Says which machines the release may use, and returns the chart's values for that."""
    label = release.namespace

    def only(*names):
        Kubectl()("label", "nodes", "--all", f"{label}-")
        for name in names:
            Kubectl()("label", "node", name, f"{label}=yes")
        return {"nodeSelector": {label: "yes"}}

    yield only
    only()


@contextlib.contextmanager
def uncordoned_afterwards(machines):
    try:
        yield
    finally:
        Kubectl()("uncordon", *machines)


def follow(release, heading, names):
    """Run the commands of a section, with these words in place of the page's. Returns their output."""
    section = PAGE.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    script = "\n".join(re.findall(r"^    (.*)", section, re.MULTILINE))
    script = re.sub(r"[\w-]+", lambda word: names.get(word[0], word[0]), script)
    script = script.replace("kubectl ", f"kubectl --namespace {release.namespace} ")
    return run(["bash", "-euo", "pipefail", "-c", script], timeout_s=READY_S)


def example(machines, machine, pod):
    """The page's names, if this pod and its machine are the ones in trouble."""
    one, other = (each for each in machines if each != machine)
    return {"worker1": one, "worker2": machine, "worker3": other, "kvorum-1": pod, "data-kvorum-1": f"data-{pod}"}


def status_says(release, text, pod="kvorum-0"):
    def look():
        output = follow(release, "How many machines may fail", {"kvorum-0": pod})
        return text in output or not_yet(output)

    wait_until(look, f"status says: {text}", 60, pause_s=2.0)
    say(text)


def test_a_lost_machine_is_replaced_and_then_any_machine_may_fail(release, writers, faults, machines, admit):
    """The lost machine also held a claim that was kept from a scale-down."""
    faults.needed()
    release.install(admit(*machines) | {"podLabels.kvorum-e2e": release.namespace})
    running = writers(timeout_s=60.0, node=names_of(CONTROL_PLANE)[0])
    release.scale(4)
    release.ready(4)
    lost = node_of(release, "kvorum-3")
    release.scale(3)
    release.ready(3)
    pod, survivor, _ = sorted(release.running(), key=lambda each: node_of(release, each) != lost)
    names = example(machines, lost, pod)
    status_says(release, SPREAD)

    with uncordoned_afterwards(machines):
        follow(release, "Drain a machine", names | {"drain": f"drain --pod-selector=kvorum-e2e={release.namespace}"})
        status_says(release, SPREAD)
        with faults.node_lost(lost):
            status_says(release, "fault tolerance: 0 of 2 machines may fail", survivor)
            listed = follow(release, "Replace a lost machine", names)
            claims = re.findall(rf"^{release.namespace} +(\S+)", listed, re.MULTILINE)
            assert sorted(claims) == [f"data-{pod}", "data-kvorum-3"]
            running.go_on()
        admit(*machines)
        follow(release, MOVE, names)
    status_says(release, SPREAD)

    for machine in machines:
        with faults.node_cut(machine):
            hold(5, f"{machine} stays cut off")
            running.go_on(200)
        release.ready(3)
    release.scale(5)
    release.ready(5)
    status_says(release, SPREAD)
    running.finish()


def test_the_archiver_leaves_a_silent_machine(release, faults, machines, admit, store):
    """Kubernetes replaces the pod as soon as it has noticed the silence."""
    faults.needed()
    home, silent, _ = machines
    bucket = {"backup.to": f"s3://{BUCKET}/kvorum/", "backup.ports": [urlsplit(store.endpoint).port]}
    release.kubectl.apply(secret("bucket", store.variables))
    archive = {"backup.archive.enabled": True, "backup.credentialsSecret": "bucket"}
    release.install(admit(home) | bucket | archive, replicas=1)

    def archiver_on(machine):
        pods = release.kubectl.get("pods", "--selector", "app.kubernetes.io/component=archive")["items"]
        ready = [pod for pod in pods if pod_is_ready(pod) and pod["spec"]["nodeName"] == machine]
        return ready[0] if ready else not_yet(f"none is ready on {machine}")

    admit(silent)
    release.kubectl("delete", "pods", "--selector", "app.kubernetes.io/component=archive", "--wait=false")
    wait_until(lambda: archiver_on(silent), "the archiver is ready", READY_S, pause_s=2.0)
    admit(home)
    with faults.node_cut(silent):
        new = wait_until(lambda: archiver_on(home), "the archiver has moved", READY_S, pause_s=2.0)
        (taint,) = (each for each in Kubectl().get("node", silent)["spec"]["taints"] if each["effect"] == "NoExecute")
    Kubectl()("wait", f"node/{silent}", "--for=condition=Ready", "--timeout=50s")

    waited = datetime.fromisoformat(new["metadata"]["creationTimestamp"]) - datetime.fromisoformat(taint["timeAdded"])
    say(f"the new archiver was created {waited.total_seconds():.0f} s after the machine became unreachable")
    assert waited.total_seconds() < 10


def test_voters_on_one_machine_are_reported_until_one_moves(release, machines, admit, artifacts):
    """Status, helm test, an Event and the alert name the machine."""
    monitoring.needed()
    given = monitoring.install(release, admit(*machines[:2]))
    places = {pod: node_of(release, pod) for pod in release.running()}
    pod = max(places, key=lambda each: [*places.values()].count(places[each]))
    warning = f"share the machine {places[pod]}. If that machine fails"

    with monitoring.watch(release, given, artifacts) as prometheus:
        status_says(release, warning)
        assert warning in release.test()

        def alert_is(state):
            return (alerts := prometheus.alerts()).get(ALERT) == state or not_yet(str(alerts))

        wait_until(lambda: alert_is("firing"), f"{ALERT} fires", 420, pause_s=2.0)
        assert warning in release.kubectl("get", "events", "--field-selector=reason=VotersShareMachine")

        admit(machines[2])  # has the effect of the page's cordon, on this release alone
        dry = {verb: f"{verb} --dry-run=client" for verb in ("cordon", "uncordon")}
        follow(release, MOVE, example(machines, places[pod], pod) | dry)
        status_says(release, SPREAD)
        wait_until(lambda: alert_is(None), f"{ALERT} ends", 60)


def test_a_scale_up_marks_the_members_and_a_deleted_leader_marks_the_leader(release, artifacts):
    """Neither event sets the other's mark on the dashboard."""
    monitoring.needed()
    # On a busy machine, the leader would otherwise change by itself.
    given = monitoring.install(release, {"config.cluster.step_aside": False, "consensus.electionTimeoutMs": 3000})
    variables = {"$namespace": release.namespace, "$job": "kvorum"}
    queries = {each["name"]: substituted(each["expr"], variables) for each in given.dashboard["annotations"]["list"]}

    with monitoring.watch(release, given, artifacts) as prometheus:

        def marks_of(event):
            hold(85, "nothing happens, because a mark looks back for a minute")
            start = time.time()
            event()
            release.ready(5)
            hold(10, "Prometheus scrapes the new pods")
            span = {"start": start, "end": time.time(), "step": 1}
            return [name for name in queries if prometheus.ask("query_range", query=queries[name], **span)["result"]]

        assert marks_of(lambda: release.scale(5)) == ["membership"]
        assert marks_of(lambda: release.delete_pod(release.leader())) == ["leader"]
