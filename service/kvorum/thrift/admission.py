"""
Admission control: lets a `Window` of work into the log, and has the other writes wait (thrift/DESIGN.md).

Reads, renewals and later writes wait until the log is applied. A write that waits here instead delays none of them,
and can be refused with certainty. Connections take turns by their work, and each keeps the order of its own writes.
"""

from __future__ import annotations

import heapq
from collections import deque
from itertools import count
from math import inf
from typing import TYPE_CHECKING, Final

from kvorum.consensus.requests.proposals import OLD_RIGHTS, OLD_RIGHTS_S
from kvorum.core.codec import IDENTIFIED, IDENTITY_BYTES, OPCODE_COMMIT
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.limits import WAITING_PROPOSAL_BYTES_MAX
from kvorum.thrift.window import Window

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Protocol

    from kvorum.core.ports import PendingWrite
    from kvorum.thrift.heavy_clients import HeavyClients

    class _Pipeline(Protocol):
        flow: Flow
        running: int

    class _Caller(Protocol):
        address: str
        proofs: tuple[str, ...]

    class Writer(Protocol):
        """What this needs of a connection."""

        closed: bool
        half_closed: bool

        @property
        def pipeline(self) -> _Pipeline:
            """The connection's calls."""

        @property
        def caller(self) -> _Caller:
            """Who the client is."""

        def abort(self) -> None:
            """Close without answering."""

    class Write(PendingWrite, Protocol):
        """What this needs of `adapter.call.WriteCall`."""

        received: float
        deadline: float
        reply: bytes | None
        work: int
        entered: float
        load: int

        @property
        def connection(self) -> Writer:
            """Where it came."""

        def fail(self, refusal: Refusal) -> None:
            """Answer with failure."""

        def drop(self) -> None:
            """Count that the client is gone."""


OPERATION_BYTES: Final = 500
"""The work of a write is one, and one more for each operation of a commit and for so many bytes."""

_COUNT_AT: Final = {OPCODE_COMMIT: 10, OPCODE_COMMIT | IDENTIFIED: 10 + IDENTITY_BYTES}
"""Where a commit has the number of its operations; see `core.codec`."""

LIGHT_WORK: Final = 16
LIGHT_LOAD_MAX: Final = 256
"""A write of little work that is alone on its connection is *light*. So much light work passes beside the window."""

PATIENCE_S: Final = 0.2
"""A client that backs off is refused after this wait. Its calls count as unanswered after half a second."""

DEADLINE_SHARE: Final = 0.8
"""Any write is refused after this share of its time. Later it would enter the log only to end as unknown."""

WAITING_BYTES_MAX: Final = 2 * WAITING_PROPOSAL_BYTES_MAX
CALL_BYTES: Final = 512
"""Memory of all waiting writes, and of one beside its body."""

LOOK_S: Final = 0.05

_OVERLOADED: Final = Refusal(ErrorCode.OVERLOADED, "more writes come than the cluster can take; slow down")
_NO_LEADER: Final = Refusal(ErrorCode.UNAVAILABLE, "no leader with a quorum took the write in time")


class Flow:
    """The writes of one connection."""

    __slots__ = ("backs_off", "has_turn", "served", "waiting")

    def __init__(self) -> None:
        self.waiting: deque[tuple[Write, bytes]] = deque()
        self.served = 0.0
        """The virtual time up to which the connection has had its share."""
        self.has_turn = False
        self.backs_off = False
        """The client has said that it slows down when it is refused. Other clients are slowed down by waiting."""


