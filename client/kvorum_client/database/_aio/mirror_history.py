"""
Tells whether replies belong to the history of a snapshot.

Nodes whose volumes were reverted use versions and terms a second time, so neither tells. But all nodes must stop for
that. So the history is the same if a node has run all the while.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from kvorum_client._calls.calls import Caller
    from kvorum_client._connections.connection import Connection


class History:
    """The id of a cluster, and the connections that are known to lead to one history of it."""

    def __init__(self, caller: Caller, cluster_id: str | None) -> None:
        self._cluster_id, self._known = cluster_id, _connections(caller)

    async def goes_on(self, caller: Caller, since: float) -> bool:
        """Whether all replies so far belong to this history, which the nodes still had at the time ``since``."""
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
