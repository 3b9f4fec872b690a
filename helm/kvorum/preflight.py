"""
The chart's checks where templates have no view of the cluster: before a rollback, and for tools such as Argo CD.

It makes the decisions of templates/_preflight.tpl again, and gets its messages from there. Before an upgrade, it also
has the new image check the settings. It is part of the chart and also runs in the previous release's image.
"""

from __future__ import annotations

import base64
import contextlib
import gzip
import http.client
import json
import os
import re
import socket
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from kvorum.core.cluster_version import NEWEST

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
SCALE = Path("/etc/kvorum-scale/replicas")
HTTP_PORT = 8090
GAP = 10
"""After so many ordinals without a pod, no further pod is looked for."""
PATIENCE_S = 120
"""How long a rollback waits for a pod to spare."""
STEPS = ("none", "accept", "use", "require")
UNITS = {"m": 1e-3, "": 1, "k": 1e3} | {
    letter + binary: base**power
    for power, letter in enumerate("KMGTPE", 1)
    for binary, base in (("", 1e3), ("i", 1024))
}


def call(method: str, path: str, body: Any = None, kind: str = "json") -> Any:
    """The answer of the Kubernetes API."""
    host = os.environ["KUBERNETES_SERVICE_HOST"]
    url = f"https://{f'[{host}]' if ':' in host else host}:{os.environ['KUBERNETES_SERVICE_PORT']}{path}"
    headers = {"Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}", "Content-Type": f"application/{kind}"}
    request = urllib.request.Request(url, body and json.dumps(body).encode(), headers, method=method)
    context = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # older clusters' CAs lack extensions that Python 3.13 demands
    with urllib.request.urlopen(request, timeout=20, context=context) as answer:  # noqa: S310 - https
        return json.load(answer)


def get(path: str) -> Any:
    """An object of the Kubernetes API, or None if there is none."""
    try:
        return call("GET", path)
    except urllib.error.HTTPError as error:
        if error.code == 404:
            return None
        raise


def size(quantity: str) -> float:
    """A quantity of Kubernetes in bytes."""
    number = quantity.rstrip("mkKMGTPEi")
    return float(number) * UNITS[quantity.removeprefix(number)]


def settings_refusal(wanted: Any) -> str | None:
    """With settings that a node refuses, the rollout would stop a pod and then hang."""
    if not (settings := wanted.get("settings")):
        return None
    command = [sys.executable, "-Im", "kvorum", "check-config", "--config", "/dev/stdin"]
    environment = os.environ | settings["variables"]
    done = subprocess.run(command, input=settings["file"], env=environment, capture_output=True, text=True, check=False)
    reason = done.stderr.strip().replace("/dev/stdin", "kvorum.toml")
    return wanted["messages"]["settings"].replace("REASON", reason) if done.returncode else None


def tls_refusal(wanted: Any, live: Any) -> str | None:
    """Pods understand each other only if their steps are neighbours."""
    text = live["spec"]["template"]["metadata"].get("annotations", {}).get("kvorum.io/config", "")
    found = re.search(r'^peers = "([a-z]+)"', text, re.MULTILINE)
    running = found[1] if found and "\ncert_file = " in text else "none"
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


def version_of(address: str) -> int:
    """The cluster version that a pod reports, or 0. The request holds no secret, so the pod needs to prove nothing."""
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    plain = http.client.HTTPConnection(address, HTTP_PORT, timeout=3)
    for connection in (plain, http.client.HTTPSConnection(address, HTTP_PORT, timeout=3, context=context)):
        with (
            contextlib.closing(connection),
            contextlib.suppress(OSError, http.client.HTTPException, ValueError, KeyError),
        ):
            connection.request("GET", "/status")
            return int(json.load(connection.getresponse())["cluster_version"])
    return 0