class Admission:
    """Start-time fair queuing. The virtual time is the work that a connection has had if it has always waited."""

    def __init__(
        self,
        propose: Callable[[bytes, PendingWrite, float, float], None],
        heavy_clients: HeavyClients,
        leader_wait_s: float,
        *,
        clock: Callable[[], float],
        wall: Callable[[], float],
        later: Callable[[float, Callable[[], None]], object],
    ) -> None:
        self._propose = propose
        self._leader_wait_s = leader_wait_s
        self._clock, self._wall, self._later = clock, wall, later
        self.window = Window()
        self.heavy_clients = heavy_clients
        self._load = self._light_load = self._waiting_bytes = 0
        self._turns: list[tuple[float, int, Flow]] = []
        self._arrivals = count()
        self._virtual_time = self._served_max = 0.0
        self._is_booked = self._is_looking = False
        self._progress_at = self.rights_changed_at = -inf
        self.waiting_count = self.shed_total = 0

    def write(self, body: bytes, call: Write) -> None:
        """Pass a write on to routing, now or in its turn, or refuse it."""
        call.work = work = 1 + len(body) // OPERATION_BYTES
        if (count_at := _COUNT_AT.get(body[0])) is not None:
            call.work = work = work + int.from_bytes(body[count_at : count_at + 4], "big")
        connection = call.connection
        is_light = work <= LIGHT_WORK and connection.pipeline.running == 1
        if is_light and self._light_load < LIGHT_LOAD_MAX:
            self._light_load += work
            call.load = 0
            self._propose(body, call, call.received, call.deadline)
        elif not self._turns and self._load < self.window.size:
            self._enter(body, call, self._clock())
        elif self._waiting_bytes < WAITING_BYTES_MAX or is_light:
            self._queue(body, call)
        else:
            self._refuse(call, _OVERLOADED)

    def decided(self, call: Write, index: int) -> None:
        """Routing has answered a write; ``index`` is 0 unless the write was applied."""
        if not call.load:
            self._light_load -= call.work
            if self._load and index:
                self.window.note_latency(self._clock() - call.received)
            return
        if index:
            self._progress_at = now = self._clock()
            self.window.probe(now, self._wall(), self._load)
            self.window.note(call.entered, now, call.load)
        self._load -= call.work
        if self._turns and not self._is_booked:
            self._is_booked = True
            self._later(0.0, self._admit)

    def _enter(self, body: bytes, call: Write, now: float) -> None:
        call.load = self._load = self._load + call.work
        call.entered = now
        self._propose(body, call, self._leaderless_since(call), call.deadline)

    def _leaderless_since(self, call: Write) -> float:
        """A wait here counts as a wait for a leader only while nothing is decided."""
        return max(call.received, self._progress_at - OLD_RIGHTS_S)

    def _queue(self, body: bytes, call: Write) -> None:
        connection = call.connection
        flow = connection.pipeline.flow
        flow.waiting.append((call, body))
        self.waiting_count += 1
        self._waiting_bytes += len(body) + CALL_BYTES
        self.heavy_clients.note(call.received, connection.caller.address, connection.caller.proofs, call.work)
        if not flow.has_turn:
            self._line_up(flow)
        if not self._is_looking:
            self._is_looking = True
            self._later(LOOK_S, self._look)

    def _line_up(self, flow: Flow) -> None:
        flow.has_turn = True
        heapq.heappush(self._turns, (max(flow.served, self._virtual_time), next(self._arrivals), flow))

    def _admit(self) -> None:
        """Fill the window. A turn takes several small writes, so that their replies leave together."""
        self._is_booked = False
        turns, now = self._turns, self._clock()
        while turns and self._load < self.window.size:
            start, _, flow = heapq.heappop(turns)
            work = 0
            while work < LIGHT_WORK and self._has_live_write(flow, now):
                call, body = self._take(flow)
                work += call.work
                self._enter(body, call, now)
            flow.served, flow.has_turn = start + work, False
            self._served_max = max(self._served_max, flow.served)
            # The virtual time moves on with each turn, or a stream of new connections would starve the old ones.
            self._virtual_time = max(start, self._virtual_time + work / (len(turns) + 1))
            if flow.waiting:
                self._line_up(flow)
        if not turns:
            self._virtual_time = self._served_max

    def _take(self, flow: Flow) -> tuple[Write, bytes]:
        call, body = flow.waiting.popleft()
        self.waiting_count -= 1
        self._waiting_bytes -= len(body) + CALL_BYTES
        return call, body

    def _has_live_write(self, flow: Flow, now: float) -> bool:
        """End the oldest writes for as long as they must not enter the log; True if a write remains."""
        while flow.waiting:
            call = flow.waiting[0][0]
            if call.reply is None:  # a node that steps aside has answered it
                # A client that backs off never closes only its own side.
                if call.connection.closed or (flow.backs_off and call.connection.half_closed):
                    call.drop()
                    call.connection.abort()
                elif (refusal := self._too_late(call, now)) is not None:
                    self._refuse(call, refusal)
                else:
                    return True
            self._take(flow)
        return False

    def _too_late(self, call: Write, now: float) -> Refusal | None:
        received = call.received
        if received <= self.rights_changed_at and now - received >= OLD_RIGHTS_S:
            return OLD_RIGHTS
        if now - self._leaderless_since(call) >= self._leader_wait_s:
            return _NO_LEADER
        if now - received >= DEADLINE_SHARE * (call.deadline - received):
            return _OVERLOADED if self._progress_at > (received + now) / 2 else _NO_LEADER
        return None

    def _look(self) -> None:
        """Shed what has waited too long. A wait in which nothing is decided is an outage, and no overload."""
        now = self._clock()
        impatient_before = self._progress_at - max(PATIENCE_S, 2 * self.window.base_s)
        for _, _, flow in self._turns:
            while self._has_live_write(flow, now) and flow.backs_off and flow.waiting[0][0].received < impatient_before:
                self._refuse(self._take(flow)[0], _OVERLOADED)
            flow.has_turn = bool(flow.waiting)
        self._turns = [turn for turn in self._turns if turn[2].has_turn]
        heapq.heapify(self._turns)
        self._is_looking = bool(self._turns)
        if self._is_looking:
            self._later(LOOK_S, self._look)

    def _refuse(self, call: Write, refusal: Refusal) -> None:
        if refusal is _OVERLOADED:
            self.shed_total += 1
            self.heavy_clients.warn(self._clock())
        call.fail(refusal)
