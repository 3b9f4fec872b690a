"""What `KvorumClient` asks single nodes about themselves and the cluster."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

from kvorum_client.errors import KvorumError
from kvorum_client.results import ClusterHealth, NodeHealth

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum_client._calls.calls import Caller
    from kvorum_client.results import NodeStatus


class Inquiries:
    """The methods of `KvorumClient` that ask single nodes for their status."""

    caller: Caller

    @property
    def endpoints(self) -> tuple[str, ...]:
        """The endpoints this client was given."""
        return self.caller.nodes.configured

    async def status(self, endpoint: str | None = None) -> NodeStatus:
        """Return the status of the node at ``endpoint``; by default of the first node that answers."""
        if endpoint is not None:
            return await self.caller.status(endpoint)
        return await self._first(self.caller.status)

    async def status_all(self) -> dict[str, NodeStatus | KvorumError]:
        """Return the status of each configured endpoint, or its error if it is unreachable. Asks all concurrently."""
        self.caller.check_process()
        endpoints = self.endpoints
        answers = await asyncio.gather(*(self._status_or_error(endpoint) for endpoint in endpoints))
        return dict(zip(endpoints, answers, strict=True))

    async def _status_or_error(self, endpoint: str) -> NodeStatus | KvorumError:
        try:
            return await self.caller.status(endpoint)
        except KvorumError as problem:
            return problem

    async def cluster_health(self, endpoint: str | None = None) -> ClusterHealth:
        """Return the cluster's health as the node at ``endpoint`` sees it; by default the first node that answers."""
        if endpoint is None:
            return await self._first(self._health)
        return await self._health(endpoint)

    async def _health(self, endpoint: str) -> ClusterHealth:
        reply = await self.caller.call_node(endpoint, "getClusterHealth", {}, self.caller.settings.status_timeout_s)
        health = reply.cluster_health
        return ClusterHealth(
            nodes=tuple(_node_health(node) for node in health.nodes),
            healthy_nodes_count=health.healthy_nodes_count,
            total_nodes_count=health.total_nodes_count,
            leader=None if health.leader is None else _node_health(health.leader),
            cluster_status=health.cluster_status,
            current_term=health.current_term,
        )

    async def _first[T](self, ask: Callable[[str], Awaitable[T]]) -> T:
        problem: KvorumError | None = None
        leader = self.caller.nodes.leader
        for endpoint in sorted(self.caller.nodes.pools, key=lambda known: known != leader):
            try:
                return await ask(endpoint)
            except KvorumError as failure:
                problem = failure
        assert problem is not None, "a client has at least one endpoint"
        raise problem


def _node_health(node: Any) -> NodeHealth:
    return NodeHealth(
        node_id=node.node_id,
        endpoint=node.endpoint,
        status=node.status,
        is_leader=node.is_leader,
        last_seen_timestamp=node.last_seen_timestamp,
        term=node.term,
        uptime_seconds=node.uptime_seconds,
    )
