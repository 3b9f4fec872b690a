"""Values that calls return: plain, frozen, free of Thrift."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, NamedTuple


class KeyValue(NamedTuple):
    """One pair of a range."""

    key: bytes
    value: bytes


class WatchRange(NamedTuple):
    """Keys with begin <= key < end of one family; ``end`` None is no upper bound, ``family`` None the default one."""

    begin: bytes = b""
    end: bytes | None = None
    family: str | None = None


class WatchEvent(NamedTuple):
    """What one commit did to one key, or to a whole range of keys."""

    version: int
    """Of the commit; all its events have the same."""
    type: str
    """
    ``set``, ``delete``, or ``clear``: all keys from ``key`` up to but without ``end`` are deleted, in the whole range
    that was cleared, also outside what is watched.
    """
    family: str
    """``default`` for the default one."""
    key: bytes
    value: bytes | None = None
    """What was written, if it is a ``set``."""
    end: bytes | None = None
    """For ``clear``; None is the end of the family."""
    expired: bool = False
    """Nobody deleted the key: its lease or its time had ended."""


class LeaseInfo(NamedTuple):
    """One lease of a cluster."""

    lease_id: int
    ttl_s: float
    """Its whole time to live, not what is left of it."""
    keys: int
    """Bound to it; may count some that somebody has written since."""


@dataclass(frozen=True, slots=True)
class Member:
    """One configured member, as the answering node knows it."""

    node_id: int
    kv_endpoint: str
    peer_endpoint: str | None
    voter: bool
    last_contact_ms: int | None
    """Age of the last contact as seen there; None if never."""
    sickness: str | None = None
    """See `NodeStatus.sickness`."""
    aside: bool = False
    """See `NodeStatus.aside`."""


@dataclass(frozen=True, slots=True)
class NodeStatus:
    """What one node says of itself."""

    endpoint: str
    """The endpoint that was asked."""
    node_id: int
    role: str
    """``leader``, ``follower``, ``candidate`` or ``learner``."""
    term: int
    leader_id: int | None
    leader_endpoint: str | None
    commit_index: int
    applied_index: int
    low_watermark: int
    members: tuple[Member, ...]
    server_version: str
    uptime_seconds: int
    cluster_id: str | None = None
    """Empty while the node belongs to no cluster; None from releases before 0.3.0."""
    cluster_version: int = 0
    """What all members can do, as far as this node has applied it; 0 from releases before 0.3.0."""
    sickness: str | None = None
    """What makes the node slower than its peers: ``disk``, ``full``, ``store``, ``cpu`` or ``network``."""
    aside: bool = False
    """Whether the node has stepped aside: it is sick, and leaves its work to a healthy majority."""


def node_status(endpoint: str, reply: Any) -> NodeStatus:
    """Read a reply to getStatus."""
    return NodeStatus(
        endpoint=endpoint,
        node_id=reply.node_id or 0,
        role=reply.role or "unknown",
        term=reply.term or 0,
        leader_id=reply.leader_id,
        leader_endpoint=reply.leader_endpoint,
        commit_index=reply.commit_index or 0,
        applied_index=reply.applied_index or 0,
        low_watermark=reply.low_watermark or 0,
        members=_members(reply),
        server_version=reply.server_version or "",
        uptime_seconds=reply.uptime_seconds or 0,
        cluster_id=reply.cluster_id,
        cluster_version=reply.cluster_version or 0,
        sickness=reply.sickness,
        aside=bool(reply.aside),
    )


def _members(reply: Any) -> tuple[Member, ...]:
    return tuple(
        Member(m.node_id, m.kv_endpoint, m.peer_endpoint, m.voter, m.last_contact_ms, m.sickness, bool(m.aside))
        for m in reply.members or ()
    )


@dataclass(frozen=True, slots=True)
class NodeHealth:
    """One member in a health report."""

    node_id: int
    endpoint: str
    status: str
    """``healthy``, ``degraded``, ``unreachable`` or ``unknown``."""
    is_leader: bool
    last_seen_timestamp: int
    """Unix seconds of the last contact."""
    term: int
    uptime_seconds: int | None


@dataclass(frozen=True, slots=True)
class ClusterHealth:
    """The cluster as one node sees it."""

    nodes: tuple[NodeHealth, ...]
    healthy_nodes_count: int
    total_nodes_count: int
    leader: NodeHealth | None
    cluster_status: str
    """``healthy``: all members; ``degraded``: a majority; ``unhealthy``: no majority."""
    current_term: int