def version_refusal(wanted: Any) -> str | None:
    """An image refuses data of a later cluster version. If no pod answers, this change may be the repair."""
    try:
        found = socket.getaddrinfo(wanted["headless"], HTTP_PORT, type=socket.SOCK_STREAM)
    except OSError:
        return None
    version = max(version_of(str(each[4][0])) for each in found)
    if version > NEWEST:
        return wanted["messages"]["version"].replace("RUNNING", str(version)).replace("NEWEST", str(NEWEST))
    return None


def statefulset_path(wanted: Any) -> str:
    """Where the API has the StatefulSet."""
    return f"/apis/apps/v1/namespaces/{wanted['namespace']}/statefulsets/{wanted['name']}"


def get_pod(wanted: Any, ordinal: int) -> Any:
    """A server's pod, or None."""
    return get(f"/api/v1/namespaces/{wanted['namespace']}/pods/{wanted['name']}-{ordinal}")


def orphans(wanted: Any) -> int:
    """How many pods a StatefulSet needs to keep those that run without one, as they do while the volumes grow."""
    count = offset = 0
    while offset < max(count, wanted["replicas"]) + GAP:
        pod = get_pod(wanted, wanted["firstOrdinal"] + offset)
        offset += 1
        if pod and not {"ownerReferences", "deletionTimestamp"} & pod["metadata"].keys():
            count = offset
    return count


def rollout_refusal(wanted: Any, live: Any) -> str | None:
    """Why the StatefulSet must not get the wanted pod template."""
    pods = {ordinal: get_pod(wanted, ordinal) for ordinal in ordinals(live)}
    return tls_refusal(wanted, live) or storage_refusal(wanted, live) or quorum_refusal(wanted, live, pods)


def check_upgrade(wanted: Any) -> str | None:
    """Why the upgrade is refused, if it is."""
    if (refusal := settings_refusal(wanted)) or not wanted["useApi"]:
        return refusal
    if live := get(statefulset_path(wanted)):
        return rollout_refusal(wanted, live) or version_refusal(wanted)
    running = orphans(wanted)
    if running not in (0, wanted["replicas"]) and not wanted["grows"]:
        return wanted["messages"]["orphans"].replace("RUNNING", str(running))
    return None


class Record:
    """Helm's record of the rollback that waits for this job."""

    def __init__(self, path: str, secret: Any) -> None:
        self._path, self._secret = path, secret
        self._release = json.loads(gzip.decompress(base64.b64decode(base64.b64decode(secret["data"]["release"]))))
        self.target = self._release["info"]["description"].removeprefix("Rollback to ")

    @classmethod
    def find(cls, wanted: Any) -> Record | None:
        """The newest record; older ones can be pending too. None if this job may not read it, or it is elsewhere."""
        for name in reversed(wanted["records"]):
            path = f"/api/v1/namespaces/{wanted['namespace']}/secrets/{name}"
            if secret := get(path):
                return cls(path, secret) if secret["metadata"]["labels"]["status"] == "pending-rollback" else None
        return None

    def undoes_failure(self) -> bool:
        """Whether the target is still the deployed revision, because no upgrade has succeeded since."""
        target = self.target.isdigit() and get(f"{self._path.rpartition('.v')[0]}.v{self.target}")
        return bool(target) and target["metadata"]["labels"]["status"] == "deployed"

    def statefulset(self, name: str) -> Any:
        """That of the target, with the changes of any post-renderer. A parent chart's objects can be large or odd."""
        import yaml  # noqa: PLC0415 - comes with the Kubernetes client; no check needs it

        texts = re.split(r"(?m)^---$", self._release["manifest"])
        objects = (yaml.safe_load(text) for text in texts if re.search(r"(?m)^kind: \W?StatefulSet", text))
        return next(each for each in objects if (each["kind"], each["metadata"]["name"]) == ("StatefulSet", name))

    def delete(self) -> None:
        """Helm leaves a refused rollback pending, which blocks every upgrade. Flux ends that by itself."""
        if all(each["manager"] != "helm-controller" for each in self._secret["metadata"].get("managedFields", [])):
            call("DELETE", self._path)


