"""
Keeps history and sessions bounded: proposes what may be forgotten.

What is forgotten is decided by log entries alone (`core.maintenance`). The leader proposes a new watermark from its own
observations: the newest version of a moment that, by its own monotonic clock, lies the whole retention back; so a jump
of the wall clock moves nothing. The age of versions from before its leadership it takes from the store
(`statemachine.rows.ages`). Idle sessions count from the start of the leadership, for their clients may outlast any
downtime. A cluster in which nothing happens writes nothing: there is then nothing to forget.

Each node then removes from its own disk what the watermark covers (`upkeep`).
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from kvorum.core.entries import EntryKind
from kvorum.core.maintenance import Maintenance

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.consensus.base.settings import RetentionSettings
    from kvorum.consensus.base.standing import Standing
    from kvorum.core.ids import Index, Term
    from kvorum.statemachine.expiry.expiry import Lifetimes

LOOK_S: Final = 1.0
"""How often this looks whether there is something to do."""

SAMPLES_PER_WINDOW: Final = 30
"""Moments remembered per window: so history and sessions may be kept a thirtieth longer than asked."""

GRACE_S: Final = 10.0
"""After downtime, watches have this long to come back for old history; or a tenth of the retention, if that is less."""


class RetainedState(Protocol):
    """What retention needs of the state machine (`statemachine.executor.KvStoreExecutor`)."""

    lifetimes: Lifetimes

    @property
    def last_commit_version(self) -> Index:
        """Version of the last write that took effect."""
        ...

    @property
    def low_watermark(self) -> Index:
        """Oldest readable version."""
        ...

    @property
    def entry_time_ms(self) -> int:
        """Time of the newest entry applied by this process."""
        ...

    @property
    def sessions_max(self) -> int:
        """Most sessions, as the log has it."""
        ...

    @property
    def sessions_count(self) -> int:
        """Sessions that exist."""
        ...

    @property
    def oldest_session_ms(self) -> int | None:
        """Entry time of the last use of the least recently used session."""
        ...


class _Sample(NamedTuple):
    at: float
    value: int


class _Window:
    """A value that only grows, as it was a while ago; of the leadership at hand only."""

    def __init__(self, length_s: float) -> None:
        self._length_s = length_s
        self._spacing_s = length_s / SAMPLES_PER_WINDOW
        self._samples: deque[_Sample] = deque(maxlen=SAMPLES_PER_WINDOW + 3)

    def clear(self) -> None:
        """Forget everything: somebody else leads, or has led."""
        self._samples.clear()

    def note(self, now: float, value: int) -> None:
        """Remember the value of this moment, unless the last one is recent enough."""
        samples = self._samples
        if samples and value < samples[-1].value:
            samples.clear()  # the time of entries was set back
        if not samples or now - samples[-1].at >= self._spacing_s:
            samples.append(_Sample(now, value))

    def value_before(self, now: float) -> int:
        """The value that was reached the whole window ago, as far as it was seen; else 0."""
        samples = self._samples
        while len(samples) > 1 and now - samples[1].at >= self._length_s:
            samples.popleft()
        return samples[0].value if samples and now - samples[0].at >= self._length_s else 0


class Retention:
    """The policy that proposes which history and sessions may be forgotten; `tick` is all there is to call."""

    def __init__(
        self,
        standing: Standing,
        settings: RetentionSettings,
        state: RetainedState,
        *,
        propose: Callable[[int, bytes], None],
        took_over_ms: Callable[[], int] = lambda: 0,
        machine_clock: bool = False,
    ) -> None:
        """
        Begin with nothing observed.

        Args:
            standing: Whether this node leads, and in which term.
            settings: The windows and bounds.
            state: The state machine of this node.
            propose: Appends an entry of this kind as the leader.
            took_over_ms: The attested time at which this leadership began; 0 if it is unknown, or does not count.
            machine_clock: Whether the clients of earlier leaderships have ended with them.
        """
        self._standing = standing
        self._propose = propose
        self._settings = settings
        self._state = state
        self._took_over_ms = took_over_ms
        self._machine_clock = machine_clock
        self._took_over = _Sample(0.0, 0)
        self._versions = _Window(settings.retention_s)
        self._times = _Window(settings.session_idle_s)
        self._led_term: Term | None = None
        self._next_look = 0.0
        self._next_move = 0.0

    def tick(self, now: float) -> None:
        """Propose what is due; called often, with monotonic seconds."""
        if self._took_over.value != (took_over_ms := self._took_over_ms()):
            self._took_over = _Sample(now, took_over_ms)
            self._next_look = self._next_move = now  # a short program may not live to the next look
        if now >= self._next_look:
            self._next_look = now + LOOK_S
            self._look(now)

    def _ago_ms(self, now: float, seconds: float) -> int:
        """The attested time so many seconds ago, but none after this leadership began; 0 if it is unknown."""
        began, wall_ms = self._took_over
        return max(0, wall_ms + int(min(0.0, now - began - seconds) * 1000))

    def _look(self, now: float) -> None:
        """Observe, and propose what has become due; only while leading."""
        standing, state, settings = self._standing, self._state, self._settings
        # Safety: what was observed in another term says nothing, for another leader may have led in between.
        if not standing.may_serve:
            self._led_term = None
            return
        if standing.term != self._led_term:
            self._led_term = standing.term
            self._versions.clear()
            self._times.clear()
        # Not the applied index: it moves with maintenance entries too, and there would be no end to them.
        self._versions.note(now, state.last_commit_version)
        self._times.note(now, state.entry_time_ms)
        watermark = state.low_watermark
        if now >= self._next_move:
            watermark = max(watermark, self._versions.value_before(now))
            if self._machine_clock or now - self._took_over.at >= min(GRACE_S, settings.retention_s / 10):
                ago_ms = self._ago_ms(now, settings.retention_s)
                watermark = max(watermark, state.lifetimes.ages.written_before(ago_ms, state.last_commit_version))
        idle_before_ms = self._times.value_before(now)
        if self._machine_clock:
            idle_before_ms = max(idle_before_ms, self._ago_ms(now, settings.session_idle_s))
        oldest_ms = state.oldest_session_ms
        moves = watermark > state.low_watermark
        idle = oldest_ms is not None and oldest_ms < idle_before_ms
        resized = state.sessions_count > 0 and (
            state.sessions_max != settings.sessions_max or state.sessions_count > settings.sessions_max
        )
        if not (moves or idle or resized):
            return
        if moves:
            self._next_move = now + max(LOOK_S, settings.retention_s / SAMPLES_PER_WINDOW)
        maintenance = Maintenance(watermark, idle_before_ms, settings.sessions_max)
        self._propose(EntryKind.MAINTENANCE, maintenance.encode())
