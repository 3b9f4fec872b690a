"""
Which cluster a client belongs to: the one that answered last at an address that the client was given. Pure.

An address that a node advertises may lead elsewhere from here: behind a tunnel, ``localhost:9090`` is another machine.
So a discovered node is used only if its status shows that cluster.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from kvorum_client.results import NodeStatus


class Identity:
    """What one client knows of its cluster."""

    def __init__(self) -> None:
        self.cluster_id: str | None = None

    def learn(self, status: NodeStatus) -> bool:
        """Take in what was said at a given address; whether it is another cluster than before, as after a restore."""
        before, self.cluster_id = self.cluster_id, status.cluster_id or self.cluster_id
        return before not in (None, self.cluster_id)

    def objection(self, status: NodeStatus) -> str:
        """Why a discovered node must not be used now; empty if it may."""
        if self.cluster_id is None:
            return "no given address has said yet which cluster this is"
        if not status.cluster_id:
            return "it has not joined a cluster yet"
        if status.cluster_id != self.cluster_id:
            return "it belongs to another cluster than the given addresses"
        return ""
