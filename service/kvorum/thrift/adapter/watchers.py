"""
The watch calls that wait on this node, and the newest changes, which all of them share.

A call is a position in the log and reads on from there by itself (`watch.WatchCall`). This module tells those that wait
when something in their ranges has changed. While nobody waits, applying a write costs no more than without it.
"""

from __future__ import annotations

import math
from operator import methodcaller
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.core.errors import ErrorCode, Refusal
from kvorum.statemachine.reads.feed import Commits
from kvorum.statemachine.rows.layout import KIND_CLEAR, KIND_DELETE, KIND_EXPIRED, KIND_SET
from kvorum.thrift.adapter.selections import Selections
from kvorum.thrift.budget import LOG_INTERVAL_S, Budget
from kvorum.thrift.protocol.replies import encode_event

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable, Collection, Iterator

    import structlog

    from kvorum.consensus.loop.scheduler import Scheduler
    from kvorum.core.ids import Index
    from kvorum.statemachine.reads.feed import Located
    from kvorum.thrift.adapter.ports import AppliedState, Routing
    from kvorum.thrift.adapter.selections import Watcher


RECENT_BYTES_MAX: Final = 16 * 1024 * 1024
"""Memory of the newest changes and of the events made of them."""

SHARED_BYTES_MAX: Final = 128 * 1024 * 1024
"""Memory of the calls that share connections: about 100,000."""

JOINED_CHANGES: Final = 1000
"""So many changes are looked through as one, whatever groups they were applied in."""

JOINED_GROUPS: Final = 32
"""Groups are joined when there are this many, however small."""

EVENT_KEPT_BYTES_MAX: Final = 64 * 1024
"""Larger events are made anew for each watcher."""

ANSWER_KEPT_BYTES_MAX: Final = 1024 * 1024
"""Larger answers are made anew for each watcher."""

STEP_S: Final = 0.0005
STEP_ITEMS: Final = 32
"""Others are served after this time of work on many calls, or after so many of them."""

TICK_S: Final = 1 / 128
"""Calls whose time ends within the same tick share a timer, which rings at the tick's end."""

_CLEAR: Final = b"clear"
_EXPIRED: Final = KIND_EXPIRED[0]
_KINDS: Final = {KIND_SET[0]: b"set", KIND_DELETE[0]: b"delete", _EXPIRED: b"delete", KIND_CLEAR[0]: _CLEAR}

_STOPPING: Final = Refusal(ErrorCode.UNAVAILABLE, "this node is shutting down; watch on at another one")
_NO_MEMORY: Final = "watches wait because this node has no memory for them; watch less, or on more nodes"


def remaining[Member](members: Collection[Member]) -> Iterator[Member]:
    """The present members in their order, but for those that leave before it is their turn."""
    left = [*members][::-1]
    while left:  # a loop over the list would free all its members at once, in the end
        if (member := left.pop()) in members:
            yield member


def _step(items: Iterator[object], clock: Callable[[], float]) -> bool:
    """Draw the items of one step; False if none is left."""
    pause_at = clock() + STEP_S
    return any(count == STEP_ITEMS or clock() >= pause_at for count, _ in enumerate(items, 1))


class _Sweep:
    """A job of the scheduler that draws all items of an iterator, which does the work."""

    def __init__(self, items: Iterator[object], scheduler: Scheduler, clock: Callable[[], float]) -> None:
        self._items, self._scheduler, self._clock = items, scheduler, clock
        self.used_s = 0.0

    def proceed(self) -> None:
        """Do one step."""
        if _step(self._items, self._clock):
            self._scheduler.add(self)


class _Due(NamedTuple):
    """The calls whose time ends in one tick."""

    tick: int
    timer: asyncio.TimerHandle
    calls: dict[Watcher, None]


class Answer(NamedTuple):
    """A reply that several calls may get: those that ask the same."""

    asked: object
    """Ranges, position and limit of the call, what was applied, and the feed of the store."""
    events: int
    """How many are in it."""
    rest: bytes
    """Everything after the sequence id."""


