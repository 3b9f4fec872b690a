"""
Which cluster a client belongs to: the one that answered last at an address that the client was given. Pure.

An address that a node advertises may lead elsewhere from here: behind a tunnel, ``localhost:9090`` is another machine.
So a discovered node is used only if its status shows that cluster. Releases before 0.3.0 report no cluster id, and are
judged by their members and their log.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum_client._nodes.survey import knowledge

if TYPE_CHECKING:
    from kvorum_client.results import NodeStatus

VERSIONS_PER_S: Final = 1_000_000
"""More than any cluster commits."""

VERSIONS_APART: Final = 10**9
"""More than any node lags. Clusters formed since 0.2.0 begin at versions that are some 10**11 apart."""


class Identity:
    """What one client knows of its cluster. Times are seconds on the loop's clock."""

    def __init__(self) -> None:
        self._cluster_id: str | None = None
        self._known: NodeStatus | None = None
        """A recent status of one of its nodes."""
        self._known_at = 0.0

    def learn(self, status: NodeStatus, now: float) -> bool:
        """Take in what was said at a given address; whether it is another cluster than before, as after a restore."""
        if status.cluster_id == "":
            return False
        changed = self._is_other(status, now)
        if changed or status.cluster_id:
            self._cluster_id = status.cluster_id
        if changed or self._known is None or knowledge(status) >= knowledge(self._known):
            self._known, self._known_at = status, now
        return changed

    def follow(self, status: NodeStatus, now: float) -> None:
        """Keep up with a discovered node: those at the given addresses may be gone for good."""
        if not self.objection(status, now):
            self._known, self._known_at = status, now

    def objection(self, status: NodeStatus, now: float) -> str:
        """Why a discovered node must not be used now; empty if it may."""
        known = self._known
        if known is None:
            return "no given address has said yet which cluster this is"
        if status.cluster_id == "":
            return "it has not joined a cluster yet"
        if self._is_other(status, now):
            return "it belongs to another cluster than the given addresses"
        if status.cluster_id and self._cluster_id:
            return ""
        if 0 < status.term < known.term or status.commit_index < known.commit_index:
            return "it is behind, or belongs to another cluster"
        is_alone = [member.node_id for member in known.members] == [known.node_id] == [status.node_id]
        if is_alone and known.commit_index < VERSIONS_APART and known.endpoint != status.endpoint:
            return "nothing tells it from any other single node of release 0.1.0"
        return ""

    def _is_other(self, status: NodeStatus, now: float) -> bool:
        """Whether a node cannot be of the cluster that is known."""
        known = self._known
        if known is None:
            return False
        if status.cluster_id and self._cluster_id:
            return status.cluster_id != self._cluster_id
        reach = VERSIONS_APART + VERSIONS_PER_S * (now - self._known_at)
        if known.commit_index and status.commit_index and abs(status.commit_index - known.commit_index) > reach:
            return True
        if known.commit_index >= VERSIONS_APART or not (known.members and status.members):
            return False
        # All clusters of 0.1.0 begin at version 1.
        ours, theirs = ({member.kv_endpoint for member in each.members} for each in (known, status))
        return 2 * len(ours & theirs) < max(len(ours), len(theirs))
