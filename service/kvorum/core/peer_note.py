"""What a node notes about a peer for its own next start (cluster/DESIGN.md#copied-volumes)."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from kvorum.core.ids import Incarnation, Index, NodeId, Term


class PeerNote(NamedTuple):
    """A peer's data directory has held the committed entry with this term and index."""

    node_id: NodeId
    incarnation: Incarnation
    term: Term
    last: Index
    is_older_copy: bool
    """The directory has shown less since, and has not caught up with a leader yet."""
