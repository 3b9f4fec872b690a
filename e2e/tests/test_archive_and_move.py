"""The log archive, and moving a subspace, under the load of ``e2e/cluster/pods/clerks.py``."""

from __future__ import annotations

import json
import re
import shlex
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

import pytest
from pyrage import x25519

from cluster.commands import not_yet, run, say, wait_until
from cluster.programs import ACCOUNT, SECRETS, program, secret, user
from cluster.release import NAME, READY_S, ROOT, Release, pod_is_ready
from tests.support.object_store import BUCKET

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from cluster.commands import Kubectl
    from tests.support.object_store import Weed

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(1500)]

PREFIX: Final = f"s3://{BUCKET}/kvorum/"
LOSS_MAX_S: Final = 2.0
"""The archiver outlasts the nodes, and copies closely meanwhile."""
ARCHIVERS: Final = ("--selector", "app.kubernetes.io/component=archive")
CLERKS: Final = (ROOT / "e2e/cluster/pods/clerks.py").read_text(encoding="utf-8")
READ: Final = "import json, kvorum; print(json.dumps(list(kvorum.connect().items())))"


class Clerks:
    """A pod of them, whose orders begin at `first`."""

    def __init__(self, home: Kubectl, release: Release, subspace: str, first: int = 0) -> None:
        self._home, self._name = home, f"{subspace}-{first}"
        home.apply(ACCOUNT, program(self._name, release, subspace, CLERKS, str(first)))

    def _told(self, word: str) -> list[list[str]]:
        return [line.split()[1:] for line in self._home("logs", self._name).splitlines() if line.startswith(word)]

    def written(self) -> dict[int, float]:
        """When each order was acknowledged."""
        return {int(number): float(when) for number, when in self._told("wrote")}

    def failed(self) -> list[list[str]]:
        """Orders that ended with an error."""
        return self._told("failed")

    def go_on(self, orders: int = 100) -> None:
        """Wait for so many further orders."""
        wanted = len(wait_until(self.written, f"{self._name} runs", READY_S)) + orders
        wait_until(
            lambda: len(self.written()) >= wanted or not_yet(self._home("logs", self._name, "--tail=1")),
            f"{self._name} has written {orders} more orders",
            READY_S,
            pause_s=2.0,
        )

    def stop(self) -> dict[int, float]:
        """Let the calls under way end; returns `written`."""
        self._home("exec", self._name, "--", "sh", "-c", "kill -USR1 1")
        ended = "--for=jsonpath={.status.phase}=Succeeded"
        self._home("wait", f"pod/{self._name}", ended, "--timeout=120s", timeout_s=130)
        return self.written()


class Desk:
    """An idle pod with the rights of the clerks, for an operator's commands."""

    def __init__(self, home: Kubectl, release: Release, subspace: str, *others: Release) -> None:
        self._home = home
        pod = program("desk", release, subspace, "import signal; signal.pause()")
        (container,), (volume,) = pod["spec"]["containers"], pod["spec"]["volumes"]
        container["workingDir"] = "/tmp"
        self.urls: list[str] = [container["env"][0]["value"]]
        """Of the subspace in each release."""
        for other in others:
            file = f"{other.namespace}.crt"
            ca = {"name": f"{NAME}-{other.namespace}-ca", "items": [{"key": "ca.crt", "path": file}]}
            volume["projected"]["sources"].append({"configMap": ca})
            self.urls.append(f"kvorums://{NAME}.{other.namespace}.svc/{subspace}?ca_file={SECRETS}/{file}")
        home.apply(ACCOUNT, pod)

    def __call__(self, *command: str, given: str | None = None) -> str:
        return self._home("exec", "--stdin", "desk", "--", *command, given=given, timeout_s=180)

    def orders(self, url: str | None = None) -> set[int]:
        """The numbers of the stored orders, each of which must be whole."""
        command = ("env", f"KVORUM_URL={url or self.urls[0]}", "python", "-c", READ)
        items = json.loads(wait_until(lambda: self(*command), "the orders are read", READY_S, pause_s=2.0))
        found = {tuple(key): value for key, value in items}
        numbers = {number for _, number in found}
        assert found == {("order", n): f"order {n}" for n in numbers} | {("receipt", n): n for n in numbers}
        return numbers


