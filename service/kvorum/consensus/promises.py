"""
Finds out whether a data directory was restored from an older copy: it then holds less than it once acknowledged.

Each side remembers what the other has acknowledged, and they tell each other. A correct node never reports less than
before: applied entries are durable, and followers drop only entries that were not committed.

This file has what the present process has heard. `_suspects` has what earlier processes have noted.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.consensus._suspects import Suspects
from kvorum.consensus.base import frames
from kvorum.consensus.base.frames import Position
from kvorum.core.algorithms import ALGORITHMS

if TYPE_CHECKING:
    import structlog

    from kvorum.consensus.consensus import Consensus
    from kvorum.core.ids import Incarnation, Index, NodeId
    from kvorum.core.machine import Machine

DIRECTORIES_MAX: Final = 256
"""Most data directories about which this node remembers something."""

NOTE_S: Final = 3.0
"""How often the peers' positions are noted in the data directory, if they have changed."""


class Promises:
    """What the peers' data directories have promised, and this node's own position."""

    def __init__(self, consensus: Consensus, logger: structlog.typing.FilteringBoundLogger) -> None:
        self._entrance = consensus.entrance
        self._standing = consensus.standing
        self._contacts = consensus.contacts
        self._logger = logger
        self._keeps_entries = not ALGORITHMS[consensus.settings.algorithm].warning
        """False for raftos, which replaces committed entries: its healthy nodes would pass for older copies."""
        self.suspects = Suspects(consensus, logger)
        self._note_at = 0.0
        self.waits_for = ""
        """Whom an election needs because a voter runs on an older copy, and what to do; empty if nobody."""
        self.doubted: set[NodeId] = set()
        """Peers that hold less of the log than they once acknowledged."""
        self._known: dict[tuple[NodeId, Incarnation], Position] = {}

    @property
    def position(self) -> Position:
        """This node's current term and last index, for its greeting."""
        machine = self._standing.machine
        return Position() if machine is None else Position(machine.term, machine.last_index)

    @property
    def log_end(self) -> Position:
        """This node's last entry. Its term tells a long log that ends in replaced entries from a complete one."""
        machine = self._standing.machine
        return Position() if machine is None else self._entry(machine, machine.last_index)

    def _entry(self, machine: Machine, index: Index) -> Position:
        """The term is 0 if the entry was cut from the log."""
        return Position(max(machine.term_at(index), 0) if self._keeps_entries else 0, index)

    def start(self) -> None:
        """Take up the notes of earlier processes, before any peer can ask for a vote."""
        if self._standing.machine is not None:
            self.suspects.recall(self.log_end)

    def applied(self, peer: NodeId, incarnation: Incarnation, index: int) -> None:
        """A peer holds this node's log durably up to ``index``, as far as that is committed."""
        machine = self._standing.machine
        if machine is not None:
            # At most what this node knows to be committed: a forged index would keep the real peer from voting.
            self._remember(peer, incarnation, self._entry(machine, min(index, machine.commit_index)))

    def tick(self, now: float) -> None:
        """Called a few times a second: on the leader, remember what the members have acknowledged."""
        machine = self._standing.machine
        if machine is None:
            return
        for peer, match in machine.matches().items():
            seat = machine.configuration.member(peer)
            if seat is not None and match >= machine.term_start:
                self.applied(peer, seat.incarnation, match)
        if self._standing.may_serve:
            # A majority works without these peers. One that returns on an older copy must confirm no read or write.
            for directory, noted in self.suspects.unheard.items():
                self._remember(*directory, noted)
        if now >= self._note_at:
            self._note_at = now + NOTE_S
            self.note()
        self._explain_wait(now)

    def note(self) -> None:
        """Note the peers' positions for this node's next start."""
        if self._keeps_entries:
            self.suspects.note(self._known)

    def _explain_wait(self, now: float) -> None:
        waits_for = self._awaited(now) if self._standing.leader is None else ""
        if waits_for not in ("", self.waits_for):
            self._logger.error("no leader can be elected", waits_for=waits_for)
        self.waits_for = waits_for

    def _awaited(self, now: float) -> str:
        members = self._standing.members
        voters = set(members.voters)
        absent = voters - self._contacts.reachable(now)
        copies = (voters - absent) & (self.doubted | self.suspects.on_older_copies)
        needed = members.quorum - len(voters - absent - copies)
        if not copies or not absent or needed <= 0:
            return ""
        awaited = f"any {needed} of {_named(absent)}" if needed < len(absent) else _named(absent)
        return (
            f"{awaited}, because the data of {_named(copies)} are an older copy, which may lack acknowledged "
            f"writes. Start {awaited}. If that is impossible for good, follow "
            "docs/operations/recover.md#a-volume-was-reverted"
        )

    def _remember(self, peer: NodeId, incarnation: Incarnation, position: Position) -> None:
        known = self._known.get((peer, incarnation), Position())
        if len(self._known) < DIRECTORIES_MAX or known != (0, 0):
            self._known[peer, incarnation] = Position(max(known.term, position.term), max(known.last, position.last))

    def told(self, peer: NodeId, incarnation: Incarnation) -> list[bytes]:
        """A frame that tells a peer this node's position, and what the peer has promised."""
        return frames.encode_position(self.log_end, self._known.get((peer, incarnation), Position()))

    def received(self, peer: NodeId, incarnation: Incarnation, payload: bytes) -> None:
        """The same from a peer: compare both with what is known here."""
        standing = self._standing
        held, promised = frames.decode_position(payload)
        self.suspects.showed(peer, incarnation, held)
        known = self._known.get((peer, incarnation))
        if known is None or not held.lacks(known):
            self.doubted.discard(peer)
        elif peer not in self.doubted:
            self.doubted.add(peer)
            text = "the data of a peer were restored from an older copy: its votes and acknowledgements do not count"
            self._logger.error(text, peer=peer, promised=known, holds=held)
        # A leader is never in doubt: without all committed entries it would not have been elected.
        if self.log_end.lacks(promised) and not (standing.machine is None or standing.doubted or standing.is_leader):
            self._entrance.doubt(True)
            text = "the data of this node were restored from an older copy: it votes again once it has caught up"
            self._logger.error(text, told_by=peer, promised=promised, holds=self.log_end)


def _named(node_ids: set[NodeId]) -> str:
    return " and ".join(f"node {node_id}" for node_id in sorted(node_ids))
