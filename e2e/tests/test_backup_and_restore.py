"""Scheduled backups, and the ways back from them that docs/operations/recover.md gives."""

from __future__ import annotations

import json
import subprocess
import sys
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

import pytest
import yaml
from pyrage import x25519

import kvorum
from cluster.commands import CommandError, not_yet, run, say, wait_until
from cluster.programs import ACCOUNT, program, secret
from cluster.release import CHART, FETCH, NAME, SELECTOR
from kvorum.backup.source import find_backup
from tests.support.object_store import BUCKET

if TYPE_CHECKING:
    from pathlib import Path

    from cluster.commands import Kubectl
    from cluster.release import Release
    from tests.support.object_store import Weed

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(1500)]

PREFIX: Final = f"s3://{BUCKET}/kvorum/"
PROGRAM: Final = """
import itertools, time, kvorum
with kvorum.connect() as db:
    for number in itertools.count():
        try:
            db.set(("order", number), f"order {number}")
            print("wrote", number)
        except kvorum.KvorumError as error:
            print("failed", number, error)
            time.sleep(1)
        time.sleep(0 if number < 1000 else 0.2)
"""
READ: Final = "import json, kvorum; print(json.dumps([[key[1], value] for key, value in kvorum.connect().items()]))"


def written(shop: Kubectl) -> list[int]:
    """The numbers whose writes the program has seen acknowledged."""
    return [int(line.split()[1]) for line in shop("logs", "program").splitlines() if line.startswith("wrote")]


def goes_on(shop: Kubectl, more: int) -> list[int]:
    """Wait for so many further writes, and return them."""
    before = len(wait_until(lambda: written(shop), "the program runs", 240))

    def enough() -> list[int]:
        new = written(shop)[before:]
        return new if len(new) >= more else not_yet(shop("logs", "program", "--tail=1"))

    return wait_until(enough, f"the program has written {more} more keys", 300, pause_s=2.0)


def orders(shop: Kubectl) -> dict[int, str]:
    """What the program finds."""
    return dict(json.loads(shop("exec", "program", "--", "python", "-c", READ)))


def page(release: Release) -> dict:
    """The first pod's /status."""
    return json.loads(release.kubectl("exec", f"{NAME}-0", "-c", "kvorum", "--", "python", "-c", FETCH, "/status"))


def in_pod(release: Release, *arguments: str) -> str:
    """A kvorum command in the first pod."""
    return release.kubectl("exec", f"{NAME}-0", "-c", "kvorum", "--", "kvorum", *arguments)


def has_event(release: Release, reason: str, text: str) -> None:
    """Wait for an Event."""

    def so() -> None:
        told = [each["message"] for each in release.kubectl.get("events")["items"] if each["reason"] == reason]
        if not any(text in message for message in told):
            not_yet(str(told))

    wait_until(so, f"an Event {reason} says {text!r}", 240, pause_s=2.0)


def lose_volumes(release: Release, *ordinals: int) -> None:
    """Pods come back with empty volumes, and the others with theirs."""
    release.scale(0)
    wait_until(lambda: not release.pods() or not_yet("pods run"), "all pods are gone", 240)
    release.kubectl("delete", "pvc", *(f"data-{NAME}-{ordinal}" for ordinal in ordinals), timeout_s=120)


def newest_backup(store: Weed, identity: Path, folder: Path) -> dict[int, str]:
    """The program's keys in the newest backup, read without the cluster."""
    backup = find_backup(PREFIX, identities=[identity], environment=store.variables)
    say(f"reading {backup.name}")
    folder.mkdir()
    (folder / "plain").write_bytes(b"".join(backup.chunks()))
    place = ("--db-path", str(folder / "data" / "node_0"))
    run([sys.executable, "-m", "kvorum", "snapshot", "restore", str(folder / "plain"), *place])
    with kvorum.connect(f"file:{folder / 'data'}") as db:
        return {key[-1]: value for key, value in db.items("shop")}


def test_deleted_namespace_comes_back_with_one_install(
    release: Release, store: Weed, shop: Kubectl, tmp_path: Path
) -> None:
    """Every key of the last backup is there, the cluster is closed, and the program goes on with a new CA."""
    kubectl, key = release.kubectl, x25519.Identity.generate()
    identity, values = tmp_path / "identity", tmp_path / "values.yaml"
    identity.write_text(str(key))
    repository, _, tag = release.image.rpartition(":")
    user = {"serviceAccounts": [f"{shop.namespace}/app"], "grants": [{"rights": ["read", "write"], "subspace": "shop"}]}
    backup = {
        "schedule": "* * * * *",
        "to": PREFIX,
        "credentialsSecret": "bucket",
        "ports": [urlsplit(store.endpoint).port],
        "keep": 2,
    }
    chosen = {
        "image": {"repository": repository, "tag": tag},
        "access": {"users": {"shop": user}},
        "backup": {**backup, "encryptTo": [str(key.to_public())]},
        "restore": {"identitySecret": "bucket"},
    }
    values.write_text(yaml.safe_dump(chosen))

    def install(*flags: str) -> str:
        kubectl.apply(secret("bucket", {**store.variables, "identity": str(key)}))
        command = ["helm", "--namespace", release.namespace, "install", NAME, str(CHART), "--values", str(values)]
        run([*command, *flags, "--wait", "--timeout=400s"], timeout_s=420)
        release.ready(3)
        return str(kubectl.get("secret", f"{NAME}-tls")["data"]["ca.crt"])

    old_ca = install()
    old_id = release.recorded_id()
    shop.apply(ACCOUNT, program("program", release, "shop", PROGRAM))
    wait_until(lambda: len(written(shop)) >= 1000 or not_yet("fewer"), "the program has written 1000 keys", 300)
    early, finished = written(shop), set()

    def backed_up() -> None:
        jobs = kubectl.get("jobs", "--selector", "app.kubernetes.io/component=backup")["items"]
        finished.update(job["metadata"]["name"] for job in jobs if job["status"].get("succeeded"))
        if len(finished) < 3:  # the first was there before, or has begun before
            not_yet(f"finished: {sorted(finished)}")

    wait_until(backed_up, "the schedule has taken backups", 400, pause_s=2.0)
    release.lose_namespace()
    saved, acknowledged = newest_backup(store, identity, tmp_path / "read"), written(shop)
    assert saved.keys() >= set(early)

    assert install("--set", f"restore.from={PREFIX}") != old_ca
    later, found = goes_on(shop, 10), orders(shop)
    assert {number: value for number, value in found.items() if number <= max(saved)} == saved
    assert found.keys() >= set(later)
    say(f"{len(saved)} keys of the backup are back; {len(set(acknowledged) - saved.keys())} were written after it")
    assert release.cluster_ids() == {release.recorded_id()} != {old_id}
    assert page(release)["access"]["closed"]
    with pytest.raises(CommandError, match="no right|closed|token"):
        shop("exec", "program", "--", "kvorum", "get", "--url", f"kvorum://{NAME}.{release.namespace}.svc/shop", "key")
    release.test()


