"""Identity of a node as a pod of a StatefulSet, and the names of its peers. Names are computed, never looked up."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass

from kvorum.core.cluster import Member
from kvorum_idl.endpoints import join_endpoint


@dataclass(frozen=True, slots=True)
class Pod:
    """
    One pod; the other pods of the set differ only in their ordinal.

    Only names are stored or sent to others, because the addresses of pods change.
    """

    statefulset: str
    ordinal: int
    service: str
    """The headless Service that gives each pod its name."""
    namespace: str
    cluster_domain: str
    client_port: int
    peer_port: int
    ip: str | None = None
    """Address of this pod; used only in the leader's EndpointSlice."""

    @property
    def name(self) -> str:
        """Name of this pod."""
        return self.name_of(self.ordinal)

    def name_of(self, ordinal: int) -> str:
        """Name of any pod of the set."""
        return f"{self.statefulset}-{ordinal}"

    @property
    def service_host(self) -> str:
        """The name of the headless Service in the DNS, without the dot that ends it: all pods that run now."""
        return f"{self.service}.{self.namespace}.svc.{self.cluster_domain}"

    def host(self, ordinal: int) -> str:
        """DNS name of a pod, without the final dot."""
        return f"{self.name_of(ordinal)}.{self.service_host}"

    def member(self, ordinal: int) -> Member:
        """
        A pod as a member of the cluster; its ordinal is its node id.

        The name in the peer endpoint ends in a dot, so that the resolver does not try its search list first.
        """
        host = self.host(ordinal)
        return Member(
            ordinal, join_endpoint(host, self.client_port), join_endpoint(f"{host}.", self.peer_port), voter=True
        )

    @property
    def birth_id(self) -> bytes:
        """
        Equal for all pods of one StatefulSet, whatever its size.

        Pods without a cluster recognise each other by it.
        """
        spelt = f"{self.statefulset}.{self.service}.{self.namespace}.{self.cluster_domain}"
        return hashlib.sha256(b"kvorum listed pods" + spelt.encode()).digest()[:16]
