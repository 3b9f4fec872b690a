"""The number of pods when an operator takes turns with ``helm upgrade`` and ``kubectl scale``."""

from __future__ import annotations

import itertools
import json
import re

import pytest

from cluster.commands import CommandError, not_yet, run, say, wait_until
from cluster.release import CHART, NAME, READY_S

pytestmark = pytest.mark.cluster

NO_PODS = ("--no-hooks", "--set", "nodeSelector.machine=none")
REUSE, RESET = "--reuse-values", "--reset-values"


class Operator:
    """Runs Helm with the same flags every time."""

    def __init__(self, release, *flags):
        repository, _, tag = release.image.rpartition(":")
        self.release = release
        self.flags = [*flags, "--set=closed=false", f"--set-string=image.repository={repository},image.tag={tag}"]
        self.server_side = not run(["helm", "version", "--short"]).startswith("v3")

    def helm(self, *arguments):
        return run(["helm", "--namespace", self.release.namespace, *arguments], timeout_s=300)

    def upgrade(self, *flags, count=None, chart=CHART):
        flags += () if count is None else (f"--set=replicaCount={count}",)
        say(f"helm upgrade {' '.join(flags)}")
        return self.helm("upgrade", "--install", NAME, str(chart), *self.flags, *flags)

    def after(self, *flags, **options):
        """The number of pods after an upgrade."""
        self.upgrade(*flags, **options)
        return self.replicas()

    def replicas(self):
        return self.release.kubectl.get("statefulset", NAME)["spec"]["replicas"]

    def state(self):
        mounted = self.release.kubectl.get("configmap", f"{NAME}-scale")["data"]
        return self.replicas(), mounted, self.helm("history", NAME)

    def overrule_kubectl(self, count):
        """Server-side apply can't: then nothing changes, and the command of the message leads on."""
        if self.server_side:
            before = self.state()
            with pytest.raises(CommandError, match="Nothing was changed") as refused:
                self.upgrade(count=count)
            assert self.state() == before
            (command,) = re.findall(r"^  (kubectl .*)", str(refused.value), re.MULTILINE)
            run(command.split())
        self.upgrade(count=count)


@pytest.fixture
def operator(release):
    """Its pods are never scheduled."""
    return Operator(release, *NO_PODS)


def test_count_in_every_order_of_helm_and_kubectl(operator):
    """After each change, neither an omitted count nor the same count changes the number."""
    for order in itertools.permutations([("helm", 5), ("helm", 1), ("kubectl", 7)]):
        assert operator.after() == 3
        last, by_hand = 3, False
        for tool, count in order:
            if tool == "kubectl":
                operator.release.scale(count)
                by_hand = True
            else:
                (operator.overrule_kubectl if by_hand else operator.upgrade)(count=count)
                last = count
            assert [operator.replicas(), operator.after(RESET), operator.after(count=last)] == [count] * 3, order
        operator.release.uninstall()


def test_count_through_previews_failures_and_rollbacks(operator):
    """A count is recorded exactly when it reaches the StatefulSet."""
    assert operator.after(count=3) == 3
    preview = json.loads(operator.upgrade("--dry-run=server", "--output=json", count=5))
    assert "\n  replicas: 5\n" in preview["manifest"]
    with pytest.raises(CommandError, match="Forbidden"):
        operator.upgrade("--set=storage.storageClassName=other", count=5)
    assert operator.replicas() == 3

    with pytest.raises(CommandError, match="deadline exceeded|timed out"):
        operator.upgrade("--wait", "--timeout=2s", count=5)
    assert [operator.replicas(), operator.after(count=5), operator.after(REUSE)] == [5, 5, 5]

    operator.helm("rollback", NAME, "1", "--no-hooks")
    assert [operator.replicas(), operator.after(REUSE)] == [3, 3]
    assert [operator.after(REUSE, count=count) for count in (5, "null", 3, 0, 3)] == [5, 5, 3, 0, 3]

    operator.release.scale(0)
    assert operator.after("--reset-then-reuse-values") == 0


def test_count_that_the_values_decide(operator):
    """It undoes kubectl scale, unless it is omitted. Afterwards Helm alone can scale again."""
    values = ["--set=scaling.mode=values", *["--force-conflicts"] * operator.server_side]
    operator.upgrade(count=3)
    operator.release.scale(5)

    assert [operator.after(*values), operator.after(*values, count=3), operator.after(count=5)] == [5, 3, 5]


def test_count_outlasts_the_statefulset(operator):
    """It is deleted without its pods to grow the volumes."""
    operator.upgrade()
    operator.release.scale(5)
    for count in (None, 3, 5):
        operator.release.kubectl("wait", f"statefulset/{NAME}", "--for=jsonpath={.status.replicas}=5")
        operator.release.kubectl("delete", "statefulset", NAME, "--cascade=orphan")

        assert [operator.after(count=count), operator.after(count=3)] == [5, 5]


def settled(release, count):
    """The status page of the first pod, once the rollout is over and exactly the wanted pods vote."""

    def page():
        path = f"/api/v1/namespaces/{release.namespace}/pods/{NAME}-0:8090/proxy/status"
        status = json.loads(release.kubectl("get", "--raw", path))
        voters = {member["node_id"]: member["voter"] for member in status["members"]}
        return status if voters == dict.fromkeys(range(count), True) else not_yet(str(voters))

    def rolled_out():
        found = release.kubectl.get("statefulset", NAME)
        assert found["spec"]["replicas"] == count
        wanted = dict.fromkeys(("replicas", "readyReplicas", "updatedReplicas"), count)
        if not (wanted | {"observedGeneration": found["metadata"]["generation"]}).items() <= found["status"].items():
            not_yet(str(found["status"]))

    wait_until(rolled_out, f"{count} pods are ready", 2 * READY_S, pause_s=2)
    return wait_until(page, f"{count} pods vote", READY_S, pause_s=2)


@pytest.mark.timeout(1800)
def test_members_follow_helm_and_kubectl_under_load(release, writers):
    """Each tool scales after itself and after the other. One upgrade shrinks and replaces the pods at once."""
    operator = Operator(release, "--set=networkPolicy.enabled=false")  # the API server reads the status pages
    operator.upgrade()
    cluster = settled(release, 3)["cluster_id"]
    running = writers(encrypted=True)

    def serves(count):
        assert settled(release, count)["cluster_id"] == cluster
        running.go_on()

    operator.upgrade(count=5)
    operator.upgrade(RESET)
    serves(5)
    operator.flags += ["--set=reads.consistencyLevel=leader", "--no-hooks"]
    operator.upgrade(count=3)
    assert settled(release, 3)["read_consistency"] == "leader"
    release.scale(4)
    serves(4)
    release.scale(2)
    operator.upgrade(count=3)
    serves(2)
    operator.overrule_kubectl(1)
    serves(1)

    running.finish()
    events = {event["reason"] for event in release.kubectl.get("events")["items"]}
    assert {reason for reason in events if reason.startswith("Member")} == {"MemberAdded", "MemberLeaves"}