def test_lost_volumes_are_restored_only_when_all_are_lost(release: Release, store: Weed) -> None:
    """The value stays set. A first pod rejoins; a pod that may have data is awaited; a wrong key forms no cluster."""
    kubectl = release.kubectl
    kubectl.apply(secret("bucket", store.variables))
    backup = {"backup.schedule": "0 0 1 1 *", "backup.to": PREFIX, "backup.credentialsSecret": "bucket"}
    release.install(
        {**backup, "backup.ports": [urlsplit(store.endpoint).port], "restore.from": PREFIX, "restore.orEmpty": True}
    )
    in_pod(release, "set", "key", "saved")
    kubectl("create", "job", "now", f"--from=cronjob/{NAME}-backup")
    kubectl("wait", "job/now", "--for=condition=Complete", "--timeout=240s", timeout_s=250)
    in_pod(release, "set", "key", "newer")
    old_id = release.recorded_id()

    kubectl("delete", "secret", "bucket")
    lose_volumes(release, 0)
    release.scale(3)
    release.ready(3)
    assert ("newer" in in_pod(release, "get", "key"), release.recorded_id()) == (True, old_id)

    lose_volumes(release, 0, 1, 2)
    kubectl.apply(secret("bucket", {**store.variables, "AWS_SECRET_ACCESS_KEY": "wrong"}))
    release.scale(2)
    has_event(release, "RestoreFailed", PREFIX)
    kubectl.apply(secret("bucket", store.variables))
    has_event(release, "ForeignGenesisRecord", "these are empty: 0, 1.")
    assert (page(release)["membership"], release.recorded_id()) == ("unborn", old_id)

    release.scale(3)
    release.ready(3)
    has_event(release, "Restored", PREFIX)
    assert "saved" in in_pod(release, "get", "key")
    assert release.cluster_ids() == {release.recorded_id()} != {old_id}


def test_backup_volume_is_restored(release: Release) -> None:
    """It outlasts the uninstall and the deletion of the data."""
    kubectl, values = release.kubectl, {"backup.schedule": "0 0 1 1 *"}
    release.install(values, replicas=1)
    kubectl("wait", f"pvc/{NAME}-backup", "--for=jsonpath={.status.phase}=Bound")
    in_pod(release, "set", "key", "saved")
    kubectl("create", "job", "now", f"--from=cronjob/{NAME}-backup")
    kubectl("wait", "job/now", "--for=condition=Complete", "--timeout=240s", timeout_s=250)
    release.uninstall()
    release.delete_data()

    release.install({**values, "restore.from": "volume:"}, replicas=1)
    assert "saved" in in_pod(release, "get", "key")


def test_survivor_becomes_the_new_cluster(release: Release, tmp_path: Path) -> None:
    """Two of three volumes are lost, and there is no bucket."""
    kubectl, file, there = release.kubectl, tmp_path / "last.snapshot", "/var/lib/kvorum/last.snapshot"
    release.install()
    in_pod(release, "set", "key", "survives")
    written = release.view(release.leader()).commit_index
    wait_until(lambda: release.view(f"{NAME}-1").commit_index >= written or not_yet("behind"), "node 1 has it", 60)
    lose_volumes(release, 0, 2)
    release.scale(3)

    release.install({"diagnosticMode": True}, wait=False)
    kubectl("delete", "pod", "--selector", SELECTOR, timeout_s=180)
    wait_until(lambda: len(release.running()) == 3 or not_yet("fewer"), "all pods run", 240)
    save = ["kvorum", "snapshot", "save", "-", "--from-directory", "/var/lib/kvorum/node_1"]
    with file.open("wb") as output:
        command = ["kubectl", "--namespace", release.namespace, "exec", f"{NAME}-1", "-c", "kvorum", "--", *save]
        subprocess.run(command, stdout=output, check=True, timeout=120)
    kubectl("cp", "-c", "kvorum", str(file), f"{NAME}-0:{there}")
    for n in range(3):
        kubectl(
            "exec", f"{NAME}-{n}", "-c", "kvorum", "--", "sh", "-c", f"[ ! -d node_{n} ] || mv node_{n} lost-node_{n}"
        )
    release.install({"restore.from": there}, wait=False)
    kubectl("delete", "pod", "--selector", SELECTOR, timeout_s=180)

    release.ready(3)
    assert "survives" in in_pod(release, "get", "key")
    assert release.cluster_ids() == {release.recorded_id()}
