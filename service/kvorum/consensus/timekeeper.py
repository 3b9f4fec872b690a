"""
On the leader: counts the time of leases and keys, and proposes what has run out (docs/design.md#expiry).

What is counted here is lost with the leadership, and the next leader begins anew: that can lengthen a life, never
shorten it. An EXPIRY entry is proposed once, in the term in which it was made; if it gets lost, so does what it knew.
"""

from __future__ import annotations

import heapq
from itertools import takewhile
from math import inf
from typing import TYPE_CHECKING, Final

from kvorum.core.entries import EntryKind
from kvorum.core.expiry import CLOCK_STEP_MS, Expiry

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from kvorum.consensus.standing import Standing
    from kvorum.core.ids import Index, Term
    from kvorum.statemachine.executor import KvStoreExecutor

RATE: Final = 0.998
"""Time is counted this much slower than it passes: the clocks of leader and client may each be off by 0.1 %."""

PAUSE_S: Final = 0.25
"""However long the process stood still, no more than this is counted: renewals of that time are still to be read."""

CLOCK_AGE_S: Final = 5.0
"""While keys have deadlines the clock in the log is never older, so a new leader loses no more."""

LOOK_S: Final = 0.1
"""How often this looks whether the time of a key has come."""

WAKE_S: Final = 60.0
"""Every lease is looked at this often, so that nothing is left for long of those that were revoked."""

TAKEN_IN_MAX: Final = 4000
"""Leases whose time begins, or goes on, in one tick: a few milliseconds."""

ENDED_MAX: Final = 1000
"""Leases and keys after which one entry ends no further lease: 20 ms."""


