"""``helm upgrade`` from the previous release, refused upgrades, and the chart as other tools install it."""

from __future__ import annotations

import json
import os
import re
import shutil
from typing import TYPE_CHECKING

import pytest
import yaml

from cluster.commands import CommandError, Kubectl, not_yet, run, say, wait_until
from cluster.earlier import CLUSTER_VERSION, COMMIT, unpack
from cluster.images import build
from cluster.release import CHART, NAME, ROOT, Release
from cluster.writers import Writers
from kvorum.core.cluster_version import NEWEST

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

pytestmark = pytest.mark.cluster

HOOK = f"{NAME}-pull-image-and-check"


def helm(release: Release, command: str, *arguments: str) -> str:
    """With the image under test, and no other value than those given."""
    repository, _, tag = release.image.rpartition(":")
    image = ["--set-string", f"image.repository={repository},image.tag={tag}"]
    return run(["helm", "--namespace", release.namespace, command, *image, *arguments], timeout_s=300)


def upgrade(release: Release, *flags: str) -> str:
    return helm(release, "upgrade", NAME, str(CHART), *flags)


def rendered(release: Release, *flags: str, name: str = NAME, chart: Path = CHART) -> list[dict]:
    """The objects as Argo CD gets them: without a view of the cluster."""
    return list(filter(None, yaml.safe_load_all(helm(release, "template", name, str(chart), *flags))))


def accepted(release: Release, objects: list[dict]) -> list[dict]:
    """What the API server would store."""
    flags = ["--server-side", "--force-conflicts", "--field-manager=helm", "--dry-run=server", "--output=json"]
    return json.loads(release.kubectl("apply", *flags, "--filename=-", given=yaml.safe_dump_all(objects)))["items"]


def hook_refusal(release: Release, *values: str) -> str | None:
    """Run the hook as Argo CD does before a sync."""
    objects = rendered(release, "--set", ",".join(["closed=false", *values]))
    hook = [each for each in objects if each["metadata"]["name"].startswith(HOOK)]
    (job,) = (each["metadata"]["name"] for each in hook if each["kind"] == "Job")
    release.kubectl("delete", "job", job, "--ignore-not-found", "--cascade=foreground")
    release.kubectl.apply(*hook)

    def outcome() -> str | None:
        status = release.kubectl.get("job", job)["status"]
        if status.get("failed"):
            return release.kubectl("logs", f"job/{job}")
        return None if status.get("succeeded") else not_yet(str(status))

    return wait_until(outcome, "the hook ends", 120)


def pod_ids(release: Release) -> dict[str, str]:
    return {name: pod["metadata"]["uid"] for name, pod in release.pods().items()}


def tls_step(statefulset: dict) -> str | None:
    config = statefulset["spec"]["template"]["metadata"]["annotations"]["kvorum.io/config"]
    found = re.search(r'cert_file = .*peers = "(\w+)"', config, re.DOTALL)
    return found and found[1]


def no_call_failed(running: Writers) -> None:
    running.go_on()
    seen = running.finish()
    assert (seen.final["failed"], seen.final["unknown"]) == (0, 0), seen.final["errors"]


def earlier(folder: Path) -> tuple[Path, str]:
    """The files of the previous release, and its image on the nodes."""
    tree, image = unpack(folder), f"kvorum:{COMMIT}"
    if not os.environ.get("KVORUM_E2E_HAS_EARLIER"):
        build(image, tree)
    return tree, image


@pytest.mark.timeout(2400)
@pytest.mark.parametrize("way", ["plain", "reuse"])
def test_upgrade_from_the_previous_release_costs_no_call(
    release: Release, writers: Callable[..., Writers], tmp_path: Path, way: str
) -> None:
    """Under load, plain or with --reuse-values; the API server also accepts what the other way would apply."""
    tree, image = earlier(tmp_path)
    Release(release.namespace, image).install({"closed": False}, chart=tree / "helm" / "kvorum")
    running = writers(encrypted=True)
    reuse, plain = ["--reuse-values"], ["--set=closed=false"]
    taken, other = (reuse, plain) if way == "reuse" else (plain, reuse)
    manifest = json.loads(upgrade(release, *other, "--dry-run=server", "--output=json"))["manifest"]
    would_be = accepted(release, list(filter(None, yaml.safe_load_all(manifest))))
    assert [tls_step(each) for each in would_be if each["kind"] == "StatefulSet"] == ["require"]

    notes = upgrade(release, *taken)
    release.rolled_out()
    release.ready(3)

    no_call_failed(running)
    assert {pod["spec"]["containers"][0]["image"] for pod in release.pods().values()} == {release.image}
    assert tls_step(release.kubectl.get("statefulset", NAME)) == "require"
    assert "there is no way back" in notes
    assert "running without TLS" not in notes
    before = pod_ids(release)
    assert "there is no way back" not in upgrade(release, "--reuse-values")
    assert pod_ids(release) == before


