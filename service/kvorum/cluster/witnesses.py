"""
The nodes' side of a quorum round that a client makes itself (cluster/DESIGN.md#one-round-trip).

A follower tells clients its *mark*: its process and its term. A request names the marks of some followers, its
*witnesses*. The client asks those followers again during the call, so the leader need not ask them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kvorum.consensus.consensus import Consensus
    from kvorum.core.cluster import Configuration
    from kvorum.core.ids import NodeId, Term
    from kvorum.core.ports import Greeting

_MARK: Final = b"(%x.%x)"
"""Of a process and a term."""

MARKS_BYTES_MAX: Final = 1024
"""Enough for more than twenty witnesses. A request with more bytes gets the leader's own round."""


def are_a_quorum(
    marks: bytes,
    leader: NodeId,
    term: Term,
    members: Configuration,
    links: Mapping[NodeId, Greeting],
    trusted: Mapping[NodeId, int | None],
) -> bool:
    """Whether the leader and these witnesses are a majority of the voters. Each counts as its heartbeats would."""
    count = 0
    for member in members.members:
        if not member.voter:
            continue
        if member.node_id == leader:
            count += 1
        elif (link := links.get(member.node_id)) is not None and _MARK % (link.process, term) in marks:
            count += link.incarnation == member.incarnation and trusted.get(member.node_id) == link.process
    return count >= members.quorum


class Witnesses:
    """A node's side of the quorum rounds that clients make themselves, which spare the leader its own round."""

    def __init__(self, consensus: Consensus, trusted: Mapping[NodeId, int | None]) -> None:
        """``trusted`` are the processes of peers that have shown that their volume is no older copy."""
        self._standing = consensus.standing
        self._process = consensus.nonce
        self._links = consensus.contacts.greetings
        self._is_current = consensus.timekeeper.is_current
        self._trusted = trusted

    def own_mark(self) -> bytes:
        """Empty if this node can be no witness."""
        standing = self._standing
        machine = standing.machine
        if machine is None or standing.leader is None or standing.doubted:
            return b""
        return _MARK % (self._process, machine.term)

    def spare_the_round(self, marks: bytes, now: float) -> bool:
        """Whether this node may answer at once what it would answer after a quorum round."""
        standing = self._standing
        machine = standing.machine
        if machine is None or len(marks) > MARKS_BYTES_MAX or not standing.takes_requests:
            return False
        # Safety: a follower may have applied and acknowledged a commit before the leader shows it.
        shows_all = self._is_current(now) and standing.applied_index >= machine.commit_index
        return shows_all and are_a_quorum(
            marks, standing.node_id, machine.term, machine.configuration, self._links, self._trusted
        )
