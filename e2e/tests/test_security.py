"""Certificates that the chart makes, and pods that are recognised by their ServiceAccounts."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import pytest

from cluster.commands import CommandError, not_yet, wait_until
from cluster.release import CLIENT_PORT, NAME, PROXIED

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.release import Release
    from cluster.writers import Writers

pytestmark = pytest.mark.cluster

HTTP_PORT: Final = 8090
FILE: Final = "/var/lib/kvorum/token"
EXPIRY: Final = "kvorum_tls_certificate_expiry_timestamp_seconds"

PROGRAM: Final = """
import kvorum
with kvorum.connect() as db:
    db.set("greeting", "hello")
    print("read", db.get("greeting"))
"""


def program(release: Release, account: str) -> dict[str, object]:
    """A pod that reads and writes as docs/operations/users.md says, with nothing that was made by hand."""
    url = f"kvorums://{NAME}.{release.namespace}.svc:{CLIENT_PORT}/shop?ca_file=/etc/kvorum-ca/ca.crt&timeout=20"
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": f"program-{account}"},
        "spec": {
            "restartPolicy": "Never",
            "serviceAccountName": account,
            "automountServiceAccountToken": False,
            "securityContext": {"runAsNonRoot": True, "runAsUser": 10001, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [
                {
                    "name": "program",
                    "image": release.image,
                    "imagePullPolicy": "IfNotPresent",
                    "command": ["python", "-c", PROGRAM],
                    "env": [{"name": "KVORUM_URL", "value": url}],
                    "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
                    "volumeMounts": [
                        {"name": "token", "mountPath": "/var/run/secrets/kvorum"},
                        {"name": "ca", "mountPath": "/etc/kvorum-ca"},
                    ],
                }
            ],
            "volumes": [
                {
                    "name": "token",
                    "projected": {"sources": [{"serviceAccountToken": {"audience": "kvorum", "path": "token"}}]},
                },
                {"name": "ca", "secret": {"secretName": f"{NAME}-tls", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
            ],
        },
    }


def expiries(release: Release) -> list[float]:
    """When the certificate that each pod uses ends, Unix time."""
    found = []
    for pod in release.running():
        path = f"/api/v1/namespaces/{release.namespace}/pods/https:{pod}:{HTTP_PORT}/proxy/metrics"
        text = release.kubectl("get", "--raw", path)
        # The other one is that of the CA, which stays.
        found.append(min(float(line.split()[-1]) for line in text.splitlines() if line.startswith(EXPIRY)))
    return found


def test_closed_cluster_recognises_pods(release: Release) -> None:
    """One whose ServiceAccount is a user reads and writes; another one is told the command that would help."""
    release.install({"closed": True, "tls.required": True, "reviewTokens": True})
    kubectl = release.kubectl

    def kvorum(*arguments: str) -> None:
        kubectl("exec", f"{NAME}-0", "-c", "kvorum", "--", "kvorum", *arguments)

    kvorum("user", "add", "shop", "--service-account", f"{release.namespace}/web")
    for right in ("read", "write"):
        kvorum("grant", "shop", right, "shop")
    for account in ("web", "stranger"):
        kubectl.apply({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": account}})
        kubectl.apply(program(release, account))

    def ended(account: str) -> str:
        phase = str(kubectl.get("pod", f"program-{account}")["status"]["phase"])
        return phase if phase in ("Succeeded", "Failed") else not_yet(phase)

    assert wait_until(lambda: ended("web"), "the program has ended", 120) == "Succeeded", kubectl("logs", "program-web")
    assert "read hello" in kubectl("logs", "program-web")
    assert wait_until(lambda: ended("stranger"), "the stranger has ended", 120) == "Failed"
    assert f"--service-account {release.namespace}/stranger" in kubectl("logs", "program-stranger")
    release.test()

    bound = ("--bound-object-kind", "Pod", "--bound-object-name", "program-web")
    token = kubectl("create", "token", "web", "--audience", "kvorum", *bound)

    def read() -> str:
        command = f"umask 077; cat > {FILE}; kvorum get --url 'kvorums://localhost/shop?token_file={FILE}' greeting"
        command += " 2>&1 || true"
        return kubectl("exec", "--stdin", f"{NAME}-0", "-c", "kvorum", "--", "sh", "-c", command, given=token)

    assert "hello" in read()
    kubectl("delete", "pod", "program-web")
    wait_until(lambda: "was deleted" in (heard := read()) or not_yet(heard), "the token ends", 90, pause_s=5.0)


def test_tls_is_taken_up_under_load(release: Release, writers: Callable[..., Writers]) -> None:
    """In the three steps that the chart allows, without a failed call; it refuses to skip one."""
    release.install({"tls.mode": "none"})
    running = writers()
    with pytest.raises(CommandError, match="one step at a time"):
        release.install({"tls.mode": "generated", "tls.peers": "use"}, wait=False)
    for step in ("accept", "use", "require"):
        release.install({"tls.mode": "generated", "tls.peers": step}, wait=False)
        release.rolled_out()
        release.ready(3)
        running.go_on()
    seen = running.finish()
    assert (seen.final["failed"], seen.final["unknown"]) == (0, 0), seen.final["errors"]


def test_certificates_change_under_load(release: Release, writers: Callable[..., Writers]) -> None:
    """The job that renews them makes new ones; no pod restarts for that, and no call fails."""
    release.install({"tls.required": True, **PROXIED})
    kubectl = release.kubectl
    running = writers(encrypted=True)
    before = expiries(release)
    restarts = release.restarts()

    kubectl("delete", "secret", f"{NAME}-tls")
    kubectl("create", "job", "renew", f"--from=cronjob/{NAME}-certificates")

    def renewed() -> None:
        now = expiries(release)
        if set(now) & set(before):
            not_yet(f"{now}, before {before}")

    wait_until(renewed, "all pods use new certificates", 240, pause_s=2.0)
    assert release.restarts() == restarts
    release.delete_pod(release.leader())  # everybody connects again
    release.ready(3)
    running.go_on()
    seen = running.finish()
    assert (seen.final["failed"], seen.final["unknown"]) == (0, 0), seen.final["errors"]


def test_lost_ca_is_replaced_only_on_request(release: Release) -> None:
    """The daily job and the upgrade's hook fail, the job's log has the advice, and the advice works."""
    release.install({})
    kubectl = release.kubectl

    def trusted() -> str:
        return str(kubectl.get("secret", f"{NAME}-tls")["data"]["ca.crt"])

    before = trusted()
    kubectl("delete", "secret", f"{NAME}-ca")
    kubectl("create", "job", "daily", f"--from=cronjob/{NAME}-certificates")
    kubectl("wait", "job/daily", "--for=condition=Failed", "--timeout=120s")
    assert f"create secret generic {NAME}-ca --from-literal=new=true" in kubectl("logs", "job/daily")
    with pytest.raises(CommandError, match="certificates-now"):
        release.install({})
    assert trusted() == before

    kubectl("create", "secret", "generic", f"{NAME}-ca", "--from-literal=new=true")
    release.install({})
    assert trusted() != before
    release.ready(3)
