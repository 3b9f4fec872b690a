"""
When each peer was last heard, and what it said of itself: the ground for contact ages, health and readiness.

Ages use the real monotonic clock, so a node that was paused knows how old its knowledge is (contract section 7).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvorum.consensus.base.frames import Report
    from kvorum.consensus.sickness.judge import Vitals
    from kvorum.core.cluster import Configuration
    from kvorum.core.ids import Incarnation, Index, NodeId
    from kvorum.core.ports import Greeting

CALLS_REMEMBERED_S: Final = 5.0
"""A member that is refused calls again within 4 s (`peers.limits`)."""

LISTEN_STEP_S: Final = 0.25
"""No more of the time between two ticks counts as listening: a loop that stands still takes no call."""

VITALS_S: Final = 2.0
"""How long the vitals of a peer count. A sick one repeats them ten times a second."""


class Contacts:
    """What this node knows of its peers at first hand."""

    def __init__(self, node_id: NodeId, silent_s: float, now: float) -> None:
        self._node_id = node_id
        self.silent_s = silent_s
        """A directory that was not heard for this long is gone: another one may take its seat."""
        self.leader_heard = now
        """When a leader was last heard, or known to be this node; at first, when this process began."""
        self.caught_up = False
        """Whether this node has applied all that was committed at a moment since which it has always had a leader."""
        self._heard: dict[NodeId, float] = {}
        self.reports: dict[NodeId, Report] = {}
        self.first_commits: dict[NodeId, Index] = {}
        """The commit index in each peer's first report to this process."""
        self.greetings: dict[NodeId, Greeting] = {}
        """Of each peer that a link stands to: what it said in the handshake."""
        self._reporters: dict[NodeId, Incarnation] = {}
        """The data directory that sent each report."""
        self.vitals: dict[NodeId, tuple[float, Vitals]] = {}
        """What each peer told last, and when."""
        self.gone: set[NodeId] = set()
        """Peers whose process seems to have ended."""
        self._other_cluster = b""
        self._other_cluster_called = float("-inf")
        self.listened_s = 0.0
        """For how long peers have been able to call this process."""
        self._listened_at = now

    def listen(self, now: float) -> None:
        """Called a few times a second, once the peer port is open."""
        self.listened_s += min(now - self._listened_at, LISTEN_STEP_S)
        self._listened_at = now

    def leads(self, now: float) -> None:
        """A leader was heard, or is this node."""
        if now - self.leader_heard > self.silent_s:
            self.caught_up = False
        self.leader_heard = now

    def reported(self, peer: NodeId, incarnation: Incarnation, report: Report) -> None:
        """Keep the newest report of a peer."""
        self.reports[peer] = report
        self._reporters[peer] = incarnation

    def told(self, peer: NodeId, now: float) -> Vitals | None:
        """The vitals of a peer, if they are recent."""
        heard, vitals = self.vitals.get(peer, (now, None))
        return vitals if now - heard < VITALS_S else None

    def linked(self) -> dict[NodeId, tuple[Greeting, Report]]:
        """Peers that a link stands to, with what the data directory found there has said."""
        return {
            peer: (greeting, self.reports[peer])
            for peer, greeting in self.greetings.items()
            if self._reporters.get(peer) == greeting.incarnation
        }

    def called_from(self, cluster_id: bytes) -> None:
        """A member of another cluster, which holds data, has called this node."""
        self._other_cluster, self._other_cluster_called = cluster_id, self.listened_s

    def other_cluster(self) -> bytes | None:
        """The cluster that has this node's endpoint among its members', but not this node; None if none calls."""
        return self._other_cluster if self.listened_s - self._other_cluster_called < CALLS_REMEMBERED_S else None

    def heard(self, peer: NodeId, now: float) -> None:
        """Something came from the data directory that holds this peer's seat."""
        self._heard[peer] = now

    def age_s(self, peer: NodeId, now: float) -> float | None:
        """Seconds since the directory that holds (or held) this peer's seat was last heard, or None if never."""
        heard = self._heard.get(peer)
        return None if heard is None else max(0.0, now - heard)

    def reachable(self, now: float, within_s: float | None = None) -> frozenset[NodeId]:
        """Members heard less than so many seconds ago, by default `silent_s`; this node included."""
        bound_s = self.silent_s if within_s is None else within_s
        return frozenset(peer for peer, heard in self._heard.items() if now - heard < bound_s) | {self._node_id}

    def keep(self, peers: Iterable[NodeId]) -> None:
        """Forget everybody else, who has left."""
        kept = frozenset(peers)
        for known in (self._heard, self.reports, self.first_commits, self._reporters, self.vitals):
            for peer in [peer for peer in known if peer not in kept]:
                del known[peer]

    def quorum_age_s(self, configuration: Configuration, now: float) -> float:
        """Age of the youngest moment at which this node had heard a quorum of the voters, itself included."""
        ages = sorted(
            0.0 if voter == self._node_id else now - self._heard.get(voter, float("-inf"))
            for voter in configuration.voters
        )
        return ages[configuration.quorum - 1]