def apply(path: str, live: Any, target: Any) -> None:
    """Give the StatefulSet all of the target but its number. Write as Helm did, or its next upgrade meets conflicts."""
    (helm, *_) = (
        each for each in live["metadata"]["managedFields"] if "f:serviceName" in each["fieldsV1"].get("f:spec", {})
    )
    path += f"?fieldManager={helm['manager']}"
    before, annotations = live["metadata"]["annotations"], target["metadata"]["annotations"]
    unchanged = {"resourceVersion": live["metadata"]["resourceVersion"]}
    if helm["operation"] == "Apply":
        target["metadata"] |= unchanged
        annotations |= {key: value for key, value in before.items() if key.startswith("meta.helm.sh/")}
        target["spec"]["replicas"] = live["spec"]["replicas"]
        call("PATCH", f"{path}&force=true", target, "apply-patch+yaml")
        return
    spec = {"updateStrategy": target["spec"]["updateStrategy"]}
    if before.get("kvorum.io/pod-template") != annotations["kvorum.io/pod-template"]:
        spec["template"] = target["spec"]["template"] | {"$patch": "replace"}
        restarted = "kubectl.kubernetes.io/restartedAt"  # without it, pods that were never updated would restart
        if when := live["spec"]["template"]["metadata"]["annotations"].get(restarted):
            spec["template"]["metadata"]["annotations"][restarted] = when
    call(
        "PATCH",
        path,
        {"metadata": {"annotations": annotations, **unchanged}, "spec": spec},
        "strategic-merge-patch+json",
    )


def restore(wanted: Any, target: Any) -> bool:
    """Whether the pods go back. The failed upgrade may still be replacing one, and the quorum may need that one."""
    path, end = statefulset_path(wanted), time.monotonic() + PATIENCE_S
    while live := get(path):
        try:
            if not rollout_refusal(wanted, live):
                apply(path, live, target)
                return True
        except urllib.error.HTTPError as error:
            if error.code != http.HTTPStatus.CONFLICT:
                raise
        if time.monotonic() >= end:
            break
        time.sleep(1)
    return False


def obstacle(wanted: Any, live: Any) -> str | None:
    """Why no number of pods can return to the target."""
    if live and (refusal := tls_refusal(wanted, live) or storage_refusal(wanted, live)):
        return f"{refusal}\n\n{wanted['messages']['instead']}"
    return version_refusal(wanted)


def check_rollback(wanted: Any) -> str | None:
    """Why Helm must not apply the stored manifest. After a failed upgrade, the pods return to it all the same."""
    messages, live = wanted["messages"], None
    if wanted["useApi"]:
        live = get(statefulset_path(wanted))
        running = live["spec"]["replicas"] if live else orphans(wanted) or wanted["replicas"]
    else:
        running = int(SCALE.read_text()) if SCALE.exists() else wanted["replicas"]
    impossible = obstacle(wanted, live)
    if not impossible and running == wanted["replicas"]:
        return None
    refusal = impossible or messages["number"]
    if not (record := Record.find(wanted)):
        return f"{refusal}\n\n{messages['pending']}".replace("RUNNING", str(running))
    record.delete()
    if not impossible and record.undoes_failure() and restore(wanted, record.statefulset(wanted["name"])):
        refusal = messages["restored"]
    return refusal.replace("RUNNING", str(running)).replace("REVISION", record.target)


def main(wanted: Any) -> str | None:
    """Why the upgrade or the rollback is refused, if it is."""
    return check_rollback(wanted) if wanted["rollback"] else check_upgrade(wanted)


if __name__ == "__main__":
    WANTED = json.loads(sys.argv[1])
    try:
        sys.exit(main(WANTED))
    except OSError as problem:
        sys.exit(
            f"Nothing was changed, because the Kubernetes API could not be asked for running pods: {problem}. If a "
            "network policy blocks it, see networkPolicy.egress, apiPorts and apiTo"
            + (f"\n\n{WANTED['messages']['pending']}" if WANTED["rollback"] else "")
        )
