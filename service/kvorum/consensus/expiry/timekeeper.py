"""
On the leader: counts the time of leases and keys, and proposes what has run out (consensus/DESIGN.md#expiry).

What is counted here is lost with the leadership. The next leader gives leases their whole time again, and adds the
downtime to the clock of the keys. It serves nothing until what ran out meanwhile has ended or is hidden; nor does one
that stood still. An EXPIRY entry is proposed once, in the term in which it was made; if it gets lost, so does what it
knew.
"""

from __future__ import annotations

from math import inf, nan
from typing import TYPE_CHECKING, Final

from kvorum.consensus.expiry.key_clock import KeyClock
from kvorum.consensus.expiry.lag import lag_ms
from kvorum.consensus.expiry.lease_times import LeaseTimes
from kvorum.consensus.expiry.wall_clocks import AGREE_MS
from kvorum.core.cluster_version import DOWNTIME
from kvorum.core.entries import EntryKind
from kvorum.core.expiry import CLOCK_AGE_MS, CLOCK_STEP_MS, Expiry
from kvorum.statemachine.expiry.expiry import renewed_ms

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kvorum.consensus.base.settings import TimeSettings
    from kvorum.consensus.base.standing import Standing
    from kvorum.consensus.expiry.wall_clocks import WallClocks
    from kvorum.core.ids import Index, Term
    from kvorum.statemachine.executor import KvStoreExecutor

RATE: Final = 0.998
"""Time is counted this much slower than it passes: the clocks of leader and client may each be off by 0.1 %."""

PAUSE_S: Final = 0.25
"""However long the process stood still, leases lose no more than this: renewals of that time are still to be read."""

STOOD_STILL_S: Final = 1.0
"""After a longer pause clients wait for the keys that ran out in it. A loop that is only slow must go on serving."""

LOOK_S: Final = 0.1
"""How often this looks whether the time of a key has come."""

WITNESS_S: Final = 1.0
"""If clocks disagree, a new leader waits this long for those of the other voters."""

STAMP_EARLY_MS: Final = 50
"""The time of entries is set anew when it is this much before the attested one, or `AGREE_MS` after it."""

BACKLOG_ENTRIES: Final = 16
"""Entries at once while clients wait for a backlog of keys to end."""

CATCH_UP: Final = 2
"""While deletion lags, it removes this many deadlines for each one that clients add."""


