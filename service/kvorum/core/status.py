"""What a node knows of itself and its peers, as plain values for getStatus, diagnostics and metrics."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from kvorum.core.ids import Index, NodeId, Term


class Health:
    """Status strings of contract section 7."""

    HEALTHY = "healthy"
    DEGRADED = "degraded"
    UNREACHABLE = "unreachable"
    UNKNOWN = "unknown"


class Sickness:
    """What makes a node slower than its peers."""

    DISK = "disk"
    """Its log is slow or hangs."""
    FULL = "full"
    STORE = "store"
    """Reads or applies are slow."""
    CPU = "cpu"
    """Its loop is starved."""
    NETWORK = "network"
    """Its links are slow or cut."""
    ALL = (DISK, FULL, STORE, CPU, NETWORK)
    """The reasons for which a node measures its waits."""
    DAMAGED = "damaged"
    """It has found damage in its files. This sickness passes only if a failed read was the cause."""


@dataclass(frozen=True, slots=True)
class MemberStatus:
    """One configured member as seen from the answering node (contract section 7, NodeStatus and MemberInfo)."""

    node_id: NodeId
    client_endpoint: str
    peer_endpoint: str
    voter: bool
    health: str
    is_leader: bool
    term: Term
    last_contact_age_s: float | None
    """Seconds since anything was last heard from it; 0 for the node itself, None if never."""
    uptime_s: float | None
    """Its own process age if learned, else None."""
    sickness: str | None = None
    aside: bool = False
    """Both as in `NodeReport`, as far as the answering node knows them."""


@dataclass(frozen=True, slots=True)
class NodeReport:
    """The answering node about itself and the configuration in force, members ascending by id."""

    node_id: NodeId
    role: str
    term: Term
    leader_id: NodeId | None
    leader_endpoint: str | None
    commit_index: Index
    applied_index: Index
    low_watermark: Index
    uptime_s: float
    members: tuple[MemberStatus, ...]
    cluster_id: bytes | None = None
    """None while it belongs to no cluster."""
    sickness: str | None = None
    """One of `Sickness`; None for a healthy node."""
    aside: bool = False
    """It has stepped aside: it leaves its work to a healthy majority."""
