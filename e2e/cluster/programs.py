"""Programs in a namespace of their own, which a closed release knows by their ServiceAccount."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

import yaml

from cluster.release import CLIENT_PORT, NAME, ROOT
from tests.support import markdown

if TYPE_CHECKING:
    from cluster.commands import Kubectl
    from cluster.release import Release

ACCOUNT: Final[dict[str, Any]] = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "app"}}
SECRETS: Final = "/var/run/secrets/kvorum"


def user(home: Kubectl, *subspaces: str) -> dict[str, object]:
    """An entry of the chart's ``access.users`` that lets the programs of a namespace read and write subspaces."""
    grants = [{"rights": ["read", "write"], "subspace": subspace} for subspace in subspaces]
    return {"serviceAccounts": [f"{home.namespace}/app"], "grants": grants}


def program(name: str, release: Release, subspace: str, source: str, *arguments: str) -> dict[str, Any]:
    """A pod of `ACCOUNT` that runs Python source once; ``kvorum.connect()`` gives it a subspace of the release."""
    url = f"kvorums://{NAME}.{release.namespace}.svc:{CLIENT_PORT}/{subspace}?ca_file={SECRETS}/ca.crt"
    sources = [
        {"serviceAccountToken": {"audience": "kvorum", "path": "token"}},
        {"configMap": {"name": f"{NAME}-{release.namespace}-ca", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
    ]
    container = {
        "name": "program",
        "image": release.image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["python", "-c", source, *arguments],
        "env": [{"name": "KVORUM_URL", "value": url}],
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        "volumeMounts": [{"name": "kvorum", "mountPath": SECRETS}],
    }
    spec = {
        "restartPolicy": "Never",
        "serviceAccountName": "app",
        "terminationGracePeriodSeconds": 1,
        "securityContext": {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [container],
        "volumes": [{"name": "kvorum", "projected": {"sources": sources}}],
    }
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def worker_examples(of_release: str = "data", of_workers: str = "shop") -> dict[str, Any]:
    """The objects of docs/workers.md by kind, and its ``values`` of the chart, for these two namespaces."""
    page = (ROOT / "docs" / "workers.md").read_text(encoding="utf-8")
    text = "---\n".join(markdown.code(page, "yaml"))
    text = re.sub(r'(?<=kvorum[.-])data\b|(?<=namespace=")data\b', of_release, text)
    text = re.sub(r"(?<=namespace: )shop\b|(?<=[\[ ])shop(?=/)", of_workers, text)
    return {each.get("kind", "values"): each for each in yaml.safe_load_all(text)}


def secret(name: str, content: dict[str, str]) -> dict[str, object]:
    """A Secret with these texts."""
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": content}
