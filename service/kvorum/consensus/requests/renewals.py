"""
Lease renewals: from any node to the leader, confirmed by a quorum, without a log entry (consensus/DESIGN.md#expiry).

Renewals of one turn of the loop go to the leader together, and share one confirmation of its leadership with each other
and with reads. A question whose answer may be lost is asked again: to renew twice is harmless.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import count
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from kvorum.consensus.base import frames
from kvorum.core.errors import ErrorCode, Refusal, RemoteError
from kvorum.statemachine.expiry.expiry import lease_not_found

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kvorum.consensus.base.settings import Dependencies
    from kvorum.consensus.base.standing import Standing
    from kvorum.consensus.expiry.timekeeper import Timekeeper
    from kvorum.consensus.requests.reads import Reads
    from kvorum.core.ids import Index, NodeId, Term
    from kvorum.core.ports import PendingRenewal
    from kvorum.statemachine.executor import KvStoreExecutor

WAITING_MAX: Final = 200_000
"""Renewals that wait on one node, and leases in one question."""

ASK_AGAIN_S: Final = 0.5
"""A question to the leader without an answer for this long is asked again."""

LATE: Final = Refusal(ErrorCode.UNAVAILABLE, "the renewal was not confirmed in time")


@dataclass(slots=True)
class _Waiting:
    lease_id: Index
    pending: PendingRenewal
    expires: float


class _Question(NamedTuple):
    """Renewals on their way to another node, which leads in this term."""

    batch: list[_Waiting]
    term: Term
    asked_at: float


class _Confirmation:
    """Renewals that the leader has noted, until a quorum has confirmed that it led; see `core.ports.PendingRead`."""

    def __init__(
        self, renewals: Renewals, lease_ids: Sequence[Index], noted: Index, answer: Callable[[list[int] | None], None]
    ) -> None:
        self._noted = noted
        self._renewals = renewals
        self._lease_ids = lease_ids
        self._answer = answer
        self._term = renewals.standing.term

    def serve(self) -> None:
        """A quorum has confirmed a leader, and this node shows all that was committed by then."""
        renewals = self._renewals
        keeper, leases = renewals.keeper, renewals.state.lifetimes.leases
        # Safety: a read may be confirmed by the next leader; a renewal that it has not noted is worth nothing.
        if not keeper.counts() or renewals.standing.term != self._term:
            self._answer(None)
        elif renewals.standing.applied_index < self._noted:
            renewals.reads.wait_applied(self._noted, self, renewals.clock() + renewals.leader_wait_s, LATE)
        elif any(map(keeper.is_ending, self._lease_ids)):
            # Safety: whether it still can be renewed is decided by the log.
            expires = renewals.clock() + renewals.leader_wait_s
            renewals.reads.wait_applied(keeper.proposed, self, expires, LATE)
        else:
            self._answer([leases[each].ttl_ms if each in leases else 0 for each in self._lease_ids])

    def refused(self, _: Refusal) -> None:
        """Nobody has confirmed it in time."""
        self._answer(None)


class Renewals:
    """The lease renewals of a node, which go to the leader in batches and are confirmed without a log entry."""

    def __init__(
        self,
        standing: Standing,
        reads: Reads,
        keeper: Timekeeper,
        send: Callable[[NodeId, int, Sequence[bytes]], bool],
        dependencies: Dependencies,
        *,
        leader_wait_s: float,
        first: int,
    ) -> None:
        """
        Begin with nothing under way.

        Args:
            standing: Who leads, in which term.
            reads: Has the leadership confirmed.
            keeper: Who counts the time of leases while this node leads.
            send: Gives one frame to a peer; False if it certainly did not leave.
            dependencies: Loop, clock and state machine.
            leader_wait_s: How long a renewal may wait for a leader.
            first: Number of the first question, different for each process: a late answer must not fit a newer one.
        """
        self.standing = standing
        self.reads = reads
        self.keeper = keeper
        self.state = cast("KvStoreExecutor", dependencies.state)
        self.clock = dependencies.clock
        self._send = send
        self._call_soon = dependencies.loop.call_soon
        self._flush_booked = False
        self.leader_wait_s = leader_wait_s
        self._numbers = count(first)
        self._waiting: list[_Waiting] = []
        self._asked: dict[int, _Question] = {}
        self.renewed_total = 0
        """Renewals of this node's clients that were acknowledged."""

    def renew(self, lease_id: Index, pending: PendingRenewal, received: float, deadline: float) -> None:
        """
        Renew a lease; ``pending`` is told exactly once.

        Args:
            lease_id: The lease.
            pending: Who waits.
            received: When the request was complete, monotonic seconds.
            deadline: When it must be answered.
        """
        if len(self._waiting) >= WAITING_MAX:
            pending.refused(Refusal(ErrorCode.OVERLOADED, "too many renewals wait on this node; back off and retry"))
            return
        self._waiting.append(_Waiting(lease_id, pending, min(received + self.leader_wait_s, deadline)))
        if not self._flush_booked:
            self._flush_booked = True
            self._call_soon(self.flush)

    def flush(self) -> None:
        """Ask for everything that waits, if there is somebody to ask."""
        self._flush_booked = False
        if not self._waiting:
            return
        standing = self.standing
        leader = standing.leader
        if leader is None or (leader == standing.node_id and not self.keeper.is_current(self.clock())):
            return
        batch, self._waiting = self._waiting, []
        lease_ids = [waiting.lease_id for waiting in batch]
        if leader == standing.node_id:
            self._confirm(lease_ids, lambda answers: self._answered(batch, answers))
            return
        number = next(self._numbers)
        if self._send(leader, frames.RENEW, frames.encode_renewals(number, lease_ids)):
            self._asked[number] = _Question(batch, standing.term, self.clock())
        else:
            self._waiting = batch

    def _answered(self, batch: list[_Waiting], answers: Sequence[int] | None) -> None:
        """Times to live, 0 for a lease that has ended; None: ask again, at the next tick."""
        if answers is None:
            # The tick asks again before it calls `expire`, which would never find these waiting.
            self._wait_or_refuse(batch, self.clock())
            return
        for waiting, ttl_ms in zip(batch, answers, strict=True):
            if ttl_ms:
                self.renewed_total += 1
                waiting.pending.renewed(ttl_ms)
            else:
                waiting.pending.refused(lease_not_found(waiting.lease_id))

    # --- the leader's side --------------------------------------------------------------------------------------------

    def _confirm(self, lease_ids: Sequence[Index], answer: Callable[[list[int] | None], None]) -> None:
        """Note the renewals, then have the leadership confirmed."""
        noted, now = self.keeper.extend(lease_ids), self.clock()
        self.reads.ask(_Confirmation(self, lease_ids, noted, answer), now, now + self.leader_wait_s, confirm=True)

    def question_received(self, origin: NodeId, payload: bytes) -> None:
        """Renewals of another node's clients."""
        number, lease_ids = frames.decode_renewals(payload)
        if len(lease_ids) > WAITING_MAX:
            msg = f"a question about {len(lease_ids)} leases, more than a node has waiting"
            raise RemoteError(msg)

        def answer(answers: list[int] | None) -> None:
            self._send(origin, frames.RENEW_REPLY, frames.encode_renewals(number, answers or []))

        if self.keeper.counts():
            self._confirm(lease_ids, answer)
        else:
            answer(None)

    def answer_received(self, _: NodeId, payload: bytes) -> None:
        """What became of a question; without answers the node that was asked does not lead."""
        number, answers = frames.decode_renewals(payload)
        question = self._asked.pop(number, None)
        if question is not None:
            self._answered(question.batch, answers if len(answers) == len(question.batch) else None)

    # --- time ---------------------------------------------------------------------------------------------------------

    def expire(self, now: float) -> None:
        """Ask again where an answer may be lost, and refuse whoever ran out of time; called a few times a second."""
        if not self._waiting and not self._asked:
            return
        term = self.standing.term
        for number, question in list(self._asked.items()):
            if question.term != term or now >= question.asked_at + ASK_AGAIN_S:
                del self._asked[number]
                self._waiting += question.batch
        batch, self._waiting = self._waiting, []
        self._wait_or_refuse(batch, now)

    def _wait_or_refuse(self, batch: list[_Waiting], now: float) -> None:
        """Keep for the next question the renewals that have time left."""
        self._waiting += [waiting for waiting in batch if now < waiting.expires]
        late = [waiting for waiting in batch if now >= waiting.expires]
        if late:
            refusal = self.standing.unavailable("no leader with a quorum confirmed the renewal in time")
            for waiting in late:
                waiting.pending.refused(refusal)

    def shut_down(self, refusal: Refusal) -> None:
        """Refuse everything: this node goes away."""
        batches = [self._waiting, *(question.batch for question in self._asked.values())]
        self._waiting, self._asked = [], {}
        for waiting in (each for batch in batches for each in batch):
            waiting.pending.refused(refusal)