def follow(heading: str, release: Release, folder: Path, *flags: str) -> None:
    """Run the commands below a heading of upgrade.md in a checkout, with the release's namespace and image."""
    page = (ROOT / "docs" / "operations" / "upgrade.md").read_text()
    section = page.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    repository, _, tag = release.image.rpartition(":")
    values = " ".join([f"--set-string image.repository={repository},image.tag={tag}", *flags])
    for line in re.findall(r"^    (\S.*)", section, re.MULTILINE):
        command = re.sub(r"--set image\.tag=\S+", values, line.replace(" data ", f" {release.namespace} "))
        say(command)
        run(command.split(), directory=folder, timeout_s=960)
    assert {pod["spec"]["containers"][0]["image"] for pod in release.pods().values()} == {release.image}


@pytest.mark.timeout(2400)
def test_upgrade_and_rollback_by_the_manual(release: Release, tmp_path: Path) -> None:
    """Under writers of the earlier release, no call fails. The pin keeps the way back open."""
    tree, image = earlier(tmp_path)
    old = Release(release.namespace, image)
    old.install(chart=tree / "helm" / "kvorum")
    for right in ("read", "write"):  # the chart's defaults close the cluster, and the writers have no token
        release.kubectl("exec", f"{NAME}-0", "--", "kvorum", "grant", "anonymous", right, "--everything")
    running = Writers(old, tmp_path, encrypted=True)
    running.start()
    shutil.copytree(CHART, tmp_path / "helm" / "kvorum")

    follow("On Kubernetes", release, tmp_path, f"--set config.cluster.version_max={CLUSTER_VERSION}")
    running.go_on()
    assert (tmp_path / "before.snapshot").stat().st_size
    assert f"cluster version {CLUSTER_VERSION}\n" in release.kubectl("exec", f"{NAME}-0", "--", "kvorum", "status")
    follow("Roll back", old, tree)

    assert "3 voters" in old.test()
    no_call_failed(running)


@pytest.mark.skipif(CLUSTER_VERSION == NEWEST, reason="the previous release opens all data of this one")
def test_no_rollback_or_upgrade_starts_an_image_that_cannot_open_the_data(release: Release, tmp_path: Path) -> None:
    """The first revision has this chart with the previous image. The hook reads the cluster version over TLS."""
    _, image = earlier(tmp_path)
    old = Release(release.namespace, image)
    old.install({"tls.required": True}, replicas=1, wait=False)
    old.rolled_out()
    upgrade(release, "--reuse-values", "--wait")
    risen = f"until kvorum status | grep 'version {NEWEST}'; do sleep 1; done"
    release.kubectl("exec", f"{NAME}-0", "--", "sh", "-c", risen)
    before = pod_ids(release)

    with pytest.raises(CommandError, match=f"cluster version is {NEWEST}, and the image knows up to {CLUSTER_VERSION}"):
        run(["helm", "--namespace", release.namespace, "rollback", NAME, "1"], timeout_s=300)
    with pytest.raises(CommandError, match="cannot open the data"):
        upgrade(old, "--reuse-values")

    assert pod_ids(release) == before


def test_upgrade_with_a_pod_down_is_refused_unless_forced(release: Release) -> None:
    """By Helm, and by the hook alone. One that replaces no pod passes."""
    release.install()
    release.in_pod("load")
    release.kubectl("set", "image", f"pod/{NAME}-0", "kvorum=kvorum:absent")
    release.kubectl("wait", f"pod/{NAME}-0", "--for=condition=Ready=false", "--timeout=60s", timeout_s=70)
    before = pod_ids(release)
    change = ["--reuse-values", "--set", "logging.level=warning"]

    with pytest.raises(CommandError, match=f"Not Ready: {NAME}-0") as refused:
        upgrade(release, *change)
    (force,) = re.findall(r"upgrade\.force=\d+", str(refused.value))
    assert force in hook_refusal(release, "logging.level=warning")
    assert hook_refusal(release, "logging.level=warning", force) is None
    assert "one step at a time" in hook_refusal(release, "tls.mode=none")
    assert hook_refusal(release) is None
    upgrade(release, "--reuse-values", "--set", "podDisruptionBudget.enabled=false")
    assert pod_ids(release) == before

    upgrade(release, *change, "--set", force)
    release.rolled_out()
    release.ready(3)

    release.in_pod("verify")
    assert not set(pod_ids(release).values()) & set(before.values())
    assert f"upgrade.force={release.kubectl.get('statefulset', NAME)['metadata']['generation']}" != force


