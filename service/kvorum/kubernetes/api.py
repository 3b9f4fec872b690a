"""What a node asks of the Kubernetes API as a pod of a StatefulSet: a few operations on named objects."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

from kvorum.core.life import CLUSTER_ID_BYTES, formed_by
from kvorum.kubernetes._turns import PodState
from kvorum.kubernetes.client import Client, Failure, Reason
from kvorum.kubernetes.decision import GONE, Intent
from kvorum.status.placement import MACHINE, ZONE

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping
    from pathlib import Path

    from kvorum.config.pod import Pod
    from kvorum.core.ids import NodeId, Term

CLUSTER_ID_KEY: Final = "cluster_id"
MEMBERS_KEY: Final = "members"
TERM_ANNOTATION: Final = "kvorum.io/leader-term"
CLUSTER_ANNOTATION: Final = "kvorum.io/cluster-id"
_ZONE_LABEL: Final = "topology.kubernetes.io/zone"
"""Kubernetes 1.35 and later copy this label from the machine to the pod."""


class KubernetesApi(Client):
    """The operations of `scaler`."""

    def __init__(self, namespace: str, statefulset: str, *, kubeconfig: Path | None = None) -> None:
        """As for a `Client`; ``statefulset`` is the pod's own."""
        super().__init__(namespace, kubeconfig=kubeconfig)
        self._statefulset = statefulset

    async def read_statefulset(self) -> Intent | Failure:
        """How many pods are wanted; `GONE` only if the API server says that there is no such StatefulSet."""
        path = self._path("statefulsets", self._statefulset, "apis/apps/v1")
        return await self._call(lambda: GONE if (found := self._find(path)) is None else _intent(found))

    async def read_pod_absent(self, name: str) -> bool | Failure:
        """Whether there is no pod of this name. A pod that is being deleted still exists."""
        return await self._call(lambda: self._find(self._path("pods", name)) is None)

    async def read_pod_state(self, name: str) -> PodState | Failure:
        """Whether a pod serves, and when it was deleted."""
        return await self._call(lambda: _pod_state(self._find(self._path("pods", name))))

    async def read_pod_places(self, name: str) -> dict[str, str] | Failure:
        """The machine and the zone of a pod, as far as the pod names them. A missing pod names neither."""
        return await self._call(lambda: _places(self._find(self._path("pods", name)) or {}))

    async def claim_record(
        self,
        name: str,
        cluster_id: bytes,
        recorder: str,
        *,
        members: Iterable[NodeId] = (),
        empty: Collection[NodeId] | None = None,
    ) -> bytes | Failure:
        """
        Write a cluster's id into the genesis record, unless it names another cluster (cluster/DESIGN.md#bootstrap).

        An id that the same data directory has claimed before is replaced. The write fails if somebody else changes the
        record at the same time.

        Args:
            name: Of the ConfigMap.
            cluster_id: What it is to hold.
            recorder: The pod that asks.
            members: Of that cluster, once it runs.
            empty: For a restore: pods without data. Another cluster is replaced if all its members are among them.

        Returns:
            The id that the record holds now.
        """

        def claim() -> bytes:
            path = self._path("configmaps", name)
            document = self._request("GET", path)
            data = document.get("data") or {}
            held = bytes.fromhex(data.get(CLUSTER_ID_KEY) or "")
            if held and len(held) != CLUSTER_ID_BYTES:
                msg = f"{CLUSTER_ID_KEY} must be {2 * CLUSTER_ID_BYTES} hexadecimal digits, or absent"
                raise ValueError(msg)
            lost = empty is not None and set(data.get(MEMBERS_KEY, "").split()) <= set(map(str, empty))
            if held and formed_by(held) != formed_by(cluster_id) and not lost:
                return held
            wanted = {} if held == cluster_id else {CLUSTER_ID_KEY: cluster_id.hex(), "recorded_by": recorder}
            if ordinals := " ".join(map(str, sorted(members))):
                wanted[MEMBERS_KEY] = ordinals
            if data | wanted != data:
                self._request("PUT", path, {**document, "data": data | wanted})
            return cluster_id

        return await self._call(claim)

    async def write_leader_slice(self, name: str, pod: Pod, term: Term, cluster_id: bytes) -> bool | Failure:
        """
        Point the leader's EndpointSlice to this pod.

        A slice that was written in a later term stays as it is, and a write fails if somebody else writes at the same
        time. So a leader that was cut off cannot overwrite its successor. Terms of an earlier cluster do not count.
        Clients that follow an outdated slice are refused by the node.

        Returns:
            Whether the slice had to be changed.
        """

        def write() -> bool:
            path = self._path("endpointslices", name, "apis/discovery.k8s.io/v1")
            document = self._request("GET", path)
            known = document["metadata"].get("annotations") or {}
            spelt = str(known.get(TERM_ANNOTATION, "0"))
            same = known.get(CLUSTER_ANNOTATION, cluster_id.hex()) == cluster_id.hex()
            if same and spelt.isascii() and spelt.isdigit() and int(spelt) > term:
                raise Failure(Reason.CONFLICT, f"term {spelt} stands there: this node leads no more")
            annotations = {**known, TERM_ANNOTATION: str(term), CLUSTER_ANNOTATION: cluster_id.hex()}
            endpoint = {
                "addresses": [pod.ip],
                "conditions": {"ready": True, "serving": True, "terminating": False},
                "targetRef": {"kind": "Pod", "name": pod.name, "namespace": pod.namespace},
            }
            wanted = {
                **document,
                "metadata": {**document["metadata"], "annotations": annotations},
                "endpoints": [endpoint],
                "ports": document.get("ports") or [{"name": "client", "port": pod.client_port, "protocol": "TCP"}],
            }
            if wanted != document:
                self._request("PUT", path, wanted)
            return wanted != document

        return await self._call(write)

    async def emit_event(self, event: Mapping[str, Any]) -> dict[str, Any] | Failure:
        """Create an Event, for ``kubectl describe``."""
        return await self._call(lambda: self._request("POST", self._path("events"), event))


def _pod_state(pod: Mapping[str, Any] | None) -> PodState:
    if pod is None:
        return PodState()
    metadata = pod["metadata"]
    uid = metadata.get("uid")
    if end_of_grace := metadata.get("deletionTimestamp"):
        killed_at = datetime.fromisoformat(end_of_grace).timestamp()
        grace_s = int(metadata.get("deletionGracePeriodSeconds") or 0)
        return PodState(deleted_at=killed_at - grace_s, killed_at=killed_at, uid=uid)
    conditions = dict(pod.get("status") or {}).get("conditions") or []
    return PodState(serves=any((each["type"], each["status"]) == ("Ready", "True") for each in conditions), uid=uid)


def _places(pod: Mapping[str, Any]) -> dict[str, str]:
    labels = dict(pod.get("metadata", {})).get("labels") or {}
    found = {MACHINE: dict(pod.get("spec", {})).get("nodeName"), ZONE: dict(labels).get(_ZONE_LABEL)}
    return {domain: str(name) for domain, name in found.items() if name}


def _intent(document: Mapping[str, Any]) -> Intent:
    metadata, spec, status = document["metadata"], document["spec"], document.get("status") or {}
    replicas = spec.get("replicas")
    return Intent(
        replicas=1 if replicas is None else int(replicas),  # the API server's own default
        first_ordinal=int((spec.get("ordinals") or {}).get("start") or 0),
        deleting=metadata.get("deletionTimestamp") is not None,
        settled=int(status.get("observedGeneration") or 0) >= int(metadata["generation"]),
        uid=str(metadata["uid"]),
    )
