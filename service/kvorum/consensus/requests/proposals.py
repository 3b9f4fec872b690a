"""
Writes that wait for their log entry: admission, forwarding, and outcomes that are certain.

Every proposal carries a tag (incarnation, boot nonce, sequence), so this node recognises its own entries when it
applies them and answers from its own apply, whoever led. Three rules make outcomes certain and keep order:

1. Terms never fall along a log. When an entry of a later term is applied here, a proposal sent in an earlier term
   that has not been applied is certainly dead: it is proposed again, in the original order, while the leader wait
   lasts, else refused with UNAVAILABLE.
2. A node sends nothing in a new term while a proposal it sent in an earlier one is undecided, so a revived proposal
   never lands after a younger one. Whatever is found dead although a younger one was applied is refused instead.
3. A follower numbers its forwards within a term and the leader takes them in unbroken sequence. After a new link the
   follower sends everything undecided again; the leader skips what it already took.
"""

from __future__ import annotations

import contextlib
import struct
from collections import deque
from typing import TYPE_CHECKING, Final

from kvorum.consensus.base import frames
from kvorum.consensus.requests.grouping import GROUP_FROM, Grouping
from kvorum.core.cluster_version import FLOOR
from kvorum.core.codec import RESERVE_AT, TAG_BYTES, operation_flaw, passes_quota
from kvorum.core.entries import HEADER_BYTES
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.limits import (
    APPEND_BYTES_MAX,
    ENTRY_BYTES_MAX,
    FORWARDED_BYTES_MAX,
    UNCOMMITTED_BYTES_MAX,
    WAITING_PROPOSAL_BYTES_MAX,
)
from kvorum.core.machine import Proposed
from kvorum.space.reserve import Reserve

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from kvorum.consensus.base.applier import Applier
    from kvorum.consensus.base.settings import ConsensusSettings, Dependencies
    from kvorum.consensus.base.standing import Standing
    from kvorum.consensus.expiry.timekeeper import Timekeeper
    from kvorum.core.cluster import Member
    from kvorum.core.entries import Entry
    from kvorum.core.ids import NodeId, Term
    from kvorum.core.machine import Event
    from kvorum.core.operations import Applied
    from kvorum.core.ports import PendingWrite
    from kvorum.space.plan import Plan

UNCOMMITTED_BYTES_ROOM: Final = UNCOMMITTED_BYTES_MAX // 4
"""Large values count by bytes: beyond this, proposals wait although fewer than the outstanding bound are under way."""

_SEQUENCE: Final = struct.Struct(">Q")
_SEQUENCE_BITS: Final = 56
"""The byte before them is `RESERVE_AT`."""
_SEQUENCE_MASK: Final = (1 << _SEQUENCE_BITS) - 1
_PREFIX_END: Final = HEADER_BYTES + 16
_FORWARD_ITEMS_MAX: Final = 0xFFFF
_EXPIRED_TEXT: Final = "the write was proposed but not decided in time; it may still take effect"


_FULL_TEXT: Final = (
    f"the writes that wait on this node have more than {WAITING_PROPOSAL_BYTES_MAX >> 20} MiB; back off and retry"
)

OLD_RIGHTS_S: Final = 0.25
"""A write that was allowed before rights were changed may wait this long for the log."""

OLD_RIGHTS: Final = Refusal(
    ErrorCode.UNAVAILABLE, "rights were changed while this write waited for the log; nothing was done, ask again"
)

_VOLUME_FULL: Final = Refusal(
    ErrorCode.QUOTA_EXCEEDED,
    "QUOTA_EXCEEDED: the disk is too full for this write, because kvorum keeps space for deletes and compactions; "
    "delete what is not needed, or free space on the volume. Deleted and expired keys give their space back once "
    "their old versions are no longer kept, after five minutes by default. "
    "`kvorum space` shows what takes the space",
)

