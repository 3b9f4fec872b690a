"""Finds the nodes that commands about the cluster ask: those given, and all members that these name."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NoReturn

from kvorum.cli._lookups import connector_after_lookups, is_unanswered
from kvorum.cli.output import fail, read_endpoints, usage_error
from kvorum.cli.target import Target
from kvorum.config.listening import is_loopback
from kvorum_client import (
    CertificateRefusedError,
    KvorumClient,
    NodeStatus,
    PermissionDeniedError,
    ReadTimeoutError,
    Tls,
)
from kvorum_client._connections.connection import TurnedAwayError
from kvorum_idl.endpoints import HTTP_PORT_DISTANCE, join_endpoint, split_endpoint

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from kvorum_client import KvorumError
    from kvorum_client._connections.pool import Connector

CONNECT_TIMEOUT_S: Final = 1.0
REFUSALS: Final = (PermissionDeniedError, CertificateRefusedError)
"""The errors of a node that is there, and does not serve this client."""


@dataclass(frozen=True, slots=True)
class Node:
    """One node, and its status or why it did not answer."""

    endpoint: str
    node_id: int | None
    """None if it is not known."""
    https: tuple[str, ...]
    """Possible HTTP endpoints. If a name stands for several nodes, another one may answer there."""
    answer: NodeStatus | KvorumError
    tls: Tls | None = None

    @property
    def is_crowded(self) -> bool:
        """Whether the node has said that it is at its limit of connections."""
        return not isinstance(self.answer, NodeStatus) and isinstance(self.answer.__cause__, TurnedAwayError)

    @property
    def refuses(self) -> bool:
        """Whether the node is there, and does not serve this client."""
        return isinstance(self.answer, REFUSALS) or self.is_crowded

    @property
    def cluster_id(self) -> str | None:
        """As it has said on its client port; None if it has not."""
        return self.answer.cluster_id or None if isinstance(self.answer, NodeStatus) else None


class Asked:
    """The nodes given on the command line, with their HTTP endpoints."""

    def __init__(self, target: Target) -> None:
        """End the command if the endpoints are not valid, or their numbers differ."""
        self.target, https = target, target.http_endpoints
        self.endpoints = read_endpoints(target.endpoints)
        self._given = {} if https is None else dict(zip(self.endpoints, read_endpoints(https), strict=False))
        if https is not None and len(read_endpoints(https)) != len(self.endpoints):
            usage_error("--http-endpoints must name one for each of --endpoints, in the same order")
        self._distance = HTTP_PORT_DISTANCE
        self._entries: dict[int, str] = {}
        """By node id, the given endpoint at which the node has answered."""
        for endpoint, http in self._given.items():
            self._distance = split_endpoint(endpoint)[1] - split_endpoint(http)[1]

    def https(self, *endpoints: str) -> tuple[str, ...]:
        """HTTP endpoints of these nodes: as given, or computed from the client port."""
        found = []
        for endpoint in endpoints:
            host, port = split_endpoint(endpoint)
            if endpoint in self._given:
                found.append(self._given[endpoint])
            elif 0 < port - self._distance < 1 << 16:
                found.append(join_endpoint(host, port - self._distance))
        return tuple(dict.fromkeys(found))

    async def find_nodes(self) -> list[Node]:
        """Ask the given nodes, and then every other member."""
        answers = await ask(self.target, self.endpoints, self.target.guard)
        statuses = [answer for answer in answers.values() if isinstance(answer, NodeStatus)]
        newest = newest_view(answers.values())
        members = {} if newest is None else {member.node_id: member.kv_endpoint for member in newest.members}
        there = self._entries = {status.node_id: status.endpoint for status in statuses}
        others = [endpoint for node_id, endpoint in members.items() if node_id not in there and endpoint not in answers]
        if others:
            answers |= await ask(self.target, others, self.target.guard)
        ids = {endpoint: node_id for node_id, endpoint in members.items()}
        nodes = []
        for endpoint, answer in answers.items():
            node_id = answer.node_id if isinstance(answer, NodeStatus) else ids.get(endpoint)
            own = members.get(node_id, endpoint) if node_id is not None else endpoint
            https = self.https(*filter(self._may_dial, (endpoint, own)))
            nodes.append(Node(endpoint, node_id, https, answer, self.target.tls))
        return nodes

    def route(self, node_id: int, own: str) -> str:
        """After `find_nodes`: a member's own endpoint, or its tunnel if the command may not dial that."""
        return own if self._may_dial(own) else self._entries.get(node_id, own)

    def _may_dial(self, endpoint: str) -> bool:
        """False for a member on another machine, if the given endpoints are tunnels."""
        guard, host = self.target.guard, split_endpoint(endpoint)[0]
        return guard is None or guard.may_leave or endpoint in self.endpoints or is_loopback(host)


async def ask(
    target: Target, endpoints: list[str], guard: Connector | None = None
) -> dict[str, NodeStatus | KvorumError]:
    """The status of each node, or why it did not answer; all are asked at the same time."""
    connector = await connector_after_lookups(endpoints, target.tls, guard)
    async with KvorumClient(
        endpoints, connect_timeout_s=CONNECT_TIMEOUT_S, connector=connector, tls=target.tls, token=target.token
    ) as client:
        return await client.status_all()


def running_nodes(target: Target, endpoints: list[str]) -> dict[str, NodeStatus]:
    """For a command that must not work beside a running node. It ends if a node may run, and gives no status."""
    answers = asyncio.run(ask(target, endpoints)) if endpoints else {}
    for endpoint, answer in answers.items():
        if not isinstance(answer, NodeStatus) and _may_run(answer):
            fail_in_doubt(endpoint, answer)
    return {endpoint: answer for endpoint, answer in answers.items() if isinstance(answer, NodeStatus)}


def _may_run(problem: KvorumError) -> bool:
    """Only an address that takes no connection, or a name that does not exist, counts as stopped."""
    cause = problem.__cause__
    is_there = isinstance(problem, (*REFUSALS, ReadTimeoutError)) or isinstance(cause, TurnedAwayError)
    return is_there or is_unanswered(cause)


def fail_in_doubt(place: str, problem: Exception) -> NoReturn:
    """End such a command."""
    fail(f"cannot tell whether a node still runs at {place}: {problem}. Try again, or add --force if none does")


def newest_view(answers: Iterable[NodeStatus | KvorumError]) -> NodeStatus | None:
    """The status of the node that knows most about its cluster."""
    statuses = (answer for answer in answers if isinstance(answer, NodeStatus))
    return max(
        statuses, key=lambda status: (status.leader_id is not None, status.term, status.commit_index), default=None
    )


def without_leader(nodes: Sequence[Node]) -> str:
    """The message if none of these nodes knows a leader."""
    for node in nodes:
        if node.refuses:
            return f"the leader is not known, because {node.endpoint} refuses to answer: {node.answer}"
    answered = [isinstance(node.answer, NodeStatus) for node in nodes]
    return f"no leader: {sum(answered)} of {len(answered)} nodes {'answers' if sum(answered) == 1 else 'answer'}"
