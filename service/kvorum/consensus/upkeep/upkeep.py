"""
Gives the space of old versions back on this node: decides when to sweep the store, which is then compacted.

Both cost by the size of the store, so they wait until a share of it is garbage: then they cost by what was written.
Time alone makes them due too, for deleted values must not stay in the files for ever (consensus/DESIGN.md#upkeep).
"""

from __future__ import annotations

import contextlib
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Final

from kvorum.core.damage import UNMONITORED, DamageMonitor
from kvorum.core.errors import OutOfSpaceError
from kvorum.space.usage import Fullness

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.consensus.base.settings import RetentionSettings
    from kvorum.core.ports import EngineFiles
    from kvorum.space.watch import Space
    from kvorum.statemachine.executor import KvStoreExecutor

MEBIBYTE: Final = 1024 * 1024

LOOK_S: Final = 1.0
"""How often this looks whether a sweep is due."""

STEP_S: Final = 0.002
"""Time for sweeping per tick; one slice may go beyond it."""

STEPS_MAX: Final = 5
"""A sweep that writes are overtaking gets up to so many times as much."""

GARBAGE_SHARE: Final = 0.2
"""Of the store. So each byte of garbage costs about four bytes of rewriting."""

GARBAGE_SHARE_BUSY: Final = 0.25
BUSY_BYTES_PER_S: Final = 10 * MEBIBYTE
"""The same where that would mean more rewriting than this on average: the processor is then scarcer than space."""

GARBAGE_SHARE_AT_PEAK: Final = 0.5
PEAK_ENTRIES_PER_S: Final = 2500
PEAK_S: Final = 10.0
"""The same while so many entries a second come, on average over that time, if the store has the room to double."""

PEAK_RECORD_BYTES_MAX: Final = 2048
"""Garbage for each write, up to which that holds. Larger writes would add much to the store while it is swept."""

GARBAGE_SHARE_MIN: Final = 0.02
"""The same when space is short."""

GARBAGE_BYTES_MIN: Final = MEBIBYTE

CLEARS_MAX: Final = 500
"""Large clears that may wait for the sweep, however little they have deleted: reads of the past look through them."""

SMALL_BYTES: Final = 64 * MEBIBYTE
"""A smaller store is swept once per retention, which costs next to nothing."""

SLOW_BYTES_PER_S: Final = 4 * MEBIBYTE
"""Sweep and compaction begin so early that they end in time even at this speed."""

REWRITTEN_BYTES_PER_S: Final = 40 * MEBIBYTE
"""The most that the quota, or a short time for erasure, may cause on average."""

UNMERGED_BYTES_FREE: Final = 640 * MEBIBYTE
"""Beyond this a leader paces writes, or compactions would grow until RocksDB stops all writes for a minute."""

PAUSE_S_PER_MIB_AND_GIB: Final = 0.5
"""The pause after each MiB of writes, for each GiB of unmerged files too many."""