_QUOTA: Final = Refusal(
    ErrorCode.QUOTA_EXCEEDED,
    "QUOTA_EXCEEDED: the store has reached its quota; delete what is not needed, or enlarge [quota] or the volume. "
    "Deletes are always possible, and their space comes back once the old versions are no longer kept. "
    "`kvorum space` shows what takes the space",
)


class _Proposal:
    """One write of a client of this node."""

    __slots__ = ("deadline", "payload", "pending", "position", "received", "resent", "sequence", "term")

    def __init__(self, sequence: int, payload: bytes, pending: PendingWrite, received: float, deadline: float) -> None:
        self.sequence = sequence
        self.payload = payload
        self.pending = pending
        self.received = received
        self.deadline = deadline
        self.term = 0  # 0: not sent in any term that still counts
        self.position = -1
        self.resent = False


class _Forwarded:
    """One write of another node's client, waiting for room on this leader."""

    __slots__ = ("expires", "origin", "payload", "position")

    def __init__(self, origin: NodeId, position: int, payload: bytes, expires: float) -> None:
        self.origin = origin
        self.position = position
        self.payload = payload
        self.expires = expires


class Proposals:
    """The one place that knows which writes of this node are undecided; see the module text."""

    over_quota = False
    """Whether this node, when it leads, refuses everything but deletes, locks and what the reserve takes."""
    _writable_bytes = float("inf")
    """How many more bytes of writes the volumes can take for certain. Deletes and locks pass beyond that."""
    value_of: Callable[[bytes, bytes], bytes | None]
    """Reads the store by family and key, for the reserve."""

    def __init__(
        self,
        standing: Standing,
        applier: Applier,
        timekeeper: Timekeeper,
        feed: Callable[[Event], None],
        send: Callable[[NodeId, int, Sequence[bytes]], bool],
        settings: ConsensusSettings,
        dependencies: Dependencies,
        *,
        tag_prefix: bytes,
        plan_space: Callable[[], Plan],
        first_position: int = 0,
    ) -> None:
        """
        Begin with nothing under way.

        Args:
            standing: Who leads, in which term.
            applier: What is committed waits there; a leader takes no more writes than it can follow.
            timekeeper: Has to end what ran out, and to move the clock in the log, before a write that comes late.
            feed: Gives the machine one event.
            send: Gives one frame to a peer; False if it certainly did not leave.
            settings: How long a write may wait for a leader that takes it, and how many may be undecided at once.
            dependencies: Loop and clocks.
            tag_prefix: Incarnation and boot nonce, as in every tag of this process.
            plan_space: Makes a new plan for the disks. A burst could fill a small volume between two regular looks.
            first_position: Where the stream of forwards begins in each term. Safety: different for each process, or
                a reply meant for the process before this one would refuse a write that was in fact proposed.
        """
        self._standing = standing
        self._applier = applier
        self._timekeeper = timekeeper
        self._feed = feed
        self._send = send
        self._clock = dependencies.clock
        self._wall_ms = dependencies.wall_ms
        self._call_soon = dependencies.loop.call_soon
        self._flush_booked = False
        self.grouping = Grouping(dependencies.loop, dependencies.clock, self.flush)
        self._prefix = tag_prefix
        self._plan_space = plan_space
        self._leader_wait_s = settings.leader_wait_s
        self._outstanding_max = settings.outstanding_max
        self._sequence = 0
        self._queue: deque[_Proposal | _Forwarded] = deque()
        self._queue_bytes = 0
        self._outstanding: dict[int, _Proposal] = {}
        self._forwarded_bytes = 0
        """Of the undecided writes that were sent to the leader; too high, because `_may_forward` alone corrects it."""
        self._applied_term: Term = 0  # of the newest entry applied here; what was sent in an earlier one is lost
        self._applied_sequence = 0  # of the youngest own proposal applied here; older ones are not proposed again
        self._sent_term: Term = 0  # in which proposals were last sent, to the own log or to the leader
        self._first_position = self._next_position = first_position
        self._resync = True  # the next forward tells the leader to expect its first position, whatever came before
        self._refused_term: Term = 0  # whose leader said that it does not lead: nothing more is forwarded in it
        self._expected: dict[bytes, int] = {}  # as the leader: the next position of each process that forwards
        self._led_term: Term = 0  # to which `_expected` belongs
        self._rights_changed_at = float("-inf")
        self.reserve = Reserve()
        self.forwarded_total = self.revived_total = 0
        self.committed_total = self.refused_total = self.timeouts_total = 0

    @property
    def pending_count(self) -> int:
        """Writes of this node's clients that are not answered yet, and forwards waiting for room."""
        return len(self._queue) + len(self._outstanding)

    # --- from routing ---

    def propose(self, body: bytes, pending: PendingWrite, received: float, deadline: float) -> None:
        """
        Take one write; ``pending`` is told exactly once.

        Args:
            body: Operation bytes of `core.codec`, without tag.
            pending: Who waits. Its attribute ``reserve``, if it has one, is the part of the reserve for the write.
            received: When the request was complete, monotonic seconds.
            deadline: When it must be answered.
        """
        if not self._standing.takes_writes:
            pending.decided(0, self._standing.gone())
            return
        size = len(body)
        if self._queue_bytes > WAITING_PROPOSAL_BYTES_MAX:
            self.refused_total += 1
            pending.decided(0, Refusal(ErrorCode.OVERLOADED, _FULL_TEXT))
            return
        if size + TAG_BYTES + HEADER_BYTES > ENTRY_BYTES_MAX:
            self.refused_total += 1
            pending.decided(0, Refusal(ErrorCode.TOO_LARGE, f"the write needs a log entry above {ENTRY_BYTES_MAX} B"))
            return
        if deadline <= self._clock():
            # It waited behind earlier requests of its connection for longer than its own deadline.
            self.refused_total += 1
            pending.decided(
                0, self._standing.unavailable("the deadline of the write passed before it could be proposed")
            )
            return
        self._sequence = sequence = self._sequence + 1
        payload = self._prefix + _SEQUENCE.pack(getattr(pending, "reserve", 0) << _SEQUENCE_BITS | sequence) + body
        self._queue.append(_Proposal(sequence, payload, pending, received, deadline))
        self._queue_bytes += len(payload)
        if not self._flush_booked and not (self.grouping.spacing.timer and len(self._queue) < GROUP_FROM):
            self._flush_booked = True
            self._call_soon(self.flush)

    # --- sending ---

    def _flush_soon(self) -> None:
        """Collect what this turn of the loop brings, then hand it over as one batch."""
        if not self._flush_booked:
            self._flush_booked = True
            self._call_soon(self.flush)

    def flush(self) -> None:
        """Send what may be sent now: as leader into the log, else to the leader."""
        self._flush_booked = False
        if not self._queue:
            return
        standing = self._standing
        leader = standing.leader
        if leader is None or (standing.term != self._sent_term and not self._may_send_in(standing.term)):
            return
        if leader == standing.node_id:
            self._append(self._room())
        elif standing.term != self._refused_term:
            self._forward(leader)

    def _room(self) -> int:
        """Entries that may be appended now; none while the engine is stalled, or while a larger group is worth it."""
        machine = self._standing.machine
        if self._applier.stalled or machine is None or machine.uncommitted_bytes > UNCOMMITTED_BYTES_ROOM:
            return 0
        if machine.transferring_to is not None:
            return 0  # what waits goes to the next leader
        if not self._timekeeper.is_current(self._clock()):
            return 0
        under_way = machine.last_index - self._standing.applied_index
        if self.grouping.holds_back(len(self._queue), under_way):
            return 0
        return self._outstanding_max - under_way

    def _may_send_in(self, term: Term) -> bool:
        """Rule 2 of the module text for a term that is new here; also opens its stream of forwards."""
        if self._standing.cluster_version < FLOOR:
            return False  # a new cluster, or old data: the rules before the rise don't know every operation
        if any(proposal.term < term for proposal in self._outstanding.values()):
            return False
        self._sent_term = term
        self._next_position = self._first_position
        self._resync = True
        return True

    def follow(self, plan: Plan) -> None:
        """Take only the writes for which this plan has space."""
        self.over_quota, self._writable_bytes = plan.is_over_quota, plan.writable_bytes

    def _append(self, room: int) -> None:
        if self._queue_bytes > self._writable_bytes:
            self.follow(self._plan_space())
        writable_bytes, when_full = (0, _QUOTA) if self.over_quota else (self._writable_bytes, _VOLUME_FULL)
        payloads, total = self._take(room, writable_bytes, when_full)
        if payloads:
            self._queue_bytes -= total
            self._writable_bytes -= total
            if self.grouping.pause_s_per_byte:
                self.grouping.pause_after(total)
            if self._clock() > self._timekeeper.clock_due:
                self._timekeeper.move_clock()
            self._feed(Proposed(payloads, self._wall_ms()))
            if self._queue:
                self._flush_soon()

    def _take(self, room: int, writable_bytes: float, when_full: Refusal) -> tuple[list[bytes], int]:
        """The next writes for the log, and their bytes."""
        queue, outstanding, term = self._queue, self._outstanding, self._sent_term
        payloads: list[bytes] = []
        total = 0
        while queue and len(payloads) < room and total < APPEND_BYTES_MAX:
            item = queue.popleft()
            payload = item.payload
            if total + len(payload) > writable_bytes and not self._passes_when_full(payload):
                self._queue_bytes -= len(payload)
                self._refuse(item, when_full)
                continue
            total += len(payload)
            payloads.append(payload)
            if type(item) is _Proposal:
                item.term = term
                outstanding[item.sequence] = item
        return payloads, total

    def _passes_when_full(self, payload: bytes) -> bool:
        passes = passes_quota(payload, TAG_BYTES) or self.reserve.take(payload[RESERVE_AT], len(payload))
        if passes:
            # A store that can't be read must not lose the proposal. rocksdict reports damage as a bare Exception.
            with contextlib.suppress(Exception):
                self.reserve.count_deletes(payload, self.value_of)
        return passes

    def _forward(self, leader: NodeId) -> None:
        """Send own proposals to the leader, as far as the bound on undecided ones allows."""
        now = self._clock()
        while self._queue and len(self._outstanding) < self._outstanding_max and self._may_forward():
            batch: list[_Proposal] = []
            total = 0
            room = min(self._outstanding_max - len(self._outstanding), _FORWARD_ITEMS_MAX)
            for item in self._queue:
                if len(batch) == room or total >= APPEND_BYTES_MAX:
                    break
                assert type(item) is _Proposal, "a follower holds no forwards of others"
                batch.append(item)
                total += len(item.payload)
            if not self._send_forward(leader, batch, self._next_position, now):
                return
            for item in batch:
                self._queue.popleft()
                item.term = self._sent_term
                item.position = self._next_position
                item.resent = False
                self._next_position += 1
                self._outstanding[item.sequence] = item
            self._queue_bytes -= total
            self._forwarded_bytes += total
            self.forwarded_total += len(batch)

    def _may_forward(self) -> bool:
        """Whether the undecided writes leave memory for more."""
        if self._forwarded_bytes >= FORWARDED_BYTES_MAX:
            # Counted here and not at each answer, which nearly all writes would pay for nothing.
            self._forwarded_bytes = sum(len(proposal.payload) for proposal in self._outstanding.values())
        return self._forwarded_bytes < FORWARDED_BYTES_MAX

    def _send_forward(self, leader: NodeId, batch: Sequence[_Proposal], first: int, now: float) -> bool:
        wait = self._leader_wait_s
        items = [
            frames.ForwardItem(
                max(0, int((min(p.received + wait, p.deadline) - now) * 1000)),
                p.payload,
            )
            for p in batch
        ]
        parts = frames.encode_forward(self._sent_term, first, items, resync=self._resync)
        if not self._send(leader, frames.FORWARD, parts):
            return False
        self._resync = False
        return True

    def link_restored(self, peer: NodeId) -> None:
        """Our link to a peer stands again: frames given to the old one may be lost, so send the undecided again."""
        if peer == self._standing.leader and self._sent_term == self._standing.term:
            self._resend(peer, 0)
        self.flush()

    def _resend(self, leader: NodeId, position: int) -> None:
        """Go back: everything undecided of this term from ``position`` on, in order."""
        undecided = [
            p for p in self._outstanding.values() if p.term == self._sent_term and p.position >= max(position, 0)
        ]
        undecided.sort(key=lambda proposal: proposal.position)
        for proposal in undecided:
            # Safety: all of them, also those that a full link keeps from leaving now: their first copy may be taken.
            proposal.resent = True
        now = self._clock()
        while undecided:
            run, total = [undecided[0]], len(undecided[0].payload)
            for proposal in undecided[1:]:
                if proposal.position != run[-1].position + 1 or total >= APPEND_BYTES_MAX:
                    break
                run.append(proposal)
                total += len(proposal.payload)
            del undecided[: len(run)]
            self._resync = True  # positions between two runs were decided here: the leader must not wait for them
            if not self._send_forward(leader, run, run[0].position, now):
                self._resync = True
                return
        # The next new forward may follow a decided position that the leader never saw.
        self._resync = True

    # --- the leader's side of forwards ---

    def forward_received(self, origin: NodeId, payload: bytes) -> None:
        """Take a follower's forwards into the queue in unbroken sequence, or say why not."""
        forward = frames.decode_forward(payload)
        standing = self._standing
        if standing.leader != standing.node_id or standing.term != forward.term:
            self._reply(origin, frames.ForwardReply(frames.NOT_LEADER, forward.term, forward.first))
            return
        if not forward.items:
            return
        if self._led_term != standing.term:
            self._led_term = standing.term
            self._expected.clear()
        stream = forward.items[0].payload[:16]
        expected = self._expected.get(stream, 0)
        if forward.first > expected:
            if not forward.resync:
                self._reply(origin, frames.ForwardReply(frames.GAP, forward.term, expected))
                return
            expected = forward.first
        now = self._clock()
        for position, item in enumerate(forward.items, forward.first):
            if position < expected:
                continue
            expected = position + 1
            refusal = self._forward_refusal(item.payload)
            if refusal is not None:
                self._reply(origin, frames.ForwardReply(frames.REFUSED, forward.term, position, refusal))
                continue
            self._queue.append(_Forwarded(origin, position, item.payload, now + item.wait_ms / 1000))
            self._queue_bytes += len(item.payload)
        self._expected[stream] = expected
        self.flush()

    def _forward_refusal(self, payload: bytes) -> Refusal | None:
        """Why a write of another node may not enter the log, or not now; None if it may."""
        if self._queue_bytes > WAITING_PROPOSAL_BYTES_MAX:
            return Refusal(ErrorCode.OVERLOADED, "too many writes wait on the leader; back off and retry")
        if len(payload) + HEADER_BYTES > ENTRY_BYTES_MAX:
            return Refusal(ErrorCode.TOO_LARGE, f"the write needs a log entry above {ENTRY_BYTES_MAX} B")
        flaw = operation_flaw(payload, TAG_BYTES)
        return Refusal(ErrorCode.UNSUPPORTED, f"the leader cannot apply this write: {flaw}") if flaw else None

    def ask_for_lost(self, members: Iterable[Member]) -> None:
        """This node leads on after a silence in which it heard nobody: have the others send what is undecided again."""
        for member in members:
            if member.node_id != self._standing.node_id:
                self._reply(member.node_id, frames.ForwardReply(frames.GAP, self._standing.term, 0))

    def _reply(self, origin: NodeId, reply: frames.ForwardReply) -> None:
        self._send(origin, frames.FORWARD_REPLY, frames.encode_forward_reply(reply))

    # --- the follower's side of replies ---

    def forward_reply_received(self, peer: NodeId, payload: bytes) -> None:
        """Learn that forwards were not taken."""
        reply = frames.decode_forward_reply(payload)
        if reply.term != self._sent_term:
            return
        if reply.kind == frames.GAP:
            if peer == self._standing.leader and reply.term == self._standing.term:
                self._resend(peer, reply.position)
        elif reply.kind == frames.NOT_LEADER:
            self._refused_term = reply.term
            self._take_back(
                [
                    p
                    for p in self._outstanding.values()
                    if p.term == reply.term and p.position >= reply.position and not p.resent
                ]
            )
        elif reply.kind == frames.REFUSED and reply.refusal is not None:
            for proposal in list(self._outstanding.values()):
                if proposal.term == reply.term and proposal.position == reply.position:
                    del self._outstanding[proposal.sequence]
                    self.refused_total += 1
                    proposal.pending.decided(0, reply.refusal)

    # --- what the log decides ---

    def applied(self, entries: Sequence[Entry], outcomes: Sequence[Applied | Refusal | None]) -> None:
        """One applied group: answer those of this node, and retry or refuse those that a later term proves lost."""
        if entries[-1].term == self._applied_term:
            if len(entries) >= GROUP_FROM and self._standing.is_leader:
                self.grouping.applied(len(entries), len(self._queue))
            self._answer(entries, outcomes)
            return
        start = 0
        for at, entry in enumerate(entries):
            if entry.term != self._applied_term:
                self._answer(entries[start:at], outcomes[start:at])
                start = at
                self._applied_term = entry.term
                self._take_back([p for p in self._outstanding.values() if p.term < entry.term])
        self._answer(entries[start:], outcomes[start:])
        self._flush_soon()

    def _answer(self, entries: Sequence[Entry], outcomes: Sequence[Applied | Refusal | None]) -> None:
        if not self._outstanding and not self._queue:
            return  # as on most followers: no write of this node waits, and later ones are younger than all of these
        prefix, pop, unpack = self._prefix, self._outstanding.pop, _SEQUENCE.unpack_from
        for entry, outcome in zip(entries, outcomes, strict=True):
            record = entry.record
            if outcome is not None and record.startswith(prefix, HEADER_BYTES):
                sequence = unpack(record, _PREFIX_END)[0] & _SEQUENCE_MASK
                if sequence > self._applied_sequence:  # noqa: PLR1730 - `max` is slow, and this runs for every write
                    self._applied_sequence = sequence
                proposal = pop(sequence, None)
                if proposal is not None:
                    self.committed_total += 1
                    proposal.pending.decided(entry.index, outcome)
        if self._queue:
            self._flush_soon()

    def _take_back(self, proposals: list[_Proposal]) -> None:
        """Queue proposals that are certainly not in the log again, first and in their order, or refuse them."""
        now = self._clock()
        proposals.sort(key=lambda proposal: proposal.sequence, reverse=True)
        for proposal in proposals:
            del self._outstanding[proposal.sequence]
            if proposal.sequence < self._applied_sequence:
                # Safety: the leader never had it, but had younger ones (it was mute for a moment, or a reply got lost).
                self.refused_total += 1
                proposal.pending.decided(0, self._standing.unavailable("the leader changed before it took the write"))
                continue
            proposal.term = 0
            self._queue.appendleft(proposal)
            self._queue_bytes += len(proposal.payload)
            self.revived_total += 1
        if proposals:
            self.expire(now)

    def leadership_changed(self) -> None:
        """Forwards of others that wait here die with our leadership; their own nodes revive them (rule 1)."""
        standing = self._standing
        leader = standing.leader
        if leader != standing.node_id and self._queue:
            kept: deque[_Proposal | _Forwarded] = deque(item for item in self._queue if type(item) is _Proposal)
            self._queue = kept
            self._queue_bytes = sum(len(item.payload) for item in kept)
        if leader is not None and leader != standing.node_id and self._sent_term == standing.term != self._refused_term:
            # The leader of the same term again, after a doubt: its link may have come back while nobody led.
            self._resend(leader, 0)
        self._flush_soon()

    # --- time ---

    def rights_changed(self) -> None:
        """What clients may do has changed: own writes that wait here from before must not wait for long."""
        self._rights_changed_at = self._clock()

    def _refuse_old(self, now: float) -> None:
        """Refuse writes that were allowed by former rights, and have waited since."""
        before = min(self._rights_changed_at, now - OLD_RIGHTS_S)
        old = [item for item in self._queue if type(item) is _Proposal and item.received <= before]
        if old:
            gone = set(old)
            self._queue = deque(item for item in self._queue if item not in gone)
            self._queue_bytes -= sum(len(item.payload) for item in old)
            self.refused_total += len(old)
            for item in old:
                item.pending.decided(0, OLD_RIGHTS)

    def expire(self, now: float) -> None:
        """Answer whoever ran out of time; called a few times a second and after a revival."""
        if self._queue and now - self._rights_changed_at < 4 * OLD_RIGHTS_S:
            self._refuse_old(now)
        if self._queue:
            self._expire_queue(now)
            self._flush_soon()  # refusals and time-outs make room as well, and nothing else may happen here
        late = [p for p in self._outstanding.values() if now >= p.deadline]
        for proposal in late:
            del self._outstanding[proposal.sequence]
            self.timeouts_total += 1
            proposal.pending.decided(0, Refusal(ErrorCode.TIMEOUT, _EXPIRED_TEXT))

    def _expire_queue(self, now: float) -> None:
        wait = self._leader_wait_s
        leads = self._standing.leader == self._standing.node_id
        late: list[_Proposal | _Forwarded] = []
        kept: deque[_Proposal | _Forwarded] = deque()
        for item in self._queue:
            if isinstance(item, _Proposal):
                expired = now >= min(item.received + wait, item.deadline)
            else:
                # Only as the leader: a node that takes no part cannot send the refusal to the node that waits for it.
                expired = leads and now >= item.expires
            (late if expired else kept).append(item)
        if not late:
            return
        self._queue = kept
        self._queue_bytes -= sum(len(item.payload) for item in late)
        why = "no leader with a quorum took the write in time"
        for item in late:
            if isinstance(item, _Proposal):
                self._refuse(item, self._standing.unavailable(why))
            else:
                refusal = Refusal(ErrorCode.UNAVAILABLE, "the leader had no room for the write in time; retry")
                self._refuse(item, refusal)

    def _refuse(self, item: _Proposal | _Forwarded, refusal: Refusal) -> None:
        """Tell whoever waits for a write that has left the queue and will not enter the log."""
        self.refused_total += 1
        if isinstance(item, _Proposal):
            item.pending.decided(0, refusal)
        else:
            self._reply(item.origin, frames.ForwardReply(frames.REFUSED, self._led_term, item.position, refusal))

    def shut_down(self) -> None:
        """Refuse what was never sent; what was sent may still be answered by the log, or ends as unknown."""
        queue, self._queue, self._queue_bytes = self._queue, deque(), 0
        for item in queue:
            if isinstance(item, _Proposal):
                item.pending.decided(0, self._standing.gone())

    def snapshot_installed(self) -> None:
        """Whether what was sent is in the log can no longer be seen: it may be part of the snapshot."""
        self._give_up_outstanding()
        self._flush_soon()

    def abandon(self) -> None:
        """This node can tell no outcome any more: what waits was never sent, what was sent is unknown."""
        self.shut_down()
        self._give_up_outstanding()

    def _give_up_outstanding(self) -> None:
        outstanding, self._outstanding = self._outstanding, {}
        for proposal in outstanding.values():
            proposal.pending.decided(0, Refusal(ErrorCode.TIMEOUT, _EXPIRED_TEXT))