class Timekeeper:
    """The leader's timer of leases and keys, which proposes the end of those that have run out."""

    def __init__(
        self,
        standing: Standing,
        state: KvStoreExecutor,
        wall: WallClocks,
        settings: TimeSettings,
        clock: Callable[[], float],
        propose: Callable[[int, bytes], None],
        on_current: Callable[[], object],
    ) -> None:
        """
        Begin without a leadership.

        Args:
            standing: Whether this node leads, and in which term.
            state: The state machine of this node.
            wall: What time it is.
            settings: What counts.
            clock: Monotonic seconds.
            propose: Appends an entry of this kind as the leader.
            on_current: Called when `is_current` has become true.
        """
        self._standing = standing
        self._state = state
        self._wall = wall
        self._settings = settings
        self._clock = clock
        self._propose_entry = propose
        self._on_current = on_current
        self._real = clock()
        self._time = 0.0
        self._term: Term | None = None
        self._begin(None)

    def _begin(self, term: Term | None) -> None:
        """Forget what was counted; ``term``: that of a leadership which begins."""
        self._term = term
        self._wall.set_stamp(None)
        self._began = self._looked = self._clock()
        self._took_over = False
        self._current_at = -inf, 0
        self._behind_ms: int | None = 0
        """Clients wait until the log is near this time of the cluster's clock, and no key is due; None: they don't."""
        self.has_backlog = False
        """Whether clients have waited for more than one entry."""
        self.took_over_ms = 0
        """The attested time at which this leadership began to count; 0 if downtime does not count."""
        self.clock_due = inf
        """Monotonic seconds; writes that are appended later than this must come after `move_clock`."""
        self._keys = KeyClock((lambda: self._clock() * RATE) if self._settings.count_downtime else self.now)
        self._followed_ms = 0
        """How far the machine's clock is ahead of the time of entries, as far as that was counted."""
        self._next_look = 0.0
        self._deadlines_added = self._state.lifetimes.deadlines_added_total
        """The count when `tick` last proposed."""
        self._leases = LeaseTimes()
        self._undated: list[Index] = []
        self._ending: frozenset[Index] = frozenset()
        self.proposed: Index = 0
        """The newest entry of `tick`; what it does is open until it is applied."""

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
            # Safety: a silent leader may go on in the same term, and must still know which ends it has proposed.
            if self._term is not None and self._standing.is_participating:
                self._begin(None)
            return False
        if self._term != self._standing.term:
            self._begin(self._standing.term)
        return True

    # --- downtime -----------------------------------------------------------------------------------------------------

    def is_current(self, now: float) -> bool:
        """Whether this node leads, and nothing shows that ran out while nobody counted; only then may it serve."""
        standing = self._standing
        # No monotonic clock shows the jumps of a machine's clock.
        judged = now < standing.current_until and (not self._settings.machine_clock or self.is_still_current())
        if judged and standing.may_serve:
            return True
        if not self.counts() or not (self._took_over or self._take_over()):
            return False
        now = self._clock()
        self._run_for_keys()
        if self._settings.machine_clock:
            self._follow_machine()
        if now - self._looked > STOOD_STILL_S:
            self._behind_ms = self._keys.now_ms()
        self._looked = now
        if self._behind_ms is not None:
            if self._is_behind(self._behind_ms):
                standing.current_until, self._current_at = -inf, (-inf, 0)
                return False
            self._behind_ms, self.has_backlog = None, False
            self._on_current()
        standing.current_until = now + LOOK_S
        if self._settings.machine_clock:
            self._current_at = now, self._wall.machine_ms()
        return True

    @property
    def is_behind(self) -> bool:
        """Whether clients had to wait when `is_current` was last asked."""
        return self._behind_ms is not None

    def is_still_current(self) -> bool:
        """Whether `is_current` was true a moment ago by both clocks of an embedded node. Any thread may ask."""
        then, then_ms = self._current_at
        passed_s = self._clock() - then
        return passed_s < PAUSE_S and abs(self._wall.machine_ms() - then_ms - passed_s * 1000) < STAMP_EARLY_MS

    def shows_nothing_overdue(self, keys: tuple[bytes, Sequence[bytes]] | None) -> bool:
        """Whether these keys of a family, or all if None, are within their TTL; a full disk lets none be deleted."""
        state, wall_ms = self._state, max(self._wall.machine_ms(), self._state.entry_time_ms)
        lifetimes, clock_ms = state.lifetimes, self._keys.now_ms()
        if self._settings.count_downtime and lifetimes.clock_at_ms:
            clock_ms = max(clock_ms, lifetimes.clock_ms + wall_ms - lifetimes.clock_at_ms)
        if not state.keys_due(clock_ms):
            return True
        if keys is None:
            return False
        family, names = keys
        ends = (state.time_left(family, key, wall_ms) for key in names if state.get(family, key) is not None)
        uncounted_ms = max(0, clock_ms - lifetimes.clock_about(wall_ms))
        return all(lease is not None or left_ms is None or left_ms > uncounted_ms for lease, left_ms in ends)

    def _take_over(self) -> bool:
        """Count the downtime, if it is known what time it is."""
        lifetimes, attested = self._state.lifetimes, self._wall.attested()
        counts_downtime = self._settings.count_downtime and attested.by_quorum
        if self._standing.cluster_version >= DOWNTIME:
            # Safety: once keys are written by this clock, what a late witness attests cannot be added to it.
            disputed = lifetimes.deadlines and attested.latest_ms - attested.earliest_ms > AGREE_MS
            awaited = disputed and not attested.by_all and self._clock() < self._began + WITNESS_S
            if awaited or not attested.by_quorum:
                return False
        self._took_over = True
        self.took_over_ms = attested.earliest_ms if counts_downtime else 0
        self._wall.set_stamp(attested.latest_ms)
        if lifetimes.deadlines:
            self._keys.take_over(lifetimes, self.took_over_ms)
            self.clock_due = -inf
        elif self._standing.cluster_version >= DOWNTIME and self._state.entry_time_ms > attested.latest_ms:
            self.clock_due = -inf  # only an EXPIRY entry sets the time of entries back
        self._behind_ms = self._keys.now_ms()
        self._leases.take_in(lifetimes.leases, self.now(), self._used_s)
        return True

    def _follow_machine(self) -> None:
        """Count for keys what the machine's clock has seen and the monotonic one has not, such as a suspension."""
        ahead_ms = self._wall.attested().latest_ms - self._wall.stamp_ms()
        if ahead_ms - self._followed_ms > STAMP_EARLY_MS:
            self._keys.skip(ahead_ms - self._followed_ms)
            self._followed_ms, self.clock_due, self._behind_ms = ahead_ms, -inf, self._keys.now_ms()
        elif ahead_ms < -AGREE_MS:
            self.clock_due = -inf  # set back: a key that is written before the next tick must feel the next jump

    def _is_behind(self, clock_ms: int) -> bool:
        if self._settings.machine_clock and (self._leases.has_work(self.now()) or self._is_ending_any()):
            return True
        # Safety: the time that a key has left is read off the clock in the log, which must have heard of the gap.
        lifetimes = self._state.lifetimes
        if lifetimes.deadlines and clock_ms - lifetimes.clock_ms > CLOCK_AGE_MS + CLOCK_STEP_MS:
            return True
        # `connect` waits for an embedded node, and then no call has to.
        are_hidden = lifetimes.backlog.clock_ms >= clock_ms and not self._settings.machine_clock
        return not are_hidden and self._keys_may_be_due(clock_ms)

    def _keys_may_be_due(self, clock_ms: int) -> bool:
        """Damaged deadlines count as due. An EXPIRY entry ends only the keys that really are."""
        try:
            return self._state.keys_due(clock_ms)
        except Exception as error:
            if not self._standing.damage.report_if_damage(error):
                raise
            return True

    def lag_s(self) -> float:
        """How long the oldest deadline has been due: 0 unless this node leads, and NaN if the deadlines are damaged."""
        if not self._standing.may_serve:
            return 0.0
        try:
            return lag_ms(self._state, self._keys.now_ms()) / 1000
        except Exception as error:
            if not self._standing.damage.report_if_damage(error):
                raise
            return nan

    def _used_s(self, lease_id: Index) -> float:
        """How much of its time a lease had before this leadership: none, unless the machine's clock decides."""
        machine = self._standing.machine
        if not self._settings.machine_clock or machine is None or lease_id > machine.term_start:
            return 0.0
        since_ms = renewed_ms(self._state.engine, lease_id)
        if since_ms is None or since_ms > self._wall.stamp_ms():
            self._undated.append(lease_id)  # granted by an earlier release, or by a clock that was set back since
            return 0.0
        return max(0, self.took_over_ms - since_ms) / 1000

    # --- renewals -----------------------------------------------------------------------------------------------------

    def extend(self, lease_ids: Sequence[Index]) -> Index:
        """
        Renewals have arrived: each of these leases has its whole time again, from now on.

        Safety: before it is confirmed, so that the lease cannot end meanwhile. One that never is lengthens a life only.

        Returns:
            An entry that must be applied before they are acknowledged, or 0.
        """
        self._leases.extend(self._state.lifetimes.leases, lease_ids, self.now())
        if self._settings.machine_clock and self._standing.cluster_version >= DOWNTIME:
            return self._propose(renewed=tuple(lease_ids))
        return 0

    def is_ending(self, lease_id: Index) -> bool:
        """Whether the end of a lease is proposed and not decided."""
        return lease_id in self._ending and self._is_ending_any()

    def _is_ending_any(self) -> bool:
        return bool(self._ending) and self._standing.applied_index < self.proposed

    # --- proposing ----------------------------------------------------------------------------------------------------

    def tick(self) -> None:
        """Propose what has run out, one round at a time: clients' writes come in between."""
        before, now = self._time, self.now()
        is_current = self.is_current(self._clock())
        if not self._took_over:
            return
        if not is_current and not self._settings.machine_clock:
            now = self._time = before  # no renewal can be confirmed meanwhile
        lifetimes = self._state.lifetimes
        self._leases.take_in(lifetimes.leases, now, self._used_s)
        self._run_for_keys()
        late_ms = self._stamp_late_ms()
        if not -STAMP_EARLY_MS <= late_ms <= AGREE_MS:
            self.clock_due = -inf
        machine = self._standing.machine
        if machine is None or machine.transferring_to is not None or self._standing.applied_index < self.proposed:
            return
        if self._undated and self._standing.cluster_version >= DOWNTIME:
            self.extend(self._undated)
            self._undated = []
        leases = self._leases.run_out(lifetimes.leases, now)
        if leases or not is_current or self._clock_is_due(late_ms):
            self._ending = frozenset(leases)
            self.proposed = self._propose(leases)
            for _ in range(self._further_entries()):
                self.proposed = self._propose()
            self.has_backlog = not is_current

    def _further_entries(self) -> int:
        """How many entries follow the first one of a round. So deletion keeps up, however much clients write."""
        lifetimes = self._state.lifetimes
        added = lifetimes.deadlines_added_total - self._deadlines_added
        self._deadlines_added = lifetimes.deadlines_added_total
        if self.has_backlog:
            return BACKLOG_ENTRIES - 1
        return CATCH_UP * added // lifetimes.cut_at if lifetimes.cut_at else 0

    def move_clock(self) -> None:
        """Have what is appended next find the clock at its present time."""
        self._propose()

    def forget_deadlines(self, begin: bytes) -> Index:
        """Have the deadlines of deleted keys removed, from this row on; the index of the entry."""
        return self._propose(tidy_from=begin)

    def _propose(
        self, leases: tuple[Index, ...] = (), renewed: tuple[Index, ...] = (), tidy_from: bytes | None = None
    ) -> Index:
        machine = self._standing.machine
        assert machine is not None
        if machine.transferring_to is not None:
            return machine.last_index  # nothing is appended now, so the clock must not count as moved
        if self._settings.machine_clock:
            self._follow_machine()
        # Safety: only here, so that the time of a write tells exactly how late the clock in the log is.
        if (attested := self._wall.attested()).by_quorum:
            self._wall.set_stamp(attested.latest_ms)
        self._followed_ms = 0
        clock_ms = max(self._state.lifetimes.clock_ms, self._keys.propose(self._wall.stamp_ms()))
        self.clock_due = self._clock() + CLOCK_STEP_MS / 1000 if self._keys.runs else inf
        self._propose_entry(EntryKind.EXPIRY, Expiry(clock_ms, leases, renewed, tidy_from).encode())
        return machine.last_index

    def _run_for_keys(self) -> None:
        """The clock of the keys runs while there are deadlines."""
        lifetimes, keys, machine = self._state.lifetimes, self._keys, self._standing.machine
        if lifetimes.deadlines and not keys.runs:
            is_settled = machine is not None and machine.last_index == self._standing.applied_index
            keys.begin(lifetimes, self._wall.stamp_ms(), exact=is_settled and self._settings.count_downtime)
            self.clock_due = -inf
        elif keys.runs and not lifetimes.deadlines:
            keys.stop()

    def _stamp_late_ms(self) -> int:
        """How far the time of entries is after the attested one, which it follows from the next EXPIRY entry on."""
        attested = self._wall.attested()
        counts = self._standing.cluster_version >= DOWNTIME and attested.by_quorum
        return self._wall.stamp_ms() - attested.latest_ms if counts else 0

    def _clock_is_due(self, stamp_late_ms: int) -> bool:
        if self._state.lifetimes.divided.rows:
            return True  # writes wait for its end, even if clients have replaced all its other keys
        if not self._keys.runs:
            return False
        undated = self._standing.cluster_version >= DOWNTIME and not self._state.lifetimes.clock_at_ms
        # Safety: the next leader would take the correction of a clock that was behind for downtime.
        if undated or self._keys.is_old or stamp_late_ms < -AGREE_MS:
            return True
        if self._clock() < self._next_look:
            return False
        if self._keys_may_be_due(self._keys.now_ms()):
            return True  # and once that is applied it looks again at once
        self._next_look = self._clock() + LOOK_S
        return False
