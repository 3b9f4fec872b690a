"""
Tells whether replies belong to the history of a snapshot.

A node checks the point of the history that a watch call names, and refuses the call if its history is another one.

Nodes before 0.8.0 know no points. But all nodes must stop before their volumes are reverted. So there the history
counts as the same if a node has run all the while.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from kvorum_client._calls.calls import Caller
    from kvorum_client._connections.connection import Connection


class History:
    """A point of one history. For old nodes, the cluster's id and the connections that are known to lead to it."""

    def __init__(self, caller: Caller, cluster_id: str | None) -> None:
        self.point = ""
        """The highest one; empty until a node has named one."""
        self._cluster_id, self._known = cluster_id, _connections(caller)

    async def goes_on(self, caller: Caller, since: float, point: str | None) -> bool:
        """
        Whether all replies so far belong to this history, which the nodes still had at the time ``since``.

        ``point`` is that of the latest reply, if it has one and its call has named a point of this history.
        """
        if not (self.point and point) and not await self._has_a_node_lasted(caller, since):
            return False
        self.point = max(self.point, point or "")
        return True

    async def _has_a_node_lasted(self, caller: Caller, since: float) -> bool:
        connections, clock = _connections(caller), asyncio.get_running_loop().time
        if connections and connections == self._known:
            return True
        asked_at = clock()
        cluster_id = (await caller.call("getStatus", {})).cluster_id
        if not any(each.heard_at > asked_at for each in self._known & _connections(caller)):
            nodes = (await caller.call("getClusterHealth", {})).cluster_health.nodes
            if cluster_id != self._cluster_id or all((node.uptime_seconds or 0) <= clock() - since for node in nodes):
                return False
        self._cluster_id, self._known = cluster_id, connections
        return True


def _connections(caller: Caller) -> set[Connection]:
    return {each for pool in caller.nodes.pools.values() for each in pool.all_connections if each.greeted}
