"""
The chart's check before an upgrade, for tools such as Argo CD, which render templates without a view of the cluster.

It makes the decisions of templates/_preflight.tpl again, and gets its messages from there. It is part of the chart and
needs only the standard library, so it runs in the image of any release.
"""

from __future__ import annotations

import json
import os
import re
import ssl
import sys
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
STEPS = ("none", "accept", "use", "require")
UNITS = {"m": 1e-3, "": 1, "k": 1e3} | {
    letter + binary: base**power
    for power, letter in enumerate("KMGTPE", 1)
    for binary, base in (("", 1e3), ("i", 1024))
}


def get(path: str) -> Any:
    """An object of the Kubernetes API, or None if there is none."""
    host = os.environ["KUBERNETES_SERVICE_HOST"]
    url = f"https://{f'[{host}]' if ':' in host else host}:{os.environ['KUBERNETES_SERVICE_PORT']}{path}"
    request = urllib.request.Request(url, headers={"Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}"})
    context = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # older clusters' CAs lack extensions that Python 3.13 demands
    try:
        with urllib.request.urlopen(request, timeout=20, context=context) as answer:  # noqa: S310 - https
            return json.load(answer)
    except urllib.error.HTTPError as error:
        if error.code == 404:
            return None
        raise


def size(quantity: str) -> float:
    """A quantity of Kubernetes in bytes."""
    number = quantity.rstrip("mkKMGTPEi")
    return float(number) * UNITS[quantity.removeprefix(number)]


def tls_refusal(wanted: Any, live: Any) -> str | None:
    """Pods understand each other only if their steps are neighbours."""
    text = live["spec"]["template"]["metadata"].get("annotations", {}).get("kvorum.io/config", "")
    running = found[1] if (found := re.search(r'^peers = "([a-z]+)"', text, re.MULTILINE)) else "none"
    if abs(STEPS.index(running) - STEPS.index(wanted["tlsStep"])) > 1:
        return wanted["messages"]["tls"].replace("RUNNING", running)
    return None


def storage_refusal(wanted: Any, live: Any) -> str | None:
    """Kubernetes does not let the size in a StatefulSet change."""
    for claim in live["spec"].get("volumeClaimTemplates", []):
        running = claim["spec"]["resources"]["requests"]["storage"]
        if wanted["size"] and size(wanted["size"]) != size(running):
            message = wanted["messages"]["grow" if size(wanted["size"]) > size(running) else "shrink"]
            return message.replace("RUNNING", running).replace("REPLICAS", str(live["spec"]["replicas"]))
    return None


def ordinals(live: Any) -> range:
    """Those of the StatefulSet's pods."""
    first = live["spec"].get("ordinals", {}).get("start", 0)
    return range(first, first + live["spec"]["replicas"])


def is_ready(pod: Any) -> bool:
    """Whether the pod exists, stays and is Ready."""
    if pod is None or "deletionTimestamp" in pod["metadata"]:
        return False
    return any((each["type"], each["status"]) == ("Ready", "True") for each in pod["status"].get("conditions", []))


def quorum_refusal(wanted: Any, live: Any, pods: dict[int, Any]) -> str | None:
    """A rollout goes downwards and waits for each pod, but it does not look at the pods below the one that it stops."""
    generation = str(live["metadata"]["generation"])
    down = [ordinal for ordinal, pod in pods.items() if not is_ready(pod)]
    spare = (len(pods) - 1) // 2
    if wanted["force"] in ("true", generation) or len(down) > spare:
        return None
    changed = live["metadata"].get("annotations", {}).get("kvorum.io/pod-template") != wanted["podTemplate"]
    for ordinal, pod in pods.items():
        below = [f"{wanted['name']}-{other}" for other in down if other < ordinal]
        if ordinal in down or ordinal < wanted["partition"] or len(below) < max(spare, 1):
            continue
        if changed or pod["metadata"]["labels"].get("controller-revision-hash") != live["status"].get("updateRevision"):
            return wanted["messages"]["quorum"].replace("DOWN", " ".join(below)).replace("GENERATION", generation)
    return None


def main(wanted: Any) -> str | None:
    """Why the upgrade is refused, if it is."""
    name, namespace = wanted["name"], wanted["namespace"]
    live = get(f"/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}")
    if live is None:
        return None
    pods = {ordinal: get(f"/api/v1/namespaces/{namespace}/pods/{name}-{ordinal}") for ordinal in ordinals(live)}
    return tls_refusal(wanted, live) or storage_refusal(wanted, live) or quorum_refusal(wanted, live, pods)


if __name__ == "__main__":
    try:
        sys.exit(main(json.loads(sys.argv[1])))
    except OSError as problem:
        sys.exit(
            f"Nothing was changed, because the Kubernetes API could not be asked for running pods: {problem}. If a "
            "network policy blocks it, see networkPolicy.egress, apiPorts and apiTo"
        )