class Archived:
    """A closed release with an encrypted archive, and the operator's machine, which has the keys."""

    def __init__(self, release: Release, store: Weed, shop: Kubectl, folder: Path) -> None:
        key = x25519.Identity.generate()
        (folder / "identity").write_text(str(key))
        self._release = release
        self._keys = {**store.variables, "identity": str(key)}
        self._variables = {**store.variables, "KVORUM_IDENTITY": str(folder / "identity")}
        self._values = {
            "closed": True,
            "access.users.shop": user(shop, "shop", "blog"),
            "backup.archive.enabled": True,
            "backup.to": PREFIX,
            "backup.credentialsSecret": "bucket",
            "backup.ports": [urlsplit(store.endpoint).port],
            "backup.encryptTo": [str(key.to_public())],
            "backup.prove.schedule": "0 0 1 1 *",
            "restore.identitySecret": "bucket",
        }

    def install(self, more: dict[str, object] | None = None, *, replicas: int = 3) -> None:
        """The Secret, and one call of Helm."""
        self.set_keys()
        self._release.install(self._values | (more or {}), replicas=replicas)
        self.rolled_out()

    def set_keys(self) -> None:
        """Write the Secret. A pod that is changed gets its files at once, and not with the kubelet's next round."""
        kubectl = self._release.kubectl
        kubectl.apply(secret("bucket", self._keys))
        for name in self.archivers():
            kubectl("annotate", "pod", name, f"e2e/secret={time.time()}", "--overwrite")

    def rolled_out(self) -> None:
        """Wait until the newest archiver is ready."""
        self._release.kubectl("rollout", "status", f"deployment/{NAME}-archive", "--timeout=240s", timeout_s=250)

    def archivers(self) -> dict[str, Any]:
        """The pods that are not on their way out, by name."""
        pods = self._release.kubectl.get("pods", *ARCHIVERS)["items"]
        return {pod["metadata"]["name"]: pod for pod in pods if "deletionTimestamp" not in pod["metadata"]}

    def warnings(self, reason: str) -> list[dict[str, Any]]:
        """The Events of this reason."""
        selector = f"--field-selector=type=Warning,reason={reason}"
        events: list[dict[str, Any]] = self._release.kubectl.get("events", selector)["items"]
        return events

    def replace_archiver_by_way_of_a_wrong_key(self) -> None:
        """The new pod says why it is not ready, and the old one stays. The corrected Secret needs no restart."""
        (old,) = self.archivers()
        self._release.kubectl.apply(secret("bucket", self._keys | {"AWS_SECRET_ACCESS_KEY": "wrong"}))
        self._release.kubectl("rollout", "restart", f"deployment/{NAME}-archive")
        wait_until(
            lambda: (
                [
                    each
                    for each in self.warnings("Unhealthy")
                    if "cannot be listed" in each["message"] and each["involvedObject"]["name"] != old
                ]
                or not_yet("no such Event")
            ),
            "the probe of the new archiver names the refusal",
            READY_S,
        )
        pods = self.archivers()
        (new,) = pods.keys() - {old}
        assert old in pods
        assert not pod_is_ready(pods[new])

        self.set_keys()
        self.rolled_out()
        ((name, pod),) = self.archivers().items()
        assert (name, pod["status"]["containerStatuses"][0]["restartCount"]) == (new, 0)

    def kvorum(self, *arguments: str) -> str:
        """A command on this machine."""
        variables = (f"{name}={value}" for name, value in self._variables.items())
        return run(["env", *variables, sys.executable, "-m", "kvorum", *arguments], timeout_s=180)

    def is_restorable(self, at: str = "end") -> None:
        """Wait until the archive has a backup to build on, and reaches so far."""
        wait_until(lambda: self.kvorum("snapshot", "prove", PREFIX, "--at", at), f"{at} is archived", 120, pause_s=3.0)

    def catches_up(self) -> None:
        """Wait until the present moment can be restored. Somebody must be writing: an idle archive waits."""
        self.is_restorable(datetime.now(UTC).isoformat())

    def prove(self) -> str:
        """Run the chart's job, and return its output."""
        kubectl = self._release.kubectl
        kubectl("create", "job", "prove", f"--from=cronjob/{NAME}-prove")
        kubectl("wait", "job/prove", "--for=condition=Complete", "--timeout=240s", timeout_s=250)
        return kubectl("logs", "job/prove")