class SharedChanges:
    """The newest changes in memory, for as long as somebody reads them."""

    def __init__(self, state: AppliedState) -> None:
        self._state = state
        self._feed = state.feed
        """Stands for the store from which the parts were read. A rebuild replaces a store whose values were wrong."""
        self._parts: list[Commits] = []
        self._bytes = 0
        self._groups = 0
        """How many at the end were read one by one."""
        self._groups_changes = 0

    def after(self, position: Index) -> Commits:
        """Changes after a version that is applied and readable; not always all, see `Commits.upto`."""
        parts, state = self._parts, self._state
        if state.feed is not self._feed or (parts and position > parts[-1].upto):
            parts.clear()
            self._feed = state.feed
            self._bytes = self._groups = self._groups_changes = 0
        if parts and position < parts[-1].upto:
            for commits in reversed(parts):
                if commits.after <= position:
                    return commits
            return state.feed.read(position, state.applied_index)
        commits = state.feed.read(position, state.applied_index)
        self._keep(commits)
        return commits

    def _keep(self, commits: Commits) -> None:
        parts = self._parts
        parts.append(commits)
        self._bytes += commits.size
        self._groups += 1
        self._groups_changes += len(commits.keys)
        if self._groups >= JOINED_GROUPS or self._groups_changes >= JOINED_CHANGES:
            if self._groups > 1:
                parts[-self._groups :] = [Commits.joined(parts[-self._groups :])]
            self._groups = self._groups_changes = 0
        if self._bytes > RECENT_BYTES_MAX:
            del parts[: (len(parts) + 1) // 2]
            self._groups = min(self._groups, len(parts))
            self._bytes = sum(commits.size for commits in parts)

    def event(self, commits: Commits, place: int, ranges: Located) -> bytes:
        """A change as an event on the wire; made once, however many are told."""
        event = commits.encoded[place]
        if event is None:
            kind, family = _KINDS[commits.kinds[place]], ranges.family(commits.keys[place])
            value = self._state.feed.value(commits, place) if kind != _CLEAR else commits.clear_end(place)
            expired = commits.kinds[place] == _EXPIRED
            event = encode_event(commits.versions[place], kind, family, commits.key(place), value, expired=expired)
            if len(event) <= EVENT_KEPT_BYTES_MAX:
                commits.encoded[place] = event
                commits.size += len(event)
                self._bytes += len(event)
        return event


class Watchers:
    """The watch calls that wait on this node. This object waits for them all together, until something is applied."""

    def __init__(
        self,
        routing: Routing,
        state: AppliedState,
        scheduler: Scheduler,
        clock: Callable[[], float],
        on_defect: Callable[[str, BaseException], Refusal],
        later: Callable[[float, Callable[[], None]], asyncio.TimerHandle],
        logger: structlog.typing.FilteringBoundLogger,
    ) -> None:
        self._later, self._logger = later, logger
        self._logged, self._held_back = -math.inf, 0
        self._routing = routing
        self._state = state
        self._scheduler = scheduler
        self._clock = clock
        self._on_defect = on_defect
        self.selections = Selections()
        self.shared_memory = Budget(SHARED_BYTES_MAX)
        self.recent = SharedChanges(state)
        self.events_total = 0
        """Events sent."""
        self.answer: Answer | None = None
        """The latest one: most calls that wait for the same ranges get the same."""
        self.used_s = 0.0
        self._waiting: dict[Watcher, _Due] = {}
        self._due: dict[int, _Due] = {}
        self._seen: Index = 0
        """Up to here nothing has changed in the ranges of those who wait; means nothing while nobody does."""
        self._busy = False
        """Routing or the scheduler will come back here."""
        self._steps: Iterator[None] = iter(())
        self.refusal: Refusal | None = None
        """Why no call may wait any more."""

    def wait(self, call: Watcher, deadline: float) -> None:
        """Have a call go on after a change in its ranges, or at a deadline; it has seen all that is applied."""
        assert call.selection is not None
        call.selection.calls[call] = None
        tick = math.ceil(deadline / TICK_S)
        if (due := self._due.get(tick)) is None:
            timer = self._later(tick * TICK_S - self._clock(), lambda: self._ring(tick))
            due = self._due[tick] = _Due(tick, timer, {})
        due.calls[call] = None
        self._waiting[call] = due
        if not self._busy:
            self._busy = True
            self._seen = self._state.applied_index
            self._routing.follow(self)

    def leave(self, call: Watcher) -> bool:
        """A call does not wait any more; False if it did not wait."""
        if (due := self._waiting.pop(call, None)) is None:
            return False
        assert call.selection is not None
        del due.calls[call], call.selection.calls[call]
        if not due.calls and self._due.get(due.tick) is due:
            self._due.pop(due.tick).timer.cancel()
        call.position = max(call.position, self._seen)
        return True

    def _ring(self, tick: int) -> None:
        self.sweep(map(methodcaller("resume"), remaining(self._due.pop(tick).calls)))

    def sweep(self, work: Iterator[object]) -> None:
        """Draw all items of this iterator, in slices."""
        self._scheduler.add(_Sweep(work, self._scheduler, self._clock))

    def stop(self) -> None:
        """End all that wait, and whoever would from now on: this node goes away."""
        self.refusal = _STOPPING
        self.sweep(self._end(_STOPPING))

    def _end(self, refusal: Refusal | None) -> Iterator[None]:
        """Refuse all that wait, or have them read on by themselves."""
        applied_index = self._state.applied_index
        for call in remaining(self._waiting):
            call.refusal = refusal
            call.resume()
            yield
        self._seen = applied_index  # whoever waits now has begun since then

    def lacks_memory(self, needed_for: str) -> None:
        """A call has to wait, or to come again: say so now and then."""
        self._held_back += 1
        if (now := self._clock()) - self._logged >= LOG_INTERVAL_S:
            self._logger.warning(_NO_MEMORY, needed_for=needed_for, times=self._held_back, watches=len(self._waiting))
            self._logged, self._held_back = now, 0

    # --- core.ports.PendingRead ---------------------------------------------------------------------------------------

    def serve(self) -> None:
        """Something was applied."""
        self._begin(self._look())

    def refused(self, refusal: Refusal) -> None:
        """Nothing was applied for a while, or nothing will be."""
        if refusal.code == ErrorCode.FUTURE_VERSION:
            self._go_on()
        else:
            self._begin(self._end(refusal))

    def _begin(self, steps: Iterator[None]) -> None:
        self._steps = steps
        self._scheduler.add(self)

    def _go_on(self) -> None:
        self._busy = bool(self._waiting)
        if self._busy:
            self._routing.follow(self)

    # --- consensus.scheduler.Job --------------------------------------------------------------------------------------

    def proceed(self) -> None:
        """Look at a part of what was applied."""
        try:
            if _step(self._steps, self._clock):
                self._scheduler.add(self)
                return
        except Exception as defect:  # noqa: BLE001 - it must not reach those who apply, nor leave the watchers waiting
            self._begin(self._end(self._on_defect("watch", defect)))
            return
        self.used_s = 0.0
        self._go_on()

    def _look(self) -> Iterator[None]:
        """Have the calls go on in whose ranges something has changed, the longest waiting one first."""
        state, selections = self._state, self.selections
        while self._waiting and self._seen < state.applied_index:
            yield from selections.locate_again(state.feed)
            if self._seen < state.low_watermark:
                # This node was far behind and got a snapshot. Each of them finds out for itself what that means.
                yield from self._end(None)
                continue
            commits = self.recent.after(self._seen)
            for selection in selections.touched(commits):
                for call in remaining(selection.calls) if selection is not None else ():
                    call.resume()
                    yield
                yield
            self._seen = commits.upto
