"""
Handles the links to peers: which nodes may connect, what nodes report to each other, and which peers to dial.

Every node reports to every peer, once per health check interval and on each new link. Other frames count only if they
come from the data directory that is the member, and if that directory keeps the log of the same cluster.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.consensus.base import frames
from kvorum.consensus.promises import Promises
from kvorum.consensus.upkeep.versions import age_flaw, release_flaw
from kvorum.core.cluster import Configuration
from kvorum.core.cluster_version import NEWEST
from kvorum.core.errors import RemoteError
from kvorum.core.machine import Role
from kvorum.core.ports import Greeting

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    import structlog

    from kvorum.cluster.birth import Birth
    from kvorum.consensus.consensus import Consensus
    from kvorum.core.ids import Incarnation, Index, NodeId
    from kvorum.core.ports import PeerLinks

HASTY_REPORT_S: Final = 0.1
"""Interval of reports while there is no leader or this node leaves, so that forming a cluster takes only a moment."""

LEAVING_LINK_S: Final = 5.0
"""A removed member keeps its link for this long, so that it learns of its removal."""

PEERS_MAX: Final = 256
"""Most peers about which this node remembers something."""

_NO_CLUSTER: Final = bytes(16)
_VITALS: Final = (frames.VITALS, frames.VITALS_REPLY)

REFUSAL_S: Final = 10.0
"""A peer that refuses this node is asked again every second: what it has not repeated for so long counts no more."""


class Peers:
    """`core.ports.PeerHandler` of a node; see the module text."""

    def __init__(
        self,
        consensus: Consensus,
        links: PeerLinks | None,
        birth: Birth,
        logger: structlog.typing.FilteringBoundLogger,
    ) -> None:
        self._consensus = consensus
        self._standing = consensus.standing
        self._links = links
        self._birth = birth
        self._logger = logger
        self.handlers: dict[int, Callable[[NodeId, bytes], None]] = {}
        """Handlers by kind, for frames that belong neither to the log nor to this file."""
        self.serve_members: Callable[[], AsyncIterator[bytes]] = _nothing
        """Answers a peer that asks for the membership."""
        self.streams: dict[bytes, Callable[[bytes], AsyncIterator[bytes]]] = {}
        """Further streams for members, by the first line of their request. A second line is the argument."""
        self.leaving = False
        """This node wants to be removed: its reports say so, and the leader removes it."""
        self._refusals: dict[NodeId, tuple[str, float]] = {}
        """Why peers refused this node last, and when."""
        self.dropped_total = 0
        """Dropped frames that no correct peer sends."""
        self.configurations_total = 0
        """Configurations that became committed while this process ran."""
        self._processes: dict[NodeId, int] = {}
        """The process that last connected as each peer."""
        self._clusters: dict[NodeId, bytes] = {}
        """The cluster whose log each peer keeps, as it said last."""
        self.promises = Promises(consensus, logger)
        self.trusted: dict[NodeId, int | None] = {}
        """The process of each peer that has shown that it holds what its data directory has promised."""
        self.told: frames.Members | None = None
        """The newest committed configuration that a peer has reported and that is not in this node's log yet."""
        self._hosts = Configuration(())
        """Members of a cluster that may add this empty node; their leader may be missing in this node's list."""
        self._committed: Index = -1
        self._members = self._standing.members
        self._removed: dict[NodeId, tuple[str, float]] = {}
        """Endpoints of members that were just removed, and until when they are still dialled."""
        self._dialled: dict[NodeId, str] = {}
        self._reported_at = float("-inf")
        self._readiness_told: tuple[bool, int | None, int] = False, None, 0

    # --- core.ports.PeerHandler ---

    def greet(self) -> Greeting:
        """What this node says about itself in every handshake."""
        consensus, standing = self._consensus, self._standing
        own = standing.members.member(standing.node_id) or self._birth.listed.members.member(standing.node_id)
        assert own is not None, "a node is listed itself"
        return Greeting(
            cluster_id=standing.cluster_id or _NO_CLUSTER,
            birth_id=self._birth.listed.birth_id,
            node_id=standing.node_id,
            incarnation=standing.incarnation,
            client_endpoint=own.client_endpoint,
            version=consensus.settings.version,
            position=self.promises.position,
            process=consensus.nonce,
            applies=NEWEST,
            allows=consensus.settings.cluster_version_max,
            algorithm=consensus.settings.algorithm,
        )

    def admit(self, greeting: Greeting, *, stream: bool = False) -> str | None:
        """Refuse nodes of another cluster, with another list of nodes, or with the id of a member that is up."""
        standing = self._standing
        peer, theirs = greeting.node_id, greeting.cluster_id
        if any(theirs) and theirs != standing.cluster_id and not greeting.holds_nothing:
            self._called_from(theirs)
        if (flaw := age_flaw(greeting) or self._flaw_of_settings(greeting)) is not None:
            return flaw
        if standing.removed:
            return standing.exclusion
        own = standing.cluster_id
        if not any(theirs) and own is None and greeting.birth_id != self._birth.listed.birth_id:
            return (
                "nodes without data form a cluster only with the same list of nodes and the same release: its "
                "replica_endpoints, [consensus] endpoints, StatefulSet or release differ"
            )
        if any(theirs) and own not in (None, theirs) and not (standing.holds_nothing or greeting.holds_nothing):
            known = own.hex() if own else "none"
            return f"node {peer} belongs to cluster {theirs.hex()}, node {standing.node_id} to {known}"
        if (flaw := release_flaw(greeting, standing.cluster_version)) is not None:
            return flaw
        if not stream:
            if len(self._clusters) >= PEERS_MAX and peer not in self._clusters and peer not in self._dialled:
                return f"{PEERS_MAX} nodes have called already, and node {peer} is no member"
            if (conflict := self._seat_conflict(greeting)) is not None:
                return conflict
            self._processes[peer] = greeting.process
            self._clusters[peer] = theirs
        return None

    def _flaw_of_settings(self, greeting: Greeting) -> str | None:
        peer, own, algorithm = greeting.node_id, self._standing.node_id, self._consensus.settings.algorithm
        if peer == own:
            return f"two nodes have the node id {peer}: start each with its own --node-id"
        if greeting.algorithm != algorithm:
            return (
                f"node {peer} runs [consensus] algorithm = {greeting.algorithm}, node {own} runs {algorithm}; "
                "all nodes of a cluster run the same"
            )
        return None

    def _called_from(self, cluster_id: bytes) -> None:
        """
        A member of another cluster talks to this node. Members call only whom their configuration names.

        An empty node forms no cluster then. One that has formed its own cannot be undone by a caller who may lie.
        """
        if not self._standing.holds_nothing and self._consensus.contacts.other_cluster() != cluster_id:
            text = "members of another cluster call this node: two clusters may serve clients behind one list of nodes"
            self._logger.error(text, other_cluster=cluster_id.hex())
        self._consensus.contacts.called_from(cluster_id)

    def _seat_conflict(self, greeting: Greeting) -> str | None:
        """Why a node may not connect as a member that is up: it would break the links of the real one."""
        contacts, now, peer = self._consensus.contacts, self._consensus.clock(), greeting.node_id
        seat, found = self._standing.members.member(peer), contacts.greetings.get(peer)
        if seat is None or peer not in contacts.reachable(now):
            return None
        if seat.incarnation not in (0, greeting.incarnation):
            why = "two nodes were started with the same id, or its disk was replaced a moment ago"
        elif found is not None and (found.incarnation, found.process) != (greeting.incarnation, greeting.process):
            why = "a copy of its data directory was started, or it was restarted a moment ago"
        else:
            return None
        return f"another node {peer} is there: {why}"

    def turned_away(self, peer: NodeId, reason: str) -> None:
        """A peer refuses this node: show it in the status, and keep trying."""
        self._refusals[peer] = reason, self._consensus.clock()

    @property
    def refusals(self) -> dict[NodeId, str]:
        """Why peers refuse this node. Only shown in the status; nothing else depends on it."""
        since = self._consensus.clock() - REFUSAL_S
        return {peer: reason for peer, (reason, moment) in self._refusals.items() if moment >= since}

    def link_up(self, peer: NodeId, greeting: Greeting) -> None:
        """Our link to a peer is up: report to it, and let consensus send again what may have been lost."""
        consensus = self._consensus
        self._refusals.pop(peer, None)
        consensus.contacts.greetings[peer] = greeting
        consensus.contacts.gone.discard(peer)
        consensus.health.link_up(peer)
        self._tell(peer)
        self._birth.consider()
        consensus.manager.link_changed(peer, up=True)

    def link_down(self, peer: NodeId, reason: str) -> None:
        """Frames given to this link may be lost."""
        self._consensus.contacts.greetings.pop(peer, None)
        self._logger.debug("frames to this peer may be lost", peer=peer, reason=reason)
        self._consensus.manager.link_changed(peer, up=False)

    def peer_gone(self, peer: NodeId, round_trip_s: float) -> None:
        """The process of a peer seems to have ended."""
        self._consensus.contacts.gone.add(peer)
        self._consensus.manager.peer_gone(peer, round_trip_s)

    def frame_received(self, peer: NodeId, incarnation: Incarnation, kind: int, payload: bytes) -> None:
        """One frame from an admitted peer."""
        standing = self._standing
        if not standing.is_participating and kind not in _VITALS:
            return
        try:
            own = self._OWN.get(kind)
            if self._clusters.get(peer) == standing.cluster_id:
                self._take(peer, incarnation, kind, payload)
            if own is not None:
                own(self, peer, incarnation, payload)
        except RemoteError as error:
            self.dropped_total += 1
            if self.dropped_total & (self.dropped_total - 1) == 0:  # the 1st, 2nd, 4th ...: a flood must not fill disks
                text = "dropped a frame that no correct peer sends"
                self._logger.warning(text, peer=peer, kind=kind, error=str(error), total=self.dropped_total)

    def _take(self, peer: NodeId, incarnation: Incarnation, kind: int, payload: bytes) -> None:
        """One frame from a node of the same cluster."""
        consensus, standing = self._consensus, self._standing
        seat, link = standing.members.member(peer), consensus.contacts.greetings.get(peer)
        # Safety: a copy of a data directory may connect as well. Only the process counts that our own link finds at
        # the member's endpoint.
        if seat is None or link is None or link.process != self._processes.get(peer):
            found = False
        else:
            found = seat.incarnation in (incarnation, 0)
        if kind in _VITALS:  # no sign of a node that takes part: a silent one sends them too
            if found:
                consensus.health.frame_received(peer, kind, payload)
            return
        if found:
            consensus.contacts.heard(peer, consensus.clock())
        if kind in self._OWN or standing.machine is None:
            return
        self._pass_on(peer, kind, payload, found=found)

    def _pass_on(self, peer: NodeId, kind: int, payload: bytes, *, found: bool) -> None:
        # A doubted learner may still report how far it has caught up: nothing it says counts for a quorum.
        counts = found and (peer not in self.promises.doubted or peer not in self._standing.members.voters)
        if kind not in self.handlers:
            self._consensus.frame_received(peer, kind, payload, seated=counts)
        elif counts:
            self.handlers[kind](peer, payload)

    def _report_received(self, peer: NodeId, incarnation: Incarnation, payload: bytes) -> None:
        standing = self._standing
        contacts, report = self._consensus.contacts, frames.decode_report(payload)
        cluster = self._clusters.get(peer)
        if report.has_data and cluster and cluster != standing.cluster_id:
            self._called_from(cluster)
        greeting = contacts.greetings.get(peer)
        # Any process may connect with any node id. Only the one counts that our own link found at the endpoint.
        if greeting is not None and greeting.process != self._processes.get(peer):
            return
        contacts.reported(peer, incarnation, report)
        if report.has_data and self._clusters.get(peer) == standing.cluster_id:
            contacts.first_commits.setdefault(peer, report.commit_index)
            self.promises.applied(peer, incarnation, report.applied_index)
            self.promises.suspects.reported(peer, report.term)
        self._birth.consider()

    def _members_received(self, peer: NodeId, incarnation: Incarnation, payload: bytes) -> None:
        """A peer reports the cluster whose log it keeps, and the newest committed configuration that it knows."""
        members = frames.decode_members(payload)
        self._clusters[peer] = members.cluster_id
        if members.cluster_id != self._standing.cluster_id:
            if self._standing.holds_nothing:
                self._hosts = members.configuration
                self._birth.invited(members, peer, incarnation)
        elif members.index > max(self._committed, self.told.index if self.told else 0):
            self.told = members

    def _position_received(self, peer: NodeId, incarnation: Incarnation, payload: bytes) -> None:
        self.promises.received(peer, incarnation, payload)
        self.trusted[peer] = None if peer in self.promises.doubted else self._processes.get(peer)

    _OWN: Final = {
        frames.REPORT: _report_received,
        frames.MEMBERS: _members_received,
        frames.POSITION: _position_received,
    }

    def serve_stream(self, peer: NodeId, incarnation: Incarnation, request: bytes) -> AsyncIterator[bytes]:
        """Serve snapshots to members, and the membership to any node of this cluster."""
        consensus, standing = self._consensus, self._standing
        if not standing.is_participating or standing.machine is None:
            return _nothing()
        if request == frames.MEMBERS_REQUEST:
            return self.serve_members()
        if not standing.members.seats(peer, incarnation):
            return _nothing()
        name, _, argument = request.partition(b"\n")
        if name in self.streams:
            return self.streams[name](argument)
        return consensus.snapshots.serve(peer, request)

    # --- time ---

    def tick(self, now: float) -> None:
        """Called a few times a second: send reports when they are due, and dial the members."""
        consensus, standing = self._consensus, self._standing
        if standing.removed:
            if self._links is not None and self._dialled:
                self._links.set_peers({})
                self._dialled = {}
            return
        machine = standing.machine
        if machine is not None:
            self._look_at_committed(*machine.configuration_at(machine.commit_index), now)
        self.promises.tick(now)
        in_haste = standing.leader is None or self.leaving
        interval_s = HASTY_REPORT_S if in_haste else consensus.settings.health_check_interval_s
        readiness = (
            consensus.status.has_backlog(),
            standing.term if standing.may_serve else None,
            standing.space.plan.fullness,
        )
        if readiness != self._readiness_told:
            self._readiness_told, interval_s = readiness, 0.0  # the readiness of others depends on it
        if now - self._reported_at >= interval_s:
            self.tell_all()
        self._birth.consider()
        self._dial(now)

    def _look_at_committed(self, index: Index, configuration: Configuration, now: float) -> None:
        """Act on a newly committed configuration."""
        if self._standing.doubted:
            self._end_doubt(configuration)
        if index == self._committed:
            return
        for member in self._members.members if self._committed >= 0 else ():
            if configuration.member(member.node_id) is None and member.node_id != self._standing.node_id:
                self._removed[member.node_id] = (member.peer_endpoint, now + LEAVING_LINK_S)
        self.configurations_total += self._committed >= 0
        self._committed, self._members = index, configuration
        if self.told is not None and self.told.index <= index:
            self.told = None
        self.tell_all()

    def _end_doubt(self, committed: Configuration) -> None:
        """Safety: an old copy may itself name this node a learner, so the log must have caught up with a leader."""
        seat = committed.member(self._standing.node_id)
        if seat is not None and not seat.voter and self._has_leaders_commits():
            self._consensus.entrance.doubt(False)

    def _has_leaders_commits(self) -> bool:
        leader = self._standing.leader
        report = None if leader is None else self._consensus.contacts.reports.get(leader)
        return report is not None and report.may_serve and self._standing.applied_index >= report.commit_index

    def _dial(self, now: float) -> None:
        """Keep links to the current members, and to those that were just removed or may soon be added."""
        consensus, standing = self._consensus, self._standing
        if self._links is None:
            return
        self._removed = {peer: known for peer, known in self._removed.items() if now < known[1]}
        endpoints = {peer: endpoint for peer, (endpoint, _) in self._removed.items()}
        for configuration in (
            self._birth.listed.members if standing.holds_nothing or standing.is_sole_voter else None,
            self._hosts if standing.holds_nothing else None,
            self.told.configuration if self.told is not None else None,
            standing.members,
        ):
            if configuration is not None:
                endpoints |= {member.node_id: member.peer_endpoint for member in configuration.members}
        endpoints.pop(standing.node_id, None)
        if endpoints != self._dialled:
            self._links.set_peers(endpoints)
            self._dialled = endpoints
            consensus.contacts.keep([*endpoints, *consensus.contacts.greetings])

    # --- telling ---

    def tell_all(self) -> None:
        """Send a report to every linked peer."""
        self._reported_at = self._consensus.clock()
        for peer in self._consensus.contacts.greetings:
            self._tell(peer)

    def _tell(self, peer: NodeId) -> None:
        consensus, standing = self._consensus, self._standing
        machine = standing.machine
        if machine is not None and standing.cluster_id is not None:
            # This frame comes first, because it says to which cluster this node's log belongs.
            index, configuration = machine.configuration_at(machine.commit_index)
            members = frames.Members(standing.cluster_id, index, configuration)
            consensus.manager.send(peer, frames.MEMBERS, frames.encode_members(members))
        greeting = consensus.contacts.greetings[peer]
        consensus.manager.send(peer, frames.POSITION, self.promises.told(peer, greeting.incarnation))
        seat = standing.members.member(peer) if machine is not None else None
        report = frames.Report(
            has_data=not standing.holds_nothing,
            role=machine.role if machine is not None else Role.FOLLOWER,
            may_serve=standing.may_serve,
            term=standing.term,
            leader=standing.leader,
            commit_index=machine.commit_index if machine is not None else 0,
            applied_index=standing.applied_index,
            uptime_ms=int(consensus.status.uptime_s * 1000),
            recorded_incarnation=seat.incarnation if seat is not None else 0,
            leaving=self.leaving,
            doubted=standing.doubted,
            has_backlog=consensus.status.has_backlog(),
            fullness=standing.space.plan.fullness,
        )
        consensus.manager.send(peer, frames.REPORT, frames.encode_report(report))


async def _nothing() -> AsyncIterator[bytes]:
    """The answer of a node that has no stream for the peer."""
    msg = "this node gives you nothing now"
    for _ in ():
        yield b""
    raise RemoteError(msg)
