"""
Finds out whether a data directory was restored from an older copy: it then holds less than it once acknowledged.

Each side remembers what the other has acknowledged, and they tell each other. A correct node never reports less than
before: applied entries are durable, and followers drop only entries that were not committed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.consensus.base import frames
from kvorum.consensus.base.frames import Position

if TYPE_CHECKING:
    import structlog

    from kvorum.consensus.consensus import Consensus
    from kvorum.core.ids import Incarnation, NodeId

DIRECTORIES_MAX: Final = 256
"""Most data directories about which this node remembers something."""


class Promises:
    """What the peers' data directories have promised, and this node's own position."""

    def __init__(self, consensus: Consensus, logger: structlog.typing.FilteringBoundLogger) -> None:
        self._entrance = consensus.entrance
        self._standing = consensus.standing
        self._logger = logger
        self.doubted: set[NodeId] = set()
        """Peers that hold less of the log than they once acknowledged."""
        self._known: dict[tuple[NodeId, Incarnation], Position] = {}

    @property
    def position(self) -> Position:
        """Where the log of this node stands."""
        machine = self._standing.machine
        return Position() if machine is None else Position(machine.term, machine.last_index)

    def applied(self, peer: NodeId, incarnation: Incarnation, index: int) -> None:
        """A peer reports what it has applied."""
        machine = self._standing.machine
        if machine is not None:
            # At most what this node knows to be committed: a forged index would keep the real peer from voting.
            self._remember(peer, incarnation, Position(0, min(index, machine.commit_index)))

    def tick(self) -> None:
        """Called a few times a second: on the leader, remember what the members have acknowledged."""
        machine = self._standing.machine
        if machine is None:
            return
        for peer, match in machine.matches().items():
            seat = machine.configuration.member(peer)
            if seat is not None and match >= machine.term_start:
                self._remember(peer, seat.incarnation, Position(machine.term, min(match, machine.commit_index)))

    def _remember(self, peer: NodeId, incarnation: Incarnation, position: Position) -> None:
        known = self._known.get((peer, incarnation), Position())
        if len(self._known) < DIRECTORIES_MAX or known != (0, 0):
            self._known[peer, incarnation] = Position(max(known.term, position.term), max(known.last, position.last))

    def told(self, peer: NodeId, incarnation: Incarnation) -> list[bytes]:
        """A frame that tells a peer this node's position, and what the peer has promised."""
        return frames.encode_position(self.position, self._known.get((peer, incarnation), Position()))

    def received(self, peer: NodeId, incarnation: Incarnation, payload: bytes) -> None:
        """The same from a peer: compare both with what is known here."""
        standing = self._standing
        held, promised = frames.decode_position(payload)
        known = self._known.get((peer, incarnation))
        if known is None or not held.lacks(known):
            self.doubted.discard(peer)
        elif peer not in self.doubted:
            self.doubted.add(peer)
            text = "the data of a peer were restored from an older copy: its votes and acknowledgements do not count"
            self._logger.error(text, peer=peer, promised=known, holds=held)
        # A leader is never in doubt: without all committed entries it would not have been elected.
        if self.position.lacks(promised) and not (standing.machine is None or standing.doubted or standing.is_leader):
            self._entrance.doubt(True)
            text = "the data of this node were restored from an older copy: it votes again once it has caught up"
            self._logger.error(text, told_by=peer, promised=promised, holds=self.position)
