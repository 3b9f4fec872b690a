"""Values that calls return: plain, frozen, free of Thrift."""

from __future__ import annotations

import dataclasses
from dataclasses import dataclass
from typing import Any, NamedTuple


def _reads_older_pickles[Class: type](cls: Class) -> Class:
    """A frozen dataclass with slots pickles a list of its fields. Newer fields must come last, and have defaults."""

    def set_state(self: Any, values: list[Any]) -> None:
        for position, field in enumerate(dataclasses.fields(self)):
            object.__setattr__(self, field.name, values[position] if position < len(values) else field.default)

    cls.__setstate__ = set_state  # type: ignore[attr-defined]  # `dataclass` would hide an inherited method
    return cls


class KeyValue(NamedTuple):
    """A key and its value, as a range read returns them."""

    key: bytes
    value: bytes


class WatchRange(NamedTuple):
    """A range to watch: begin <= key < end. ``end=None`` is unbounded, and ``family=None`` is the default family."""

    begin: bytes = b""
    end: bytes | None = None
    family: str | None = None


class WatchEvent(NamedTuple):
    """What one commit did to one key, or to a whole range of keys."""

    version: int
    """The version of the commit, which all events of that commit share."""
    type: str
    """
    The kind of change: ``set``, ``delete`` or ``clear``.

    ``clear`` deletes the keys from ``key`` up to, but excluding, ``end``. That range may exceed the watched one.
    """
    family: str
    """The column family of the key; ``default`` for the default family."""
    key: bytes
    value: bytes | None = None
    """The new value for a ``set``; otherwise None."""
    end: bytes | None = None
    """The exclusive end of the range of a ``clear``; None is the end of the column family."""
    expired: bool = False
    """True if the key was deleted because its TTL or its lease ended."""


class LeaseInfo(NamedTuple):
    """One lease of a cluster."""

    lease_id: int
    ttl_s: float
    """The lease's full time to live in seconds, not the remaining time."""
    keys: int
    """The number of keys attached to the lease. It may include keys that were overwritten since."""


@_reads_older_pickles
@dataclass(frozen=True, slots=True)
class Member:
    """One configured member, as the answering node knows it."""

    node_id: int
    kv_endpoint: str
    peer_endpoint: str | None
    voter: bool
    last_contact_ms: int | None
    """Milliseconds since the answering node last heard from this member; None if it never has."""
    sickness: str | None = None
    """What makes the member slower than its peers, or None; `NodeStatus.sickness` lists the values."""
    aside: bool = False
    """Whether the member has stepped aside: it is sick, and leaves its work to a healthy majority."""


class _Marked:
    """A status also carries its node's mark as a witness. The mark is no field, because programs print those."""

    __slots__ = ("_witness_mark",)


@_reads_older_pickles
@dataclass(frozen=True, slots=True)
class NodeStatus(_Marked):
    """The status of one node, as that node reports it."""

    endpoint: str
    """The endpoint that was asked."""
    node_id: int
    role: str
    """The node's Raft role: ``leader``, ``follower``, ``candidate`` or ``learner``."""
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
    """The id of the node's cluster; empty while the node belongs to none."""
    cluster_version: int = 0
    """The feature level that all members support, as this node has applied it."""
    sickness: str | None = None
    """Why the node is sick: ``disk``, ``full``, ``store``, ``cpu``, ``network`` or ``damaged``."""
    aside: bool = False
    """Whether the node has stepped aside: it is sick, and leaves its work to a healthy majority."""
    store_full: str | None = None
    """The limit that the node's store has reached: ``quota`` or ``disk``."""


def node_status(endpoint: str, reply: Any) -> NodeStatus:
    """Read a reply to getStatus."""
    status = NodeStatus(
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
        store_full=reply.store_full,
    )
    object.__setattr__(status, "_witness_mark", reply.witness_mark)
    return status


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
    """The member's health: ``healthy``, ``degraded``, ``unreachable`` or ``unknown``."""
    is_leader: bool
    last_seen_timestamp: int
    """Unix seconds of the last contact."""
    term: int
    uptime_seconds: int | None


@dataclass(frozen=True, slots=True)
class ClusterHealth:
    """The health of the cluster, as one node sees it."""

    nodes: tuple[NodeHealth, ...]
    healthy_nodes_count: int
    total_nodes_count: int
    leader: NodeHealth | None
    cluster_status: str
    """``healthy`` if all members are healthy, ``degraded`` if only a majority is, and otherwise ``unhealthy``."""
    current_term: int
