"""What a node says of itself and its peers: for getStatus, readiness, metrics, and the freshness of local reads."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.consensus.sickness.judge import HEALTHY
from kvorum.core.machine import Role
from kvorum.core.status import Health, MemberStatus, NodeReport, Sickness

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.consensus.base.contacts import Contacts
    from kvorum.consensus.base.frames import Report
    from kvorum.consensus.base.settings import ConsensusSettings
    from kvorum.consensus.base.standing import Standing
    from kvorum.core.cluster import Member
    from kvorum.core.ids import NodeId
    from kvorum.core.machine import Machine
    from kvorum.core.ports import StateMachine

FAR_BEHIND_ENTRIES: Final = 5_000
"""A member that lags the commit index by more is `degraded` (TiKV's alert threshold)."""


class Status:
    """Looks at a node and changes nothing."""

    def __init__(
        self,
        standing: Standing,
        contacts: Contacts,
        state: StateMachine,
        settings: ConsensusSettings,
        clock: Callable[[], float],
    ) -> None:
        self._standing = standing
        self._contacts = contacts
        self._state = state
        self._settings = settings
        self._clock = clock
        self._started = clock()
        self.has_backlog: Callable[[], bool] = lambda: False
        """Whether requests may have to wait until keys are ended that ran out during downtime."""

    @property
    def uptime_s(self) -> float:
        """Age of this object, in practice of the process."""
        return self._clock() - self._started

    def contact_age_s(self) -> float:
        """
        Seconds since this node was last in contact with a leader, by the real clock.

        A leader counts from the last moment at which it had heard a quorum, and is in contact (age 0) while that is
        younger than the election timeout.
        """
        now = self._clock()
        if not self._standing.is_leader:
            return now - self._contacts.leader_heard
        age = self._contacts.quorum_age_s(self._standing.members, now)
        return 0.0 if age < self._settings.timings.election_timeout_s else age

    def report(self) -> NodeReport:
        """This node and its members, for getStatus and diagnostics; costs O(members)."""
        standing, machine = self._standing, self._standing.machine
        hint = standing.leader_hint()
        leader = None if hint is None else hint[0]
        return NodeReport(
            node_id=standing.node_id,
            role=machine.role if machine else Role.FOLLOWER,
            term=standing.term,
            leader_id=leader,
            leader_endpoint=None if hint is None else hint[1],
            commit_index=machine.commit_index if machine else 0,
            applied_index=standing.applied_index,
            low_watermark=getattr(self._state, "low_watermark", 0),
            uptime_s=self.uptime_s,
            cluster_id=standing.cluster_id,
            members=tuple(self.member_status(member, leader) for member in standing.members.members),
            sickness=Sickness.FULL if standing.only_reads else standing.verdict.sickness,
            aside=standing.verdict.aside,
        )

    def member_status(self, member: Member, leader: NodeId | None) -> MemberStatus:
        """One member, as far as this node knows it."""
        standing = self._standing
        me = member.node_id == standing.node_id
        # What was heard from an open seat came from the data directory that had it before.
        is_open = standing.machine is not None and not member.incarnation
        said = None if is_open else self._contacts.reports.get(member.node_id)
        age_s = 0.0 if me else None if is_open else self._contacts.age_s(member.node_id, self._clock())
        told = standing.verdict if me else self._contacts.told(member.node_id, self._clock()) or HEALTHY
        return MemberStatus(
            node_id=member.node_id,
            client_endpoint=standing.address_of(member),
            peer_endpoint=member.peer_endpoint,
            voter=member.voter,
            health=self._health(member.node_id, age_s, said),
            is_leader=member.node_id == leader,
            term=standing.term,
            last_contact_age_s=age_s,
            uptime_s=self.uptime_s if me else None if said is None else said.uptime_ms / 1000,
            sickness=told.sickness,
            aside=told.aside,
        )

    def _health(self, node_id: NodeId, age_s: float | None, said: Report | None) -> str:
        """Status string of a member (contract section 7)."""
        standing = self._standing
        if node_id == standing.node_id:
            return Health.HEALTHY if self._knows_live_leader() else Health.DEGRADED
        timeout_s = self._settings.node_timeout_s
        if age_s is None:
            return Health.UNKNOWN if self.uptime_s < timeout_s else Health.UNREACHABLE
        if age_s >= timeout_s:
            return Health.UNREACHABLE
        commit_index = standing.machine.commit_index if standing.machine else 0
        if said is None or said.leader is None or said.applied_index + FAR_BEHIND_ENTRIES < commit_index:
            return Health.DEGRADED
        return Health.HEALTHY

    def _knows_live_leader(self) -> bool:
        return self._standing.leader is not None and self.contact_age_s() < self._settings.node_timeout_s

    def _reaches_leader(self) -> bool:
        """A follower that only hears its leader adds nothing to the quorum, so a rollout must stop at it."""
        return self._standing.is_leader or self._standing.leader in self._contacts.greetings

    def readiness(self) -> list[tuple[str, bool]]:
        """Named checks behind /readyz."""
        standing = self._standing
        machine, member = standing.machine, standing.members.member(standing.node_id)
        caught_up = machine is not None and (standing.may_serve if standing.is_leader else self._caught_up(machine))
        return [
            ("member", machine is not None and not standing.removed and member is not None and member.voter),
            ("leader", self._knows_live_leader() and self._reaches_leader()),
            ("caught_up", caught_up and not self.has_backlog()),
            ("complete", machine is not None),  # the cluster has been formed
            ("disk_space", standing.has_space),
            ("log_writable", standing.is_participating),
            ("serving", standing.takes_requests and not standing.stops_soon),
            *self._damage_check(),
        ]

    def _damage_check(self) -> list[tuple[str, bool]]:
        """Listed only while it fails: a damaged node is ready if the others need it, and an outvoted node never."""
        standing = self._standing
        is_spared = standing.is_damaged and self._clock() < standing.spared_until
        return [("undamaged", False)] if is_spared or standing.damage.is_outvoted else []

    def _caught_up(self, machine: Machine) -> bool:
        """This follower has made up for what it has missed, however few entries that is. Others may be under way."""
        standing = self._standing
        at_start = None if standing.leader is None else self._contacts.first_commits.get(standing.leader)
        if at_start is None or standing.applied_index < at_start or machine.commit_index < machine.missed_commit:
            return False
        return self.apply_lag() <= self._settings.outstanding_max

    def apply_lag(self) -> int:
        """Entries the leader last said to be committed and this node does not show."""
        standing = self._standing
        report = None if standing.leader is None else self._contacts.reports.get(standing.leader)
        committed = report.commit_index if report else 0
        if standing.machine is not None:
            committed = max(committed, standing.machine.commit_index)
        return max(0, committed - standing.applied_index)

    def replay(self) -> tuple[int, float]:
        """Entries that the log held beyond the store when this process began, and the part of them applied since."""
        begin, end = self._standing.replay
        if end <= begin:
            return 0, 1.0
        return end - begin, min(1.0, (self._standing.applied_index - begin) / (end - begin))

    def voters_reachable(self) -> int:
        """Voters whose data directory was heard within the node timeout; this node too, if it votes and takes part."""
        standing, now = self._standing, self._clock()
        ages = {
            voter: 0.0 if voter == standing.node_id and standing.is_participating else self._contacts.age_s(voter, now)
            for voter in standing.members.voters
        }
        return sum(age is not None and age < self._settings.node_timeout_s for age in ages.values())
