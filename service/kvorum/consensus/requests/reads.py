"""
Reads that wait: for a confirmed index from the leader, then for this node's own apply to reach it.

Reads that arrive in one turn of the loop share one question, questions share one round of the leader (Raft
dissertation 6.4). A question whose answer may be lost (leader changed, link broke) is asked again; reading twice is
harmless. Everything ends within its bound: the leader wait for an index, the deadline for the apply.
"""

from __future__ import annotations

import asyncio
import heapq
from itertools import count
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.consensus.base import frames
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.machine import ReadAsked
from kvorum.observe.histogram import LatencyHistogram

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kvorum.consensus.base.settings import Dependencies
    from kvorum.consensus.base.standing import Standing
    from kvorum.core.ids import Index, NodeId
    from kvorum.core.machine import Event
    from kvorum.core.ports import PendingRead

WAITING_READS_MAX: Final = 200_000
"""Reads waiting on one node: every connection's backlog is bounded already, this bounds their sum."""


type _Waiting = tuple[PendingRead, float, float, bool]
"""Who waits, since when, its deadline, and whether a quorum must confirm: a plain tuple, as there is one per read."""
_CONFIRM: Final = 3


class _Remote(NamedTuple):
    origin: NodeId
    request: int


class _ForApply(NamedTuple):
    """Ordered by index, then by arrival."""

    ready_at: Index
    number: int
    deadline: float
    refusal: Refusal
    pending: PendingRead


ASK_AGAIN_S: Final = 0.5
"""A question to the leader without an answer for this long is asked again: the answer may be lost with its own link."""

SAY_WAITING_S: Final = 0.05
"""The shortest time between two questions whose only purpose is to tell the leader that clients wait here."""

_LATE: Final = Refusal(ErrorCode.TIMEOUT, "the read was not finished in time; retry")


