"""Rollbacks, automatic and typed, after the number of pods or the cluster version has changed."""

from __future__ import annotations

import json
import re
import subprocess

import pytest

from cluster.commands import Kubectl, not_yet, run, say, wait_until
from cluster.nodes import node_of
from cluster.release import CHART, NAME, pod_is_ready

pytestmark = pytest.mark.cluster

NO_PODS = {"affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms": [
    {"matchExpressions": [{"key": "absent", "operator": "Exists"}]}
]}  # fmt: skip
"""No machine fits a server, while the hooks run."""


def is_helm_3():
    return run(["helm", "version", "--short"]).startswith("v3")


def helm(release, *arguments):
    return run(["helm", "--namespace", release.namespace, *arguments], timeout_s=600)


def fails(release, *arguments):
    """All that Helm prints when it fails."""
    say(f"helm {' '.join(arguments)}")
    command = ["helm", "--namespace", release.namespace, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=600, check=False)
    say(done.stderr)
    assert done.returncode, done.stdout
    return done.stderr.replace("\\n", "\n").replace('"\n', "\n")  # Helm 4 quotes the log of a hook


def failed_upgrade(release, value, *flags):
    automatic = "--atomic" if is_helm_3() else "--rollback-on-failure"
    return fails(release, "upgrade", NAME, str(CHART), "--reuse-values", "--set", value, automatic, *flags)


def statuses(release):
    return [each["status"] for each in json.loads(helm(release, "history", NAME, "--output=json"))]


def spec(release):
    return release.kubectl.get("statefulset", NAME)["spec"]


def follow(said, folder):
    """Run the command of a refusal."""
    (command,) = re.findall(r"^  (helm .*)", said, re.MULTILINE)
    run(["bash", "-c", command.replace("CHART", str(CHART))], directory=folder, timeout_s=600)


def is_restored(release):
    revision = release.kubectl.get("statefulset", NAME)["status"]["updateRevision"]
    pods = release.pods().values()
    found = [pod["metadata"]["labels"]["controller-revision-hash"] for pod in pods if pod_is_ready(pod)]
    if found != [revision] * 4:
        not_yet(f"Ready are {found}")


@pytest.mark.timeout(1800)
def test_automatic_rollback_keeps_five_voters_while_a_machine_is_drained(release, writers):
    """One upgrade waits for the drained pod in vain, and one has a bad value. Three pods would lose their quorum."""
    release.install({"podLabels.kvorum-e2e": release.namespace})
    machine = node_of(release, f"{NAME}-0")
    if [node_of(release, pod) for pod in release.running()].count(machine) > 1:
        pytest.skip("the first pod needs a machine of its own")
    Kubectl()("cordon", machine)
    try:
        running = writers(encrypted=True)
        release.scale(5)
        release.ready(5)
        before = spec(release)
        Kubectl()(
            "drain", machine, f"--pod-selector=kvorum-e2e={release.namespace}", "--delete-emptydir-data", timeout_s=200
        )
        assert not any(pod_is_ready(pod) for pod in release.pods().values() if pod["spec"].get("nodeName") == machine)

        for value in ("reads.consistencyLevel=leader", "extraArgs[0]=--no-such-option"):
            said = failed_upgrade(release, value, "--timeout=120s")

            assert "their number stays 5" in said
            assert spec(release) == before
            wait_until(lambda: is_restored(release), "four pods run the earlier revision", 600, pause_s=3)
            assert release.view(f"{NAME}-1").voters == [0, 1, 2, 3, 4]
            running.go_on()
    finally:
        Kubectl()("uncordon", machine)
    release.rolled_out(600)
    release.ready(5)

    seen = running.finish()
    assert (seen.final["failed"], seen.final["unknown"]) == (0, 0), seen.final["errors"]
    assert "MemberLeaves" not in {event["reason"] for event in release.kubectl.get("events")["items"]}


@pytest.mark.parametrize(("count", "mode"), [(5, "live"), (1, "values")])
def test_rollback_keeps_the_number_and_leaves_helm_able_to_upgrade(release, count, mode, tmp_path):
    """Automatic, also where the image is missing, and typed, also with force. The printed command goes back."""
    release.install({**NO_PODS, "scaling.mode": mode, "tls.mode": "none"}, wait=False)
    release.scale(count)
    before = spec(release)
    force = "--force" if is_helm_3() else "--force-conflicts"

    for value in ("image.tag=absent", "podAnnotations.new=one"):
        said = failed_upgrade(release, f"{value},replicaCount={count}", "--timeout=30s")
        assert f"their number stays {count}" in said
        assert spec(release) == before

    helm(release, "upgrade", NAME, str(CHART), "--reuse-values", f"--set=logging.level=warning,replicaCount={count}")
    upgraded = spec(release)
    said = fails(release, "rollback", NAME, "1", force)
    assert f"from {count} to 3. Nothing was changed" in said
    assert (spec(release), statuses(release)) == (upgraded, ["superseded", "failed", "failed", "deployed"])

    follow(said, tmp_path)
    assert spec(release) == before
    helm(release, "rollback", NAME, "4")  # that of the successful upgrade, which has the present number
    assert spec(release) == upgraded


@pytest.mark.parametrize("value", ["rbac.create", "scaling.useApi"])
def test_rollback_is_refused_without_a_role_of_its_own(release, value, tmp_path):
    """The job can't delete the record of the rollback, and prints the command that lets Helm go on."""
    release.install({**NO_PODS, "tls.mode": "none", value: False}, wait=False)
    release.kubectl("create", "role", "own", "--verb=get", "--resource=statefulsets,pods")
    release.kubectl("create", "rolebinding", "own", "--role=own", f"--serviceaccount={release.namespace}:{NAME}")
    helm(release, "upgrade", NAME, str(CHART), "--reuse-values", "--set=replicaCount=5")

    said = fails(release, "rollback", NAME)

    assert "from 5 to 3. Nothing was changed" in said
    run(re.findall(r"^  (kubectl .*)", said, re.MULTILINE)[0].split())
    follow(said.replace("REVISION", "1"), tmp_path)
    assert spec(release)["replicas"] == 5