class Upkeep:
    """Counts garbage, sweeps and asks for compactions, a few milliseconds in each `tick`."""

    def __init__(
        self,
        state: KvStoreExecutor,
        settings: RetentionSettings,
        clock: Callable[[], float],
        flush: Callable[[], bool],
        space: Space,
        head_start: float = 0.0,
        damage: DamageMonitor = UNMONITORED,
    ) -> None:
        """
        Begin with nothing counted.

        Args:
            state: The state machine of this node.
            settings: How long history and deleted values may stay.
            clock: Monotonic seconds.
            flush: Asks for the store to be flushed; False if that must be asked for again.
            space: Has the plan for the disks.
            head_start: From 0 to 1. Nodes hold the same garbage, and should not all compact at once.
            damage: Hears of failed reads. Damage in a table stops the sweep.
        """
        self._damage = damage
        self._state = state
        self.files = state.files
        self._settings = settings
        self._clock = clock
        self._flush = flush
        self._space = space
        self._early = 1 - head_start / 8
        self._next_look = 0.0
        self._flush_due = self._asked = False
        self._swept_share = 0.0
        self._measured_from = -inf, state.applied_index
        self._entries_per_s = 0.0
        self.working = False
        """Whether the last tick has left work for the next one."""
        self.pause_s_per_byte = 0.0
        """How a leader has to pace the writes that it takes."""
        self.sweeps_total = 0

    def tick(self, now: float) -> None:
        """Do what is due; called often. A sweep gets its share of the time here, however busy the node is."""
        self._unless_damaged(partial(self._work, now))

    def sweep_on(self) -> bool:
        """Sweep one more slice, in time that nobody else needs; returns whether the next one can follow at once."""
        if not self._state.sweeper.active:
            return False
        self._unless_damaged(self._sweep_unless_stalled)
        return self.working

    def _sweep_unless_stalled(self) -> None:
        """Waiting for the engine at full speed would take the processor from its compactions."""
        self.working = False
        with contextlib.suppress(OutOfSpaceError):
            if not self._state.sweeper.is_stalled():
                self._sweep(0.0)

    def _unless_damaged(self, work: Callable[[], None]) -> None:
        if self._damage.may_be_in_table:
            self.working, self.pause_s_per_byte = False, 0.0
            return
        try:
            work()
        except Exception as error:
            self.working = False
            if not self._damage.report_if_damage(error):
                raise

    def _work(self, now: float) -> None:
        sweeper = self._state.sweeper
        if now >= self._next_look or self._asked:
            self._next_look = now + LOOK_S
            self._measure_load(now)
            self._flush_due |= sweeper.take_new_clears()
            self._start_if_due()
            unmerged_bytes = self.files().unmerged_bytes / self._space.plan.file_scale
            excess_gib = max(0, unmerged_bytes - UNMERGED_BYTES_FREE) / 1024 / MEBIBYTE
            self.pause_s_per_byte = excess_gib * PAUSE_S_PER_MIB_AND_GIB / MEBIBYTE
        if sweeper.active:
            self._sweep(STEP_S * min(STEPS_MAX, max(1.0, 2 * sweeper.lag)))
        else:
            self.working = sweeper.garbage.count(self._state.low_watermark)
        if self._flush_due:
            self._flush_due = not self._flush()

    def _measure_load(self, now: float) -> None:
        since, index = self._measured_from
        if now - since >= PEAK_S:
            self._entries_per_s = (self._state.applied_index - index) / (now - since)
            self._measured_from = now, self._state.applied_index

    def _sweep(self, seconds: float) -> None:
        self.working = self._sweep_for(seconds)
        self._flush_due |= not self.working

    def finish(self, seconds: float) -> None:
        """Sweep what is due without a pause, up to a time: a node that lives for moments has no other chance."""
        state, end = self._state, self._clock() + seconds
        if self._damage.may_be_in_table:
            return
        while not state.sweeper.active and self._clock() < end and state.sweeper.garbage.count(state.low_watermark):
            pass
        self._entries_per_s = 0.0  # the load has ended
        self._start_if_due()
        self._sweep_for(end - self._clock())

    def reclaim(self) -> None:
        """Sweep and compact now, whatever that frees."""
        self._asked = True

    @property
    def is_reclaiming(self) -> bool:
        """Whether a sweep or a compaction is asked for or under way."""
        files = self.files()
        return self._asked or self._state.sweeper.active or files.compacting or files.lacks_space

    @property
    def garbage_bytes(self) -> int:
        """What the files will shrink by, estimated."""
        files = self.files()
        return int(files.bytes * (self._swept_share if files.compacting else self._state.sweeper.garbage_share()))

    def erase_pause_s(self) -> float:
        """How long store and log may go on holding values that nobody can read any more."""
        size, settings = self.files().bytes, self._settings
        pause_s = settings.erase_after_s * self._early - size / SLOW_BYTES_PER_S
        if size < SMALL_BYTES:
            pause_s = min(pause_s, settings.retention_s)
        return max(pause_s, size / REWRITTEN_BYTES_PER_S)

    def _start_if_due(self) -> None:
        sweeper = self._state.sweeper
        if sweeper.active or not (self._asked or sweeper.due(urgent=self._space.plan.is_full)):
            return
        files = self.files()
        if not files.compacting and (self._asked or self._is_worth_it(files)):
            self._asked, self._swept_share = False, sweeper.garbage_share()
            self._flush_due = True  # else a crash could leave the compaction due, and lose all of its sweep
            self.sweeps_total += 1
            sweeper.start()

    def _is_worth_it(self, files: EngineFiles) -> bool:
        sweeper, plan = self._state.sweeper, self._space.plan
        pause_s = files.bytes / REWRITTEN_BYTES_PER_S if plan.is_full else self.erase_pause_s()
        if files.rested_s >= pause_s or sweeper.clears_due >= CLEARS_MAX:
            return True
        if sweeper.garbage.bytes < GARBAGE_BYTES_MIN:
            return False
        half_of_room = max(GARBAGE_SHARE_MIN, plan.store_may_grow_bytes / 2 / max(1, files.bytes))
        return sweeper.garbage_share() >= min(self._share_allowed(files) * self._early, half_of_room)

    def _share_allowed(self, files: EngineFiles) -> float:
        garbage, plan = self._state.sweeper.garbage, self._space.plan
        has_room = plan.fullness == Fullness.ROOMY and plan.store_may_grow_bytes >= files.bytes
        writes_are_small = garbage.bytes <= garbage.records * PEAK_RECORD_BYTES_MAX
        if self._entries_per_s >= PEAK_ENTRIES_PER_S and writes_are_small and has_room:
            return GARBAGE_SHARE_AT_PEAK
        return GARBAGE_SHARE if files.rested_s * BUSY_BYTES_PER_S >= files.bytes else GARBAGE_SHARE_BUSY

    def _sweep_for(self, seconds: float) -> bool:
        """Returns whether the sweep goes on."""
        sweeper, end = self._state.sweeper, self._clock() + seconds
        # A full disk halts the sweep; the flush then meets it too, and has this node wait for space.
        with contextlib.suppress(OutOfSpaceError):
            while sweeper.step():
                if self._clock() >= end:
                    return True
        return False