class Reads:
    """Questions under way and the reads that wait for their answers; see the module text."""

    def __init__(
        self,
        standing: Standing,
        is_current: Callable[[float], bool],
        feed: Callable[[Event], None],
        send: Callable[[NodeId, int, Sequence[bytes]], bool],
        dependencies: Dependencies,
        *,
        leader_wait_s: float,
        first_request: int = 1,
    ) -> None:
        """
        Begin with nothing under way.

        Args:
            standing: Who leads, and what this node shows.
            is_current: Whether this node may serve as the leader at this time (`Timekeeper.is_current`).
            feed: Gives the machine one event.
            send: Gives one frame to a peer; False if it certainly did not leave.
            dependencies: Loop and clock.
            leader_wait_s: How long a read may wait for an index.
            first_request: Number of the first question. Safety: different for each process, or a late answer to the
                process before this one would serve a newer read at an older index.
        """
        self._standing = standing
        self._is_current = is_current
        self._feed = feed
        self._send = send
        self._clock = dependencies.clock
        self._call_soon = dependencies.loop.call_soon
        self._flush_booked = False
        self._leader_wait_s = leader_wait_s
        self._asking: list[_Waiting] = []
        self._asked: dict[int, list[_Waiting]] = {}
        self._asked_at: dict[int, float] = {}
        """When each question went to another node; this node's own are always answered or dropped."""
        self._confirming: dict[int, float] = {}
        """When each of this node's own questions to its algorithm was asked."""
        self.index_times = LatencyHistogram(0.0001, 16)
        """From a question until its index is known; one question serves all reads of a turn of the loop."""
        self._remote: dict[int, _Remote] = {}
        self._numbers = count(first_request)
        self._arrivals = count()
        self._for_apply: list[_ForApply] = []
        self._said_waiting_at = float("-inf")
        self._closed: Refusal | None = None

    @property
    def pending_count(self) -> int:
        """Reads that are not served yet."""
        return len(self._asking) + sum(map(len, self._asked.values())) + len(self._for_apply)

    @property
    def any_under_way(self) -> bool:
        """Whether a read waits for what exists. Watchers wait for the next version, which may never come."""
        ahead = sum(entry.refusal.code == ErrorCode.FUTURE_VERSION for entry in self._for_apply)
        return self.pending_count > ahead

    # --- asking ---

    def ask(self, pending: PendingRead, received: float, deadline: float, *, confirm: bool = True) -> None:
        """
        Serve ``pending`` once it is linearizable here (or, without ``confirm``, as fresh as the leader's own state).

        Args:
            pending: Who waits; told exactly once.
            received: When the request was complete, monotonic seconds.
            deadline: When it must be answered.
            confirm: Whether a quorum must confirm the leader.
        """
        if not self._standing.takes_requests:
            pending.refused(self._standing.gone())
            return
        if len(self._asking) >= WAITING_READS_MAX:
            pending.refused(self._standing.unavailable("too many reads wait on this node"))
            return
        self._asking.append((pending, received, deadline, confirm))
        if not self._flush_booked:
            self._flush_booked = True
            self._call_soon(self.flush)

    def _flush_soon(self) -> None:
        """Collect what this turn of the loop brings, then ask once for all of it."""
        if not self._flush_booked:
            self._flush_booked = True
            self._call_soon(self.flush)

    def flush(self) -> None:
        """Ask for everything that is waiting, if there is somebody to ask."""
        self._flush_booked = False
        if not self._asking:
            return
        standing = self._standing
        leader = standing.leader
        if leader is None:
            return
        if leader != standing.node_id:
            self._ask_leader(leader)
            return
        if not self._is_current(self._clock()):
            return
        waiting, self._asking = self._asking, []
        unconfirmed = [w for w in waiting if not w[_CONFIRM]]
        if unconfirmed:
            self._serve_at(standing.applied_index, unconfirmed)
        confirmed = [w for w in waiting if w[_CONFIRM]] if unconfirmed else waiting
        if confirmed:
            request = next(self._numbers)
            self._asked[request] = confirmed
            self._confirming[request] = self._clock()
            self._feed(ReadAsked(request))

    def _ask_leader(self, leader: NodeId) -> None:
        waiting, self._asking = self._asking, []
        for confirm in (True, False):
            batch = [w for w in waiting if w[_CONFIRM] is confirm]
            if not batch:
                continue
            request = next(self._numbers)
            if self._send(leader, frames.READ_INDEX, frames.encode_read(request, confirm=confirm)):
                self._asked[request] = batch
                self._asked_at[request] = self._clock()
            else:
                self._asking += batch

    def ask_again(self) -> None:
        """The leader or the link to it changed: answers may be lost."""
        for request in list(self._asked):
            self._asking += self._asked.pop(request)
        self._asked_at.clear()
        self._confirming.clear()
        self._flush_soon()

    # --- answers ---

    def confirmed(self, requests: Sequence[int], index: Index) -> None:
        """The algorithm confirmed these requests at ``index``."""
        for request in requests:
            remote = self._remote.pop(request, None)
            if remote is not None:
                parts = frames.encode_read_reply(remote.request, index)
                self._send(remote.origin, frames.READ_INDEX_REPLY, parts)
            else:
                self._note_index_time(self._confirming.pop(request, None))
                self._serve_at(index, self._asked.pop(request, []))

    def dropped(self, requests: Sequence[int]) -> None:
        """Leadership was lost before these were confirmed."""
        for request in requests:
            remote = self._remote.pop(request, None)
            if remote is not None:
                parts = frames.encode_read_reply(remote.request, None)
                self._send(remote.origin, frames.READ_INDEX_REPLY, parts)
            else:
                self._confirming.pop(request, None)
                self._asking += self._asked.pop(request, [])
        self._flush_soon()

    def question_received(self, origin: NodeId, payload: bytes) -> None:
        """A follower asks for an index."""
        number, confirm = frames.decode_read(payload)
        standing = self._standing
        if not self._is_current(self._clock()):
            self._send(origin, frames.READ_INDEX_REPLY, frames.encode_read_reply(number, None))
        elif not confirm:
            self._send(origin, frames.READ_INDEX_REPLY, frames.encode_read_reply(number, standing.applied_index))
        else:
            request = next(self._numbers)
            self._remote[request] = _Remote(origin, number)
            self._feed(ReadAsked(request))

    def answer_received(self, _: NodeId, payload: bytes) -> None:
        """The leader named an index, or said that it does not lead."""
        request, index = frames.decode_read_reply(payload)
        asked_at = self._asked_at.pop(request, None)
        batch = self._asked.pop(request, None)
        if batch is None:
            return
        if index is None:
            self._asking += batch  # the tick asks again: at once would spin on a node that has just lost its leadership
        else:
            self._note_index_time(asked_at)
            self._serve_at(index, batch)

    def _note_index_time(self, asked_at: float | None) -> None:
        if asked_at is not None:
            self.index_times.observe(self._clock() - asked_at)

    # --- waiting for the own apply ---

    def _serve_at(self, index: Index, batch: Sequence[_Waiting]) -> None:
        if self._standing.applied_index >= index:
            for pending, _, _, _ in batch:
                pending.serve()
            return
        for pending, _, deadline, _ in batch:
            self.wait_applied(index, pending, deadline, _LATE)

    def wait_applied(self, index: Index, pending: PendingRead, expires: float, refusal: Refusal) -> None:
        """Serve ``pending`` when ``index`` is applied here, or refuse it with ``refusal`` at ``expires``."""
        if self._closed is not None:
            pending.refused(self._closed)
            return
        heapq.heappush(self._for_apply, _ForApply(index, next(self._arrivals), expires, refusal, pending))
        self._say_waiting(self._clock())

    def _say_waiting(self, now: float) -> None:
        """A busy leader holds nothing back from a follower that asks (`raft.pace`); the answer is of no interest."""
        leader = self._standing.leader
        if now - self._said_waiting_at >= SAY_WAITING_S and leader is not None and leader != self._standing.node_id:
            self._said_waiting_at = now
            self._send(leader, frames.READ_INDEX, frames.encode_read(next(self._numbers), confirm=False))

    def applied(self, index: Index) -> None:
        """This node now shows everything up to ``index``."""
        waiting = self._for_apply
        while waiting and waiting[0].ready_at <= index:
            heapq.heappop(waiting).pending.serve()

    # --- time ---

    def expire(self, now: float) -> None:
        """Refuse whoever ran out of time; called a few times a second."""
        for request in [r for r, asked_at in self._asked_at.items() if now >= asked_at + ASK_AGAIN_S]:
            del self._asked_at[request]
            self._asking += self._asked.pop(request, [])
        late = [w for w in self._asking if self._is_late(w, now)]
        if late:
            self._asking = [w for w in self._asking if not self._is_late(w, now)]
        for request, batch in list(self._asked.items()):
            expired = [w for w in batch if self._is_late(w, now)]
            if expired:
                late += expired
                kept = [w for w in batch if not self._is_late(w, now)]
                if kept:
                    self._asked[request] = kept
                else:
                    del self._asked[request]
        for pending, _, _, _ in late:
            pending.refused(self._standing.unavailable("no leader confirmed the read in time"))
        if any(now >= entry.deadline for entry in self._for_apply):
            overdue = sorted(entry for entry in self._for_apply if now >= entry.deadline)
            self._for_apply = [entry for entry in self._for_apply if now < entry.deadline]
            heapq.heapify(self._for_apply)
            for entry in overdue:
                entry.pending.refused(entry.refusal)
        if self._for_apply:
            self._say_waiting(now)

    def _is_late(self, waiting: _Waiting, now: float) -> bool:
        _, received, deadline, _ = waiting
        return now >= min(received + self._leader_wait_s, deadline)

    def shut_down(self, refusal: Refusal) -> None:
        """Refuse everything, and whoever would wait from now on: this node hears of nothing new any more."""
        self._closed = refusal
        waiting = [w[0] for w in self._asking]
        waiting += [w[0] for batch in self._asked.values() for w in batch]
        waiting += [entry.pending for entry in self._for_apply]
        self._asking, self._asked, self._for_apply = [], {}, []
        self._confirming.clear()
        for pending in waiting:
            pending.refused(refusal)


class _Confirmation:
    """A read that wants nothing but to be legal."""

    def __init__(self) -> None:
        self.refusal: asyncio.Future[Refusal | None] = asyncio.get_running_loop().create_future()

    def serve(self) -> None:
        """Tell the waiter that the read is legal."""
        if not self.refusal.done():
            self.refusal.set_result(None)

    def refused(self, refusal: Refusal) -> None:
        """Tell the waiter why the read will not be legal in time."""
        if not self.refusal.done():
            self.refusal.set_result(refusal)


async def confirm(reads: Reads, clock: Callable[[], float], timeout_s: float) -> Refusal | None:
    """Have a quorum confirm that this node shows everything acknowledged before this call; else, why it cannot."""
    now, read = clock(), _Confirmation()
    reads.ask(read, now, now + timeout_s)
    return await read.refusal
