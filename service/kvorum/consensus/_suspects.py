"""
Carries what peers have promised over a restart of this node (cluster/DESIGN.md#copied-volumes).

1. The node notes every few seconds how far each member has come.
2. After a start, a noted peer is a *suspect* until the peer shows that it holds as much.
3. A peer that shows less runs on an older copy. That peer stays a suspect until it has caught up with a leader: it may
   have acknowledged far more than this node has noted.

A suspect is not told to stop voting. If all volumes were reverted, the suspects' votes are needed (`raft.elections`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.consensus.base.frames import Position
from kvorum.core.machine import SuspectsChanged
from kvorum.core.peer_note import PeerNote

if TYPE_CHECKING:
    from collections.abc import Mapping

    import structlog

    from kvorum.consensus.consensus import Consensus
    from kvorum.core.ids import Incarnation, NodeId, Term

type Directory = tuple[NodeId, Incarnation]


class Suspects:
    """Compares each peer with the notes of this node's earlier processes."""

    def __init__(self, consensus: Consensus, logger: structlog.typing.FilteringBoundLogger) -> None:
        self._consensus = consensus
        self._logger = logger
        self._written = consensus.peer_notes
        self._noted: dict[Directory, Position] = {}
        """What earlier processes knew."""
        self._older_copies: set[Directory] = set()
        self._shown: dict[NodeId, tuple[Incarnation, Position]] = {}
        """The directory of each noted peer, and the end of its log, as the peer has said last."""
        self.node_ids: frozenset[NodeId] = frozenset()
        """The suspects."""

    def recall(self, own: Position) -> None:
        """Take up the notes; ``own`` is the end of this node's log."""
        for note in self._written:
            directory = note.node_id, note.incarnation
            # No node asks for more than it holds itself. So the best log of a cluster is below nobody's note.
            self._noted[directory] = Position(min(note.term, own.term), min(note.last, own.last))
            if note.is_older_copy:
                self._older_copies.add(directory)
        self._update()

    @property
    def unheard(self) -> dict[Directory, Position]:
        """The notes on peers that have shown nothing since this node's start."""
        return {directory: noted for directory, noted in self._noted.items() if directory[0] not in self._shown}

    @property
    def on_older_copies(self) -> set[NodeId]:
        """The suspects that have been heard."""
        return {peer for peer, (incarnation, _) in self._shown.items() if (peer, incarnation) in self._older_copies}

    def showed(self, peer: NodeId, incarnation: Incarnation, held: Position) -> None:
        """A peer says where its log ends."""
        if all(node_id != peer for node_id, _ in self._noted):
            return
        directory = peer, incarnation
        self._shown[peer] = incarnation, held
        noted = self._noted.get(directory, Position())
        if held.lacks(noted) and directory not in self._older_copies:
            self._older_copies.add(directory)
            text = "a peer runs on an older copy of its data: its vote counts only if all voters agree"
            self._logger.error(text, peer=peer, promised=noted, holds=held)
        self._update()

    def reported(self, peer: NodeId, term: Term) -> None:
        """A peer names its current term, right after the end of its log."""
        if peer not in self.on_older_copies:
            return
        incarnation, held = self._shown[peer]
        # A leader's own entries follow all that was committed before its election.
        has_leaders_entry = held.term == term
        if has_leaders_entry and not held.lacks(self._noted[peer, incarnation]):
            self._older_copies.remove((peer, incarnation))
            self._logger.info("a peer has caught up: its vote counts again", peer=peer)
            self._update()

    def _update(self) -> None:
        node_ids = frozenset(peer for peer, _ in self.unheard) | self.on_older_copies
        if node_ids != self.node_ids:
            self.node_ids = node_ids
            self._consensus.manager.feed(SuspectsChanged(node_ids))

    def note(self, known: Mapping[Directory, Position]) -> None:
        """Have the notes written if they have changed; ``known`` is what this process has heard."""
        members = self._consensus.standing.members
        notes = []
        for directory in sorted(self._noted.keys() | known.keys()):
            if members.seats(*directory):
                furthest = max(self._noted.get(directory, Position()), known.get(directory, Position()))
                notes.append(PeerNote(*directory, *furthest, is_older_copy=directory in self._older_copies))
        if tuple(notes) != self._written:
            self._written = tuple(notes)
            self._consensus.write_peer_notes(self._written)