class Timekeeper:
    """See the module text."""

    def __init__(
        self,
        standing: Standing,
        state: KvStoreExecutor,
        clock: Callable[[], float],
        propose: Callable[[int, bytes], None],
    ) -> None:
        """``clock`` gives monotonic seconds, ``propose`` appends an entry of this kind as the leader."""
        self._standing = standing
        self._state = state
        self._clock = clock
        self._propose_entry = propose
        self._real = clock()
        self._time = 0.0
        self._term: Term | None = None
        self._begin(None)

    def _begin(self, term: Term | None) -> None:
        """Forget what was counted; ``term``: that of a leadership which begins."""
        self._term = term
        self.clock_due = inf
        """Monotonic seconds; writes that are appended later than this must come after `move_clock`."""
        self._ended_at: dict[Index, float] = {}
        """When the time of each lease is up."""
        self._wakes: list[tuple[float, Index]] = []
        """A heap: when to look at each lease next."""
        self._fresh: list[Index] = []
        """Leases whose time has not begun."""
        self._newest: Index = 0
        self._ending: frozenset[Index] = frozenset()
        self.proposed: Index = 0
        """The newest EXPIRY entry of this leadership; what it does is open until it is applied."""
        self._clock_base = 0.0
        self._moved_at = 0.0
        self._next_look = 0.0

    def now(self) -> float:
        """Seconds that have passed, counted slowly, and without the pauses of this process."""
        real = self._clock()
        self._time += min(max(real - self._real, 0.0), PAUSE_S) * RATE
        self._real = real
        return self._time

    def counts(self) -> bool:
        """Whether this node leads and counts; the time of all leases begins anew with each leadership."""
        # Safety: only after it has applied its own first entry does a leader know all leases, and nobody else can renew
        # any.
        if not self._standing.may_serve:
            if self._term is not None:
                self._begin(None)
            return False
        if self._term != self._standing.term:
            self._begin(self._standing.term)
        return True

    # --- renewals -----------------------------------------------------------------------------------------------------

    def extend(self, lease_ids: Iterable[Index]) -> None:
        """
        Renewals have arrived: each of these leases has its whole time again, from now on.

        Safety: before it is confirmed, so that the lease cannot end meanwhile. One that never is lengthens a life only.
        """
        leases, now = self._state.lifetimes.leases, self.now()
        for lease_id in lease_ids:
            lease = leases.get(lease_id)
            if lease is not None and lease_id in self._ended_at:  # else its time has yet to begin
                self._ended_at[lease_id] = now + lease.ttl_ms / 1000

    def is_ending(self, lease_id: Index) -> bool:
        """Whether the end of a lease is proposed and not decided."""
        return lease_id in self._ending and self._standing.applied_index < self.proposed

    # --- proposing ----------------------------------------------------------------------------------------------------

    def tick(self) -> None:
        """Propose what has run out, one entry at a time: clients' writes come in between."""
        now = self.now()
        if not self.counts():
            return
        lifetimes = self._state.lifetimes
        if not lifetimes.leases and not lifetimes.deadlines and not self._wakes:
            self.clock_due = inf
            return
        self._take_in(now)
        if self._standing.applied_index < self.proposed:
            return
        self._look_at_clock(now)
        machine = self._standing.machine
        if machine is None or machine.transferring_to is not None:
            return
        leases = self._run_out(now)
        if leases or self._clock_is_due(now):
            self._ending = frozenset(leases)
            self._propose(now, leases)

    def move_clock(self) -> None:
        """Have what is appended next find the clock at its present time."""
        self._propose(self.now(), ())

    def _propose(self, now: float, leases: tuple[Index, ...]) -> None:
        machine = self._standing.machine
        assert machine is not None
        clock_ms = self._state.lifetimes.clock_ms
        if self.clock_due != inf:
            clock_ms = max(clock_ms, int((now - self._clock_base) * 1000))
            self.clock_due = self._clock() + CLOCK_STEP_MS / 1000
            self._moved_at = now
        self._propose_entry(EntryKind.EXPIRY, Expiry(clock_ms, leases).encode())
        self.proposed = machine.last_index

    # --- leases -------------------------------------------------------------------------------------------------------

    def _take_in(self, now: float) -> None:
        """Begin to count for leases that are new here."""
        leases = self._state.lifetimes.leases
        newest = next(reversed(leases), 0)
        if newest > self._newest:
            before = self._newest
            self._fresh += takewhile(lambda lease_id: lease_id > before, reversed(leases))
            self._newest = newest
        if not self._fresh:
            return
        taken = self._fresh[-TAKEN_IN_MAX:]
        del self._fresh[-TAKEN_IN_MAX:]
        for lease_id in taken:
            lease = leases.get(lease_id)
            if lease is not None:
                end = self._ended_at[lease_id] = now + lease.ttl_ms / 1000
                heapq.heappush(self._wakes, (min(end, now + WAKE_S), lease_id))

    def _run_out(self, now: float) -> tuple[Index, ...]:
        """Leases whose time is up, as many as one entry may end."""
        leases, ended_at, wakes = self._state.lifetimes.leases, self._ended_at, self._wakes
        found: list[Index] = []
        work = looked = 0
        while wakes and wakes[0][0] <= now and work < ENDED_MAX and looked < TAKEN_IN_MAX:
            _, lease_id = heapq.heappop(wakes)
            looked += 1
            lease = leases.get(lease_id)
            if lease is None:
                ended_at.pop(lease_id, None)
                continue
            end = ended_at[lease_id]
            if end <= now:
                found.append(lease_id)
                work += 1 + lease.keys
            # Also one that ends: should its entry get lost, it is looked at again.
            heapq.heappush(wakes, (min(max(end, now + LOOK_S), now + WAKE_S), lease_id))
        return tuple(found)

    # --- keys with a deadline -----------------------------------------------------------------------------------------

    def _look_at_clock(self, now: float) -> None:
        """The clock runs while there are deadlines, and goes on where the log has it."""
        lifetimes = self._state.lifetimes
        if not lifetimes.deadlines:
            self.clock_due = inf
        elif self.clock_due == inf:
            self._clock_base = now - lifetimes.clock_ms / 1000
            self._moved_at = now
            self.clock_due = self._clock() + CLOCK_STEP_MS / 1000

    def _clock_is_due(self, now: float) -> bool:
        if self.clock_due == inf:
            return False
        if now - self._moved_at >= CLOCK_AGE_S:
            return True
        if now < self._next_look:
            return False
        if self._state.keys_due(int((now - self._clock_base) * 1000)):
            return True  # and once that is applied it looks again at once
        self._next_look = now + LOOK_S
        return False
