"""
Whether the given addresses lead to one cluster. Calls are held while they don't, or while that is still open. Pure.

A node that was restarted without its data and its list of nodes is a database of its own, at a member's address. A
restored cluster is new too. The two differ in what the other addresses say, so a new cluster has them asked again.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from kvorum_client._base import times

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from kvorum_client.results import NodeStatus


def objection_to(claims: Mapping[str, str | None]) -> str:
    """Given the cluster at each address: names the addresses of each, if there are several; else it is empty."""
    clusters: dict[str, list[str]] = {}
    for address, cluster in sorted(claims.items()):
        if cluster:
            clusters.setdefault(cluster, []).append(address)
    if len(clusters) < 2:
        return ""
    parts = "; ".join(f"{', '.join(addresses)} to {cluster}" for cluster, addresses in clusters.items())
    return (
        f"the given addresses belong to different clusters: {parts}. "
        "Stop a node that was started without its data and its list of nodes, or correct the addresses"
    )


class Agreement:
    """What the given addresses of one client have said. Times are seconds on the loop's clock."""

    def __init__(self, given: Collection[str]) -> None:
        self._given = frozenset(given)
        self.claims: dict[str, NodeStatus] = {}
        """The latest status at each address whose node belongs to a cluster."""
        self.awaited: set[str] = set()
        """The addresses that are still to answer or to fail."""
        self._outdated: set[str] = set()
        """The addresses that have not answered since the latest new cluster appeared."""
        self._appeared_at = -math.inf

    def heard(self, status: NodeStatus, now: float) -> None:
        """A node has said its status at a given address."""
        if status.cluster_id and status.cluster_id not in {each.cluster_id for each in self.claims.values()}:
            self.awaited, self._outdated, self._appeared_at = {*self._given}, {*self._given}, now
        self.awaited.discard(status.endpoint)
        self._outdated.discard(status.endpoint)
        if status.cluster_id:
            self.claims[status.endpoint] = status
        else:
            self.claims.pop(status.endpoint, None)

    def failed(self, endpoint: str) -> None:
        """No node answers at an address."""
        self.awaited.discard(endpoint)
        if endpoint in self.claims and not self._ran_beside_lone_node(endpoint):
            del self.claims[endpoint]

    def _ran_beside_lone_node(self, endpoint: str) -> bool:
        """Then the lone node is not the successor of this cluster, and must not get the calls during its outage."""
        own = self.claims[endpoint]
        others = [each for each in self.claims.values() if each.cluster_id != own.cluster_id]
        return endpoint not in self._outdated and len(own.members) > 1 and any(len(it.members) == 1 for it in others)

    def ask_again(self) -> None:
        """A call is refused only on fresh answers."""
        self.awaited.update(self.claims)

    @property
    def objection(self) -> str:
        """See `objection_to`."""
        return objection_to({endpoint: status.cluster_id for endpoint, status in self.claims.items()})

    @property
    def holds_until(self) -> float:
        """When calls may go on, unless a new fact comes."""
        if self.objection:
            return math.inf
        if not (self.awaited and self.claims):
            return -math.inf
        voters = {each.kv_endpoint for status in self.claims.values() for each in status.members if each.voter}
        if 2 * len(self._given & {*voters, *self.claims}) > len(self._given):
            return -math.inf  # no other cluster can have most of the addresses too
        return self._appeared_at + times.STATUS_OVERDUE_S if len(voters) > 1 else math.inf