@pytest.fixture
def archived(release: Release, store: Weed, shop: Kubectl, tmp_path: Path) -> Archived:
    """Not installed yet."""
    return Archived(release, store, shop, tmp_path)


def test_deleted_namespace_comes_back_but_for_its_last_seconds(
    release: Release, archived: Archived, shop: Kubectl
) -> None:
    """Leader and archiver were replaced before. Afterwards the new cluster archives, and the prove job passes."""
    archived.install()
    old_id = release.recorded_id()
    clerks, desk = Clerks(shop, release, "shop"), Desk(shop, release, "shop")
    clerks.go_on(500)
    release.delete_pod(release.leader())
    archived.replace_archiver_by_way_of_a_wrong_key()
    release.ready(3)
    clerks.go_on(1500)

    (archiver,) = archived.archivers()
    with ThreadPoolExecutor() as pool:
        log = pool.submit(release.kubectl, "logs", "--follow", archiver, timeout_s=300)
        clerks.go_on()
        release.lose_namespace()
    assert "last_version" in log.result()
    before = clerks.written()
    archived.install({"restore.from": PREFIX})
    clerks.go_on()
    archived.catches_up()
    later, found = clerks.stop().keys() - before.keys(), desk.orders()

    lost, end = [when for number, when in before.items() if number not in found], max(before.values())
    loss_s = end - min(lost, default=end)
    say(f"of {len(before)} orders, {len(lost)} of the last {loss_s:.1f} s are lost")
    assert loss_s <= LOSS_MAX_S
    assert found >= later
    assert release.cluster_ids() == {release.recorded_id()} != {old_id}
    proof = archived.prove()
    say(proof)
    assert release.recorded_id() in proof
    assert "proven" in proof


def test_cleared_subspace_comes_back_while_the_others_go_on(
    release: Release, archived: Archived, shop: Kubectl
) -> None:
    """The archive names the commit of the mistake; the subspace is exported as it was before, and imported."""
    archived.install()
    clerks, others, desk = Clerks(shop, release, "shop"), Clerks(shop, release, "blog"), Desk(shop, release, "shop")
    clerks.go_on(500)
    archived.is_restorable()
    written = clerks.stop()
    desk("python", "-c", "import kvorum; kvorum.connect().clear()")
    assert desk.orders() == set()
    archived.catches_up()

    where = ("--backup", PREFIX, "--subspace", "shop")
    (version,) = re.findall(r"(?:clear|delete); before: --at-version (\d+)", archived.kvorum("history", *where))
    desk("sh", "-c", "cat > shop.jsonl", given=archived.kvorum("export", *where, "--at-version", version))
    desk("kvorum", "import", "shop.jsonl", "--url", desk.urls[0], "--replace")

    assert desk.orders() == written.keys()
    others.go_on()
    assert others.stop().keys() == desk.orders(desk.urls[0].replace("/shop?", "/blog?"))
    assert others.failed() == []
    assert "entries of the archive" in archived.prove()


