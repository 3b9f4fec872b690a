"""
Keeps a node that is the only voter in its log from leading on an older copy of its data.

It would elect itself at once, also if others have joined since the copy was made. But nobody can change the members of
a cluster without its only voter. So if there is a newer list of members anywhere, this node's data are not the newest.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.cluster.birth import ALONE_PATIENCE_S

if TYPE_CHECKING:
    import structlog

    from kvorum.cluster.peers import Peers
    from kvorum.consensus.consensus import Consensus


class SoleVoter:
    """What `Cluster` asks about a node that may be the only voter."""

    def __init__(self, consensus: Consensus, peers: Peers, logger: structlog.typing.FilteringBoundLogger) -> None:
        self._consensus, self._peers, self._logger = consensus, peers, logger
        self.waits_for = ""
        """What this node needs before it leads; empty if it waits for nothing, or only for a moment."""

    def must_listen(self, *, asking: bool) -> bool:
        """Whether a node that has just started must not lead yet; ``asking`` for the members may be under way."""
        consensus, standing, said = self._consensus, self._consensus.standing, self.waits_for
        other, self.waits_for = consensus.contacts.other_cluster(), ""
        if not standing.is_sole_voter:
            return False
        if other is not None and standing.has_empty_log:
            self.waits_for = (
                f"the end of cluster {other.hex()}, whose members call this node: clients would use both clusters. "
                "Stop them, and start them again with empty data directories"
            )
        elif self._is_told_of_newer():
            self.waits_for = "a majority to confirm the members that a peer has named: this node's data may be too old"
        if self.waits_for not in ("", said):
            self._logger.error("the only voter of this log waits before it leads", waits_for=self.waits_for)
        return bool(self.waits_for) or asking or consensus.contacts.listened_s < ALONE_PATIENCE_S

    def has_doubts(self) -> bool:
        """Whether to ask the peers for the members: one has named newer ones, or is none here and keeps this log."""
        standing, greetings = self._consensus.standing, self._consensus.contacts.greetings
        strangers = [each for peer, each in greetings.items() if standing.members.member(peer) is None]
        same_log = any(greeting.cluster_id == standing.cluster_id for greeting in strangers)
        return standing.is_sole_voter and (same_log or self._is_told_of_newer())

    def _is_told_of_newer(self) -> bool:
        told = self._peers.told
        return told is not None and self._consensus.standing.is_outdated_by(told.index)
