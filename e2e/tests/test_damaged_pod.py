"""A bit flips on the volume of a pod, and a scan finds it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import pytest

from cluster.commands import CommandError, not_yet, say, wait_until
from cluster.release import NAME, READY_S, pod_is_ready

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.release import Release
    from cluster.writers import Writers

pytestmark = pytest.mark.cluster

SCANS_OFTEN: Final = {"config.scan.interval_seconds": 10, "reviewTokens": True}
BY_HAND: Final = {**SCANS_OFTEN, "config.cluster.rebuild_damaged": False}

FILL: Final = """
import random, sys, tempfile, kvorum
with tempfile.NamedTemporaryFile("w") as token:
    print(sys.stdin.read().strip(), file=token, flush=True)
    url = f"kvorums://localhost/shop?values=bytes&ca_file=/etc/kvorum-tls/ca.crt&token_file={token.name}"
    with kvorum.connect(url) as db:
        for number in range(30):
            db.set(f"cold/{number:02}", random.Random(number).randbytes(20_000))
"""
"""The values do not compress, so they can be found in a table file."""

READ: Final = """
import random, sys, tempfile, kvorum
with tempfile.NamedTemporaryFile("w") as token:
    print(sys.stdin.read().strip(), file=token, flush=True)
    url = f"kvorums://localhost/shop?values=bytes&ca_file=/etc/kvorum-tls/ca.crt&token_file={token.name}"
    with kvorum.connect(url) as db:
        print(sum(db.get(f"cold/{number:02}") == random.Random(number).randbytes(20_000) for number in range(30)))
"""

FLIP: Final = """
import pathlib, random
wanted = random.Random(15).randbytes(20_000)[400:432]
for path in pathlib.Path("/var/lib/kvorum").glob("node_*/state*/*.sst"):
    with path.open("r+b") as file:
        if (at := file.read().find(wanted)) >= 0:
            file.seek(at)
            file.write(bytes([wanted[0] ^ 1]))
            print(path)
"""


def kvorum(release: Release, pod: str, *arguments: str) -> str:
    """Run a command in a pod, as the runbooks do."""
    output = release.kubectl("exec", pod, "-c", "kvorum", "--", "kvorum", *arguments)
    say(f"kvorum {' '.join(arguments)}\n{output}")
    return output


def damage(release: Release, pod: str) -> None:
    """Store values as a user with a login, and flip a bit of one value in the pod's files."""
    kubectl = release.kubectl
    kubectl("create", "serviceaccount", "web")
    kvorum(release, pod, "user", "add", "shop", "--service-account", f"{release.namespace}/web")
    for right in ("read", "write"):
        kvorum(release, pod, "grant", "shop", right, "shop")
    token = kubectl("create", "token", "web", "--audience", "kvorum")
    kubectl("exec", "--stdin", pod, "--", "python", "-c", FILL, given=token)
    kvorum(release, pod, "wal", "compact")
    assert kubectl("exec", pod, "--", "python", "-c", FLIP), "no file holds the value"
    say(f"a bit has flipped in {pod}")


def events(release: Release, reason: str) -> list[str]:
    """The messages of the Events with this reason."""
    return [each["message"] for each in release.kubectl.get("events", f"--field-selector=reason={reason}")["items"]]


def first_event(release: Release, reason: str) -> str:
    """Wait for an Event, and return its message."""
    message, *_ = wait_until(lambda: events(release, reason) or not_yet("none"), f"the Event {reason}", READY_S)
    say(f"{reason}: {message}")
    return message


def test_damaged_leader_rebuilds_itself(release: Release, writers: Callable[..., Writers]) -> None:
    """Nobody types anything, no process ends, and no call fails."""
    release.install(SCANS_OFTEN)
    running = writers()
    pod = release.leader()

    damage(release, pod)

    assert pod in first_event(release, "NodeRebuilt")
    release.ready(3)
    running.go_on()
    seen = running.finish()
    assert (seen.final["failed"], seen.final["unknown"]) == (0, 0), seen.final["errors"]
    assert "equal" in kvorum(release, pod, "verify")
    assert release.restarts() == 0


def test_pods_restart_beside_a_damaged_one_and_the_runbook_repairs_it(release: Release) -> None:
    """The cluster asks for TLS and a login. The rollout reaches the damaged pod last."""
    values = {**BY_HAND, "closed": True, "tls.required": True}
    release.install(values)
    pod = f"{NAME}-0"
    damage(release, pod)
    assert f"exec {pod} -c kvorum -- kvorum member rebuild 0" in first_event(release, "NodeDamaged")
    wait_until(lambda: not pod_is_ready(release.pods()[pod]) or not_yet("Ready"), "the pod is not Ready", READY_S)
    assert f"pod {pod} is not Ready" in kvorum(release, pod, "status")
    with pytest.raises(CommandError, match=f"describe statefulset {NAME}"):
        release.install({**values, "config.mvcc.retention_seconds": 60}, wait=False)
    old_uids = {each["metadata"]["uid"] for each in release.pods().values()}

    def all_are_replaced() -> None:
        if old := [name for name, each in release.pods().items() if each["metadata"]["uid"] in old_uids]:
            not_yet(f"{old} are not")
        if release.view(pod).leader is None:
            not_yet(f"{pod} knows no leader")

    release.restart()
    wait_until(all_are_replaced, "all pods are replaced", READY_S)
    say("all pods are replaced")
    assert events(release, "QuorumNeedsPod") == []

    kvorum(release, pod, "member", "rebuild", "0")
    release.rolled_out()
    release.ready(3)
    assert "equal" in kvorum(release, pod, "verify")
    assert pod in first_event(release, "NodeRebuilt")


def test_scaling_down_to_a_damaged_pod_and_back_loses_nothing(release: Release) -> None:
    """The sound pods stop, but stay members."""
    release.install({**BY_HAND, "closed": True, "tls.required": True})
    kubectl, pod = release.kubectl, f"{NAME}-0"

    def ready_pods() -> set[str]:
        return {name for name, each in release.pods().items() if pod_is_ready(each)}

    damage(release, pod)
    first_event(release, "NodeDamaged")

    kubectl("scale", "statefulset", NAME, "--replicas=1")
    assert "kvorum member rebuild 0" in first_event(release, "ScalingBlocked")
    wait_until(lambda: list(release.pods()) == [pod] or not_yet("they run"), "the surplus pods end", READY_S)
    assert events(release, "MemberLeaves") == []

    kubectl("scale", "statefulset", NAME, "--replicas=3")
    sound = {f"{NAME}-1", f"{NAME}-2"}
    wait_until(lambda: ready_pods() == sound or not_yet(str(ready_pods())), "the sound pods are Ready", READY_S)
    token = kubectl("create", "token", "web", "--audience", "kvorum")
    assert kubectl("exec", "--stdin", f"{NAME}-1", "--", "python", "-c", READ, given=token).strip() == "30"
    kvorum(release, pod, "member", "rebuild", "0")
    release.ready(3)
    assert "equal" in kvorum(release, pod, "verify")
