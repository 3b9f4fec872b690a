"""
What this node is to its cluster right now: whether it takes part, whom it follows, and who the members are.

Everything that decides by one of these facts asks here. The manager says when term, role or leader have changed, and
whoever silences this node says so with its reason. What every request passes by is a plain attribute.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Final

from kvorum.config.endpoints import same_endpoint
from kvorum.consensus.sickness.judge import HEALTHY, Verdict
from kvorum.core.cluster_version import BASE
from kvorum.core.damage import Condition
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.life import BIRTH_TERM
from kvorum.core.machine import Role
from kvorum.core.status import Sickness

if TYPE_CHECKING:
    from kvorum.consensus.base.settings import ConsensusSettings, Dependencies
    from kvorum.core.cluster import Configuration, Member
    from kvorum.core.ids import Index, NodeId, Term
    from kvorum.core.machine import Machine


class Silence:
    """Why a node takes no part: it then sends nothing and hears nothing, like a paused one, so that others elect."""

    LOG_FULL: Final = "log"
    STORE_FULL: Final = "store"
    RESERVE_USED: Final = "reserve"
    """The space that is kept free for log and store is used up."""
    SYNC_HANGS: Final = "a sync of the log hangs"
    INSTALLING: Final = "its log and store are being replaced"
    REMOVED: Final = "the cluster has removed it"
    DISCARDED: Final = "it has given its data directory up"


SPACE: Final = frozenset((Silence.LOG_FULL, Silence.STORE_FULL, Silence.RESERVE_USED))
"""The reasons that end when there is free space again."""

_OUTVOTED: Final = "a scan has outvoted the data of this node, so it serves no data; nothing was done, use another node"


class Standing:
    """This node's place in its cluster right now: whether it takes part, whom it follows, and who the members are."""

    def __init__(self, settings: ConsensusSettings, dependencies: Dependencies) -> None:
        """Begin outside of any cluster."""
        self.node_id = settings.node_id
        self.expected = settings.configuration
        """The members as far as they are known before a log names them."""
        self.incarnation = dependencies.incarnation
        """Identity of the data directory."""
        self.cluster_id = dependencies.cluster_id
        self.has_peers = dependencies.links is not None
        """False for a node that nobody can join."""
        self._state = dependencies.state
        self._logger = dependencies.logger
        self.machine: Machine | None = None
        """The consensus algorithm; None while this node keeps no log."""
        self.term: Term = 0
        """Current term; 0 before there is a log."""
        self.leader: NodeId | None = None
        """Known leader of the current term; None also while this node takes no part."""
        self.is_leader = False
        """Whether this node leads, as far as it knows."""
        self._leads_with_own_data = False
        """False for an outvoted leader: its store must decide no expiry, no renewal and no retention."""
        self.current_until = -inf
        """Until when this leader need not ask `Timekeeper.is_current` again, in monotonic seconds."""
        self.is_participating = True
        """False while there is a reason for silence."""
        self._silenced_by: set[str] = set()
        self.takes_requests = True
        """False once this node stops, was removed, or is stuck."""
        self.takes_writes = True
        """False also while this node is outvoted, because a node computes the results of its own writes."""
        self.stopping = False
        self.stops_soon = False
        """It still serves, and /readyz says already that it goes away."""
        self.removed = False
        self.successor: Member | None = None
        """Of a node that is `removed`: the seat that its node id has all the same, for another data directory."""
        self.doubted = dependencies.doubted
        """This directory holds less than it has promised: it does not vote (cluster/DESIGN.md#copied-volumes)."""
        self.space = dependencies.space
        self.verdict = HEALTHY
        """Whether this node is sick, and has stepped aside."""
        self.damage = dependencies.damage
        self.rebuilds = False
        """This node builds a new store, and would give that up if it became the leader."""
        self.spared_until = -inf
        """Until when a damaged node is not ready, because the other nodes do without it."""
        self.advice = ""
        """What an operator has to do so that this node, which knows no leader, can take part; empty if unknown."""
        self.listens = False
        """This node has just started, and may not stand for election yet (`cluster.sole_voter`)."""
        self.replay: tuple[Index, Index] = (0, 0)
        """Entries that the log held beyond the store when this process began: after the first, up to the second."""

    # --- what others report ---

    def take_part(self, machine: Machine) -> None:
        """This node keeps a log from now on."""
        self.machine = machine
        self.replay = (self._state.applied_index, machine.last_index)
        self.refresh()

    def refresh(self) -> None:
        """Term, role or leader of the machine have changed, or a reason for silence has come or gone."""
        machine = self.machine
        self.is_participating = not self._silenced_by
        self.current_until = -inf
        if machine is not None:
            self.term = machine.term
            self.leader = machine.leader if self.is_participating else None
            self.is_leader = machine.role == Role.LEADER and self.is_participating
        self._leads_with_own_data = self.is_leader and not self.damage.is_outvoted

    def fall_silent(self, reason: str) -> None:
        """Take no part as long as any reason lasts."""
        self._silenced_by.add(reason)
        self.refresh()

    def end_silence(self, reason: str) -> None:
        """This reason is over; who ends the last one has to catch up (`ConsensusManager.catch_up`)."""
        self._silenced_by.discard(reason)
        self.refresh()

    def stop(self) -> None:
        """This node goes away; what is under way may still end well."""
        self.stopping = True
        self.takes_requests = self.takes_writes = False

    def condition_changed(self) -> None:
        """This node has become sound, damaged, outvoted or stuck."""
        self.takes_requests = not (self.stopping or self.removed or self.is_stuck)
        self.takes_writes = self.takes_requests and not self.damage.is_outvoted
        self._leads_with_own_data = self.is_leader and not self.damage.is_outvoted
        self.current_until = -inf
        if not self.has_peers:  # such a node has no judge
            self.verdict = Verdict(Sickness.DAMAGED, ails=True) if self.is_damaged else HEALTHY

    def leave(self, members: Configuration) -> None:
        """Stop taking part for good, because this data directory is not among ``members``."""
        self.removed, self.successor = True, members.member(self.node_id)
        self.takes_requests = self.takes_writes = False
        self.fall_silent(Silence.REMOVED)
        if self.stops_soon:
            self._logger.info("the cluster has let this node go", node_id=self.node_id)
        else:
            self.advise(members)

    # --- whether it takes part ---

    @property
    def is_damaged(self) -> bool:
        """Whether this node is damaged, or even stuck."""
        return self.damage.condition != Condition.SOUND

    @property
    def is_stuck(self) -> bool:
        """Whether damage keeps this node from applying entries."""
        return self.damage.condition == Condition.STUCK

    @property
    def serves_nobody(self) -> bool:
        """Whether this node is stuck or outvoted. It still votes."""
        return self.is_stuck or self.damage.is_outvoted

    @property
    def has_space(self) -> bool:
        """False while log or store meet a full disk, or the reserve kept free for them is used up."""
        return self._silenced_by.isdisjoint(SPACE)

    @property
    def log_is_full(self) -> bool:
        """Whether the log waits for space, and so for no sync."""
        return Silence.LOG_FULL in self._silenced_by

    def shortage(self) -> tuple[str, str]:
        """For messages of a node without space: the state of its disk, and what helps."""
        return ("has no inodes left", "free inodes") if self.space.lacks_inodes() else ("is full", "free space")

    @property
    def log_hangs(self) -> bool:
        """Whether the disk has not answered for so long that this node is silent."""
        return Silence.SYNC_HANGS in self._silenced_by

    @property
    def installing(self) -> bool:
        """Whether log and store are being replaced."""
        return Silence.INSTALLING in self._silenced_by

    @property
    def may_serve(self) -> bool:
        """This node leads, is not outvoted, its no-op has committed, and it shows it."""
        machine = self.machine
        if machine is None or not self._leads_with_own_data or not machine.may_serve:
            return False
        # Safety: right after a restart the state is that of the last flush, and the log is applied in slices.
        return self._state.applied_index >= machine.term_start

    @property
    def only_reads(self) -> bool:
        """A cluster of one that would serve but for its full disk: nobody else can have written anything newer."""
        machine = self.machine
        if self.has_peers or machine is None or self.has_space:
            return False
        if self._silenced_by - SPACE - {Silence.SYNC_HANGS}:  # a read needs no sync
            return False
        return machine.role == Role.LEADER and machine.may_serve and self._state.applied_index >= machine.term_start

    @property
    def alone(self) -> bool:
        """A cluster of one that serves: its own state is linearizable as it stands."""
        return not self.has_peers and self.may_serve

    @property
    def applied_index(self) -> Index:
        """What reads on this node show."""
        return self._state.applied_index

    @property
    def cluster_version(self) -> int:
        """By which rules this node applies the next entry (`core.cluster_version`)."""
        return getattr(self._state, "cluster_version", BASE)

    @property
    def holds_nothing(self) -> bool:
        """
        Whether this node could be any empty one: it voted for nobody and followed nobody in the cluster it may be in.

        That cluster then counts for nothing here, and another one may take its place (cluster/DESIGN.md#bootstrap).
        """
        machine = self.machine
        return machine is None or (machine.term <= BIRTH_TERM and machine.last_index == machine.base_index)

    # --- who belongs, and what this node is among them ---

    @property
    def members(self) -> Configuration:
        """Configuration in force."""
        if self.machine is not None and self.machine.configuration.members:
            return self.machine.configuration
        return self.expected

    @property
    def is_sole_voter(self) -> bool:
        """Whether this node needs nobody else to lead."""
        return self.machine is not None and self.machine.configuration.voters == (self.node_id,)

    def is_outdated_by(self, index: Index) -> bool:
        """Whether a confirmed list of members with this index proves that an only voter has an older copy."""
        machine = self.machine
        return machine is not None and self.is_sole_voter and index > machine.configuration_at(machine.last_index)[0]

    def knows_newer(self, index: Index) -> bool:
        """Whether a list of members was replaced: it may come from a node that leads alone on an older copy."""
        machine = self.machine
        return machine is not None and index < machine.configuration_at(machine.commit_index)[0]

    @property
    def has_empty_log(self) -> bool:
        """Whether the log begins with a list of members and nothing has followed it, as after a restore."""
        machine = self.machine
        if machine is None:
            return False
        return machine.base_index == machine.last_index == machine.configuration_at(machine.last_index)[0]

    @property
    def membership(self) -> str:
        """What this node is to the cluster: unborn, joining, learner, voter, removed or replaced."""
        if self.removed:
            return "removed" if self.successor is None else "replaced"
        if self.machine is None:
            return "unborn"
        member = self.machine.configuration.member(self.node_id)
        if member is None:
            return "joining"
        return "voter" if member.voter else "learner"

    @property
    def exclusion(self) -> str:
        """Why a node that is `removed` takes no part any more."""
        if self.successor is None:
            return f"node {self.node_id} was removed from the cluster"
        if self.successor.incarnation == self.incarnation:
            return f"the data of node {self.node_id} are an older copy, from before others joined its cluster"
        return f"the data directory of node {self.node_id} was replaced by another one"

    def advise(self, members: Configuration) -> None:
        """Log what an operator has to do, if anything, so that this node can be one of ``members``."""
        own, seat, advice = self.expected.member(self.node_id), members.member(self.node_id), ""
        if own is not None and seat is not None and not same_endpoint(own.peer_endpoint, seat.peer_endpoint):
            advice = (
                f"the cluster expects node {self.node_id} at {seat.client_endpoint}, this one is at "
                f"{own.client_endpoint}: change its entry in replica_endpoints, empty its data directory and start it "
                "again"
            )
        elif self.removed and seat is None:
            advice = "removed from the cluster: to join anew, stop this node, remove its data, and add it"
        elif self.removed and seat is not None and seat.incarnation == self.incarnation:
            advice = f"{self.exclusion}: move its data directory away, and start the node again"
        elif self.removed:
            advice = f"this data directory was replaced by another one of node {self.node_id}; empty it and start again"
        if advice not in ("", self.advice):
            self._logger.error(advice)
        self.advice = advice

    # --- what it answers when it cannot serve ---

    def gone(self) -> Refusal:
        """What a node answers that takes no requests, or is outvoted."""
        if self.removed:
            return Refusal(ErrorCode.UNAVAILABLE, f"{self.exclusion}; use another node")
        if self.damage.is_outvoted:
            hint = None if self.is_leader else self.leader_hint()
            return Refusal(ErrorCode.UNAVAILABLE, _OUTVOTED, *(hint or (None, None)))
        if self.is_stuck:
            return Refusal(ErrorCode.UNAVAILABLE, "the data of this node is damaged; use another node")
        return Refusal(ErrorCode.UNAVAILABLE, "this node is shutting down; use another one")

    def unavailable(self, why: str) -> Refusal:
        """An UNAVAILABLE refusal that carries the leader, if one is known."""
        hint = self.leader_hint()
        if self.log_hangs:
            why = "the disk of this node does not answer; use another node"
        if not self.has_space:
            state, remedy = self.shortage()
            why = f"the disk of this node {state}; {remedy}"
            if not self.has_peers:
                return Refusal(ErrorCode.UNAVAILABLE, why)
            why += " or use another node"
        if hint is None:
            return Refusal(ErrorCode.UNAVAILABLE, f"{why}; no leader is known, retry after a pause")
        return Refusal(ErrorCode.UNAVAILABLE, f"{why}; retry after a pause", *hint)

    def leader_hint(self) -> tuple[NodeId, str] | None:
        """Node id and client endpoint of the known leader."""
        member = None if self.leader is None else self.members.member(self.leader)
        return None if member is None else (member.node_id, self.address_of(member))

    def address_of(self, member: Member) -> str:
        """Where clients reach a member. A node without peers may have had other flags when its log was begun."""
        own = None if self.has_peers else self.expected.member(member.node_id)
        return (own or member).client_endpoint
