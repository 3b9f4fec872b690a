"""
Decides where a request is served: reads by their consistency level, writes by the leader.

Reads never enter the log, writes always do. A read is *served by its caller* when routing says that it is legal: at
once where the state at hand is fresh enough, else later through `PendingRead`. See contract section 3.1.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Protocol

from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.limits import CACHE_BYTES_MAX
from kvorum.core.operations import Consistency
from kvorum.routing.catching_up import CatchingUp

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.cluster.witnesses import Witnesses
    from kvorum.consensus.consensus import Consensus
    from kvorum.core.ids import Index, NodeId
    from kvorum.core.ports import PendingRead, PendingRenewal, PendingWrite
    from kvorum.core.status import NodeReport
    from kvorum.statemachine.rows.access import AccessRecords


LOCAL_JUDGEMENT_S: Final = 0.02
"""How long one judgement of freshness serves all `local` reads: a tick."""


UNSURE_S: Final = 1.0
"""What is younger than this is recent, however small `max_staleness_s` is."""

FOLLOW_S: Final = 1.0
"""How often whoever waits for the next change looks whether this node still hears a leader."""

_NOTHING_NEW: Final = Refusal(ErrorCode.FUTURE_VERSION, "nothing was applied for a while")


@dataclass(frozen=True, slots=True)
class RoutingSettings:
    """What routing takes from the configuration, in seconds."""

    consistency_level: str = Consistency.READ_INDEX
    allow_stale_reads: bool = True
    max_staleness_s: float = 5.0
    follower_writes: str = "forward"
    leader_wait_s: float = 4.0
    future_version_wait_s: float = 2.0
    cache_bytes: int = CACHE_BYTES_MAX


class VersionGate(Protocol):
    """What routing needs of the state machine."""

    access: AccessRecords

    def check_readable(self, version: int) -> Refusal | None:
        """Refuse negative versions and those below the watermark."""
        ...


class RoutingManager:
    """Decides when a request may be served here; the edge and the state machine do the serving."""

    def __init__(
        self,
        settings: RoutingSettings,
        consensus: Consensus,
        state: VersionGate,
        clock: Callable[[], float],
        witnesses: Witnesses | None = None,
    ) -> None:
        self.witnesses = witnesses
        self.settings = settings
        self.default_level = settings.consistency_level
        self._standing = consensus.standing
        self._reads = consensus.reads
        self._is_current = consensus.timekeeper.is_current
        self._timekeeper = consensus.timekeeper
        self._renewals = consensus.renewals
        self._status = consensus.status
        self.when_barred = consensus.on_outvoted.append
        """Takes a function that ends the open calls with a refusal, when `barred` begins."""
        self._state = state
        self._clock = clock
        self._fresh_until = 0.0
        self._redirects = settings.follower_writes == "redirect"
        self._proposals = consensus.proposals
        self._propose = consensus.proposals.propose
        write = self._write_on_leader if self._redirects else self._propose
        self.catching_up = CatchingUp(consensus, lambda: state.access, write)
        self.write = self.catching_up.write
        """
        Takes one write, as `consensus.requests.proposals.Proposals.propose` does: `CatchingUp.write` first makes sure
        that this node knows the client's rights, then `_write_on_leader` or `Proposals.propose` is called. An attribute
        and not a method, because every write passes here.
        """

    def barred(self) -> Refusal | None:
        """Why no client may learn anything of this node's data; None unless a scan has outvoted that data."""
        return self._standing.gone() if self._standing.damage.is_outvoted else None

    # --- writes ---

    def _write_on_leader(self, body: bytes, pending: PendingWrite, received: float, deadline: float) -> None:
        if not self._standing.is_leader and self._standing.leader_hint() is not None:
            pending.decided(0, self._not_leader())
        else:
            self._propose(body, pending, received, deadline)

    def renew(self, lease_id: Index, pending: PendingRenewal, received: float, deadline: float) -> None:
        """Renew a lease, on whichever node leads; ``pending`` is told exactly once."""
        if self._redirects and not self._standing.is_leader and self._standing.leader_hint() is not None:
            pending.refused(self._not_leader())
        else:
            self._renewals.renew(lease_id, pending, received, deadline)

    def _not_leader(self) -> Refusal:
        hint = self._standing.leader_hint()
        assert hint is not None
        return Refusal(ErrorCode.NOT_LEADER, f"this node does not lead; send it to {hint[1]}", *hint)

    # --- reads ---

    def read(self, level: str, pending: PendingRead, received: float, deadline: float, marks: bytes = b"") -> bool:
        """
        Find out whether this node's data is new enough for a read at a consistency level; if not, wait until it is.

        ``marks`` are those of the followers that the client asks itself.

        Returns:
            True if the caller may read at once; ``pending`` is then forgotten. False if ``pending`` is (or already
            was) told.
        """
        if level == Consistency.LOCAL:
            return received < self._fresh_until or self._read_local(pending, received, deadline)
        if level == Consistency.READ_INDEX:
            if marks and self.witnesses is not None and self.witnesses.spare_the_round(marks, received):
                return True
            if not self._standing.has_peers and self._is_current(received):
                return True  # a cluster of one: its own state is linearizable as it stands
            if self._standing.only_reads:
                return self._read_on_full_disk(pending)
            self._reads.ask(pending, received, deadline)
            return False
        assert level == Consistency.LEADER, level
        return self._read_leader(pending, received, deadline)

    def _read_on_full_disk(self, pending: PendingRead) -> bool:
        if self._timekeeper.shows_nothing_overdue(getattr(pending, "keys_read", None)):
            return True
        state, remedy = self._standing.shortage()
        text = f"the disk {state}, so keys whose time is over cannot be deleted, and this read might show one; {remedy}"
        pending.refused(Refusal(ErrorCode.UNAVAILABLE, text))
        return False

    def _refusal_of_local_reads(self) -> Refusal | None:
        if not self._standing.is_leader and not self.settings.allow_stale_reads:
            return Refusal(ErrorCode.STALE, "local reads on a follower are switched off (allow_stale_reads = false)")
        return self._standing.gone() if self._standing.is_stuck else None

    def _read_local(self, pending: PendingRead, received: float, deadline: float) -> bool:
        standing, settings = self._standing, self.settings
        if standing.only_reads:
            return self._read_on_full_disk(pending)
        if (refusal := self._refusal_of_local_reads()) is not None:
            pending.refused(refusal)
            return False
        age = self._status.contact_age_s()
        if age > settings.max_staleness_s:
            text = f"last contact with a leader is {age:.1f} s old, more than max_staleness_ms allows; use another node"
            pending.refused(Refusal(ErrorCode.STALE, text))
            return False
        if standing.is_leader and not self._is_current(received):
            self._reads.ask(pending, received, deadline, confirm=False)
            return False
        if not self.knows(pending, received, deadline):
            return False
        if standing.applied_index > 0:
            if settings.allow_stale_reads:
                # Judged once per few milliseconds and not per read; a paused process is past it when it wakes.
                self._fresh_until = received + min(LOCAL_JUDGEMENT_S, settings.max_staleness_s - age)
            return True
        refusal = standing.unavailable("this node has applied nothing yet")
        self._reads.wait_applied(1, pending, min(deadline, self._clock() + settings.leader_wait_s), refusal)
        return False

    def _read_leader(self, pending: PendingRead, received: float, deadline: float) -> bool:
        standing = self._standing
        if self._is_current(received):
            return True
        if standing.only_reads:
            return self._read_on_full_disk(pending)
        if self._redirects and not standing.is_leader and standing.leader_hint() is not None:
            pending.refused(self._not_leader())
        else:
            self._reads.ask(pending, received, deadline, confirm=False)
        return False

    def read_at(self, version: int, pending: PendingRead, received: float, deadline: float) -> bool:
        """
        Make a read at a version legal: wait for the own apply, refuse what is out of the window.

        Returns:
            As `read`.
        """
        if not self.catching_up.is_over:

            def ready() -> None:
                if self.read_at(version, pending, received, deadline):
                    pending.serve()

            self.catching_up.wait(received, deadline, ready, pending.refused)
            return False
        refusal = self._state.check_readable(version)
        if refusal is not None:
            pending.refused(refusal)
            return False
        applied = self._standing.applied_index
        if version <= applied:
            return True
        text = f"version {version} is not applied on this node yet (it shows {applied}); retry later or on another node"
        expires = min(deadline, received + self.settings.future_version_wait_s)
        self._reads.wait_applied(version, pending, expires, Refusal(ErrorCode.FUTURE_VERSION, text))
        return False

    def knows(self, pending: PendingRead, received: float, deadline: float) -> bool:
        """Make sure that this node knows what clients are allowed to do (`catching_up`); returns as `read`."""
        if self.catching_up.is_over:
            return True
        self.catching_up.wait(received, deadline, pending.serve, pending.refused)
        return False

    def follow(self, pending: PendingRead) -> None:
        """
        Serve ``pending`` when this node has applied more than now.

        Refuses it with FUTURE_VERSION if nothing came for a second, so that it can ask again; and at once if this node
        hears of nothing new any more: then whoever follows the changes should do so at another one.
        """
        if self._standing.is_stuck:
            pending.refused(self._standing.gone())
            return
        age = self._status.contact_age_s()
        if age > self.settings.max_staleness_s:
            text = (
                f"this node has not heard a leader for {age:.1f} s, more than max_staleness_ms allows; use another one"
            )
            pending.refused(Refusal(ErrorCode.STALE, text))
            return
        index = self._standing.applied_index + 1
        self._reads.wait_applied(index, pending, self._clock() + FOLLOW_S, _NOTHING_NEW)

    def is_recent(self, moment: float) -> bool:
        """Whether what this node knew at a moment may still count."""
        return self._clock() - moment <= max(self.settings.max_staleness_s, UNSURE_S)

    def rights_changed(self) -> None:
        """Refuse writes that were allowed before, and would still wait for the log in a moment."""
        self._proposals.rights_changed()

    # --- status ---

    def report(self) -> NodeReport:
        """Status of this node, for the diagnostics."""
        return self._status.report()

    def leader_hint(self) -> tuple[NodeId, str] | None:
        """Known leader: node id and client endpoint."""
        return self._standing.leader_hint()