@pytest.mark.parametrize("value", ["restore.at", "restore.atVersion"])
def test_release_is_restored_to_a_moment(release: Release, archived: Archived, shop: Kubectl, value: str) -> None:
    """It has every order before that moment, and none after it. While the old volume is there, a warning says so."""
    archived.install(replicas=1)
    archived.is_restorable()
    first, desk = Clerks(shop, release, "shop"), Desk(shop, release, "shop")
    first.go_on()
    written, version = first.stop(), release.view(f"{NAME}-0").commit_index
    moment = datetime.now().astimezone().isoformat() if value == "restore.at" else version
    second = Clerks(shop, release, "shop", 1_000_000)
    second.go_on()
    archived.catches_up()
    second.stop()
    if value == "restore.at":
        release.uninstall()
        archived.install({"restore.from": PREFIX, value: moment}, replicas=1)
        wait_until(lambda: archived.warnings("RestoreIgnored") or not_yet("none"), "the Event RestoreIgnored", READY_S)
        assert "is ignored" in release.kubectl("logs", f"{NAME}-0", "-c", "kvorum")
        assert "restore.at is IGNORED" in run(["helm", "--namespace", release.namespace, "get", "notes", NAME])

    release.lose_namespace()
    archived.install({"restore.from": PREFIX, value: moment}, replicas=1)
    assert desk.orders() == written.keys()
    assert archived.warnings("RestoreIgnored") == []


def test_archive_on_the_backup_volume_is_restored(release: Release) -> None:
    """The archiver stores the last write when it is stopped."""
    kubectl, values = release.kubectl, {"backup.archive.enabled": True, "backup.archive.every": "1h"}
    kvorum = ("exec", f"{NAME}-0", "-c", "kvorum", "--", "kvorum")
    release.install(values, replicas=1)
    wait_until(
        lambda: '"saved"' in (log := kubectl("logs", f"deployment/{NAME}-archive")) or not_yet(log),
        "the archiver has taken a backup",
        READY_S,
    )
    kubectl(*kvorum, "set", "key", "archived")
    kubectl("delete", f"deployment/{NAME}-archive", "--cascade=foreground")
    release.uninstall()
    release.delete_data()

    release.install({**values, "restore.from": "volume:"}, replicas=1)
    assert "archived" in kubectl(*kvorum, "get", "key")


def test_subspace_moves_to_a_release_of_its_own(
    release: Release, shop: Kubectl, new_namespace: Callable[[], str]
) -> None:
    """By the commands of docs/operations/undo.md. No order is lost; the other application is undisturbed."""
    new = Release(new_namespace(), release.image)
    new.install({"closed": True, "access.users.shop": user(shop, "shop")}, wait=False)
    release.install({"closed": True, "access.users.shop": user(shop, "shop", "blog")})
    new.ready(3)
    clerks, others = Clerks(shop, release, "shop"), Clerks(shop, release, "blog")
    desk = Desk(shop, release, "shop", new)
    page = (ROOT / "docs" / "operations" / "undo.md").read_text(encoding="utf-8")
    copy_all, copy_rest = re.findall(r"^    (kvorum export .*)\n    (kvorum import .*)", page, re.MULTILINE)
    urls = "OLD={} NEW={}".format(*map(shlex.quote, desk.urls))
    clerks.go_on(2000)

    desk("sh", "-ec", "\n".join((urls, *copy_all)))
    clerks.go_on()
    before, stopped = clerks.stop(), time.monotonic()
    desk("sh", "-ec", "\n".join((urls, *copy_rest)))
    copy_s = time.monotonic() - stopped
    moved = Clerks(shop, new, "shop", 1_000_000)
    moved.go_on()
    after = moved.stop()

    pause_s = min(after.values()) - max(before.values())
    say(f"{2 * len(before)} keys moved with a pause of {pause_s:.1f} s, of which the last copy took {copy_s:.1f} s")
    assert desk.orders(desk.urls[1]) == before.keys() | after.keys()
    assert clerks.failed() == moved.failed() == others.failed() == []