@pytest.fixture
def expandable(namespace: str) -> Iterator[str]:
    """The name of a copy of the default StorageClass that allows expansion."""
    classes = Kubectl().get("storageclasses")["items"]
    (default,) = (each for each in classes if "is-default-class" in str(each["metadata"].get("annotations")))
    Kubectl().apply({**default, "metadata": {"name": namespace}, "allowVolumeExpansion": True})
    yield namespace
    Kubectl()("delete", "storageclass", namespace)


def test_upgrade_grows_the_volumes_by_the_steps_that_it_prints(
    release: Release, writers: Callable[..., Writers], expandable: str
) -> None:
    """No pod restarts, no call fails, and a later pod gets the new size. The pods have no TLS, and must stay so."""
    values = {"storage.storageClassName": expandable, "storage.retention.whenDeleted": "Delete"}
    release.install({**values, "tls.mode": "none"})
    running = writers()
    before, volumes = pod_ids(release), [release.volume(ordinal) for ordinal in range(3)]
    grow = ["--set", ",".join(["closed=false", "storage.size=16Gi", *(f"{k}={v}" for k, v in values.items())])]

    with pytest.raises(CommandError, match="--set replicaCount=3") as refused:
        upgrade(release, *grow)
    steps = re.findall(r"^  (kubectl .*)", str(refused.value), re.MULTILINE)
    said = hook_refusal(release, "tls.mode=none", "storage.size=16Gi")
    assert len(steps) == 2
    assert all(step in said for step in steps)
    for step in steps:
        run(["sh", "-ec", step])
    upgrade(release, *grow, "--set", "replicaCount=3")
    release.rolled_out()
    release.scale(4)
    release.ready(4)

    no_call_failed(running)
    assert before.items() < pod_ids(release).items()
    assert [release.volume(ordinal) for ordinal in range(3)] == volumes
    claims = release.kubectl.get("pvc")["items"]
    assert [claim["spec"]["resources"]["requests"]["storage"] for claim in claims] == ["16Gi"] * 4


def missing(wanted: object, stored: object, path: str = "") -> list[str]:
    """Fields that were rendered, and that the API server has dropped or changed. It leaves out what is empty."""
    if isinstance(wanted, dict) and isinstance(stored, dict):
        return [lost for key in wanted for lost in missing(wanted[key], stored.get(key), f"{path}.{key}")]
    if isinstance(wanted, list) and isinstance(stored, list) and len(wanted) == len(stored):
        return [lost for pair in zip(wanted, stored, strict=True) for lost in missing(*pair, path)]
    return [] if wanted == stored or not (wanted or stored) else [path]


def test_chart_is_stored_as_rendered_for_flux_and_argo_cd(release: Release, tmp_path: Path) -> None:
    """With a version as Flux extends it and the longest name of a release, every field is accepted and kept."""
    run(["helm", "package", str(CHART), "--version", "0.3.0+fff783d", "--destination", str(tmp_path)])
    values = "leaderService.enabled=true,backup.schedule=17 * * * *"
    objects = rendered(release, "--set", values, name="a" * 53, chart=next(tmp_path.glob("*.tgz")))
    release.kubectl.apply(*(each for each in objects if each["kind"] == "ServiceAccount"))  # a pod's must exist

    assert {"StatefulSet", "CronJob", "Job", "Pod"} <= {each["kind"] for each in objects}
    assert missing(objects, accepted(release, objects)) == []


def test_chart_runs_with_the_ids_of_openshift(release: Release) -> None:
    """Any user id in group 0. Then: an image that is missing stops no pod, and NOTES mention surplus volumes."""
    ids = {"runAsUser": 1000680000, "runAsGroup": 0, "fsGroup": 1000680000}
    release.install({f"podSecurityContext.{name}": value for name, value in ids.items()})
    assert "3 voters" in release.test()
    before = pod_ids(release)

    with pytest.raises(CommandError, match=HOOK):
        upgrade(release, "--reuse-values", "--set-string", "image.tag=absent", "--timeout=15s")
    assert pod_ids(release) == before

    release.uninstall()
    assert "there are volumes of 3 pods" in helm(
        release, "install", NAME, str(CHART), "--set", "replicaCount=1", "--dry-run=server"
    )
