"""
The watch calls that wait on this node, and the newest changes, which all of them share.

A call is a position in the log and reads on from there by itself (`watch.WatchCall`). This module tells those that wait
when something in their ranges has changed. While nobody waits, applying a write costs no more than without it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.core.errors import ErrorCode, Refusal
from kvorum.statemachine.reads.feed import Commits
from kvorum.statemachine.rows.layout import KIND_CLEAR, KIND_DELETE, KIND_EXPIRED, KIND_SET
from kvorum.thrift.adapter.selections import Selections
from kvorum.thrift.budget import Budget
from kvorum.thrift.protocol.replies import encode_event
from kvorum.thrift.rules import DEFECT

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from kvorum.consensus.loop.scheduler import Scheduler
    from kvorum.core.ids import Index
    from kvorum.statemachine.reads.feed import Located
    from kvorum.thrift.adapter.ports import AppliedState, Routing
    from kvorum.thrift.adapter.selections import Selection, Watcher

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
"""Time after which others are served while calls are answered."""

_CLEAR: Final = b"clear"
_EXPIRED: Final = KIND_EXPIRED[0]
_KINDS: Final = {KIND_SET[0]: b"set", KIND_DELETE[0]: b"delete", _EXPIRED: b"delete", KIND_CLEAR[0]: _CLEAR}

_STOPPING: Final = Refusal(ErrorCode.UNAVAILABLE, "this node is shutting down; watch on at another one")


class Answer(NamedTuple):
    """A reply that several calls may get: those that ask the same."""

    asked: object
    """Selection, position and limit of the call, and what was applied."""
    events: int
    """How many are in it."""
    rest: bytes
    """Everything after the sequence id."""


class SharedChanges:
    """The newest changes in memory, for as long as somebody reads them."""

    def __init__(self, state: AppliedState) -> None:
        self._state = state
        self._parts: list[Commits] = []
        self._bytes = 0
        self._groups = 0
        """How many at the end were read one by one."""
        self._groups_changes = 0

    def after(self, position: Index) -> Commits:
        """Changes after a version that is applied and readable; not always all, see `Commits.upto`."""
        parts, state = self._parts, self._state
        if parts and position < parts[-1].upto:
            for commits in reversed(parts):
                if commits.after <= position:
                    return commits
            return state.feed.read(position, state.applied_index)
        if parts and position > parts[-1].upto:
            parts.clear()
            self._bytes = self._groups = self._groups_changes = 0
        commits = state.feed.read(position, state.applied_index)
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
        return commits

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
    """See the module text. It is itself who waits, for all of them together, until something is applied."""

    def __init__(
        self,
        routing: Routing,
        state: AppliedState,
        scheduler: Scheduler,
        clock: Callable[[], float],
        on_defect: Callable[[str, BaseException], None],
    ) -> None:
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
        self._waiting: dict[Watcher, None] = {}
        self._seen: Index = 0
        """Up to here nothing has changed in the ranges of those who wait; means nothing while nobody does."""
        self._busy = False
        """Routing or the scheduler will come back here."""
        self._steps: Iterator[None] = iter(())
        self._stopped = False

    def wait(self, call: Watcher) -> None:
        """Have a call go on when something in its ranges has changed; it has seen all that is applied."""
        assert call.selection is not None
        call.selection.calls[call] = None
        self._waiting[call] = None
        if self._stopped:
            self._end(_STOPPING)
        elif not self._busy:
            self._busy = True
            self._seen = self._state.applied_index
            self._routing.follow(self)

    def leave(self, call: Watcher) -> None:
        """A call does not wait any more."""
        if call in self._waiting:
            assert call.selection is not None
            del self._waiting[call], call.selection.calls[call]
            call.position = max(call.position, self._seen)

    def stop(self) -> None:
        """End all that wait, and whoever would from now on: this node goes away."""
        self._stopped = True
        self._end(_STOPPING)

    def _end(self, refusal: Refusal) -> None:
        for call in list(self._waiting):
            call.refusal = refusal
            call.wake()

    # --- core.ports.PendingRead ---------------------------------------------------------------------------------------

    def serve(self) -> None:
        """Something was applied."""
        self._steps = self._look()
        self._scheduler.add(self)

    def refused(self, refusal: Refusal) -> None:
        """Nothing was applied for a while, or nothing will be."""
        if refusal.code != ErrorCode.FUTURE_VERSION:
            self._end(refusal)
        self._go_on()

    def _go_on(self) -> None:
        self._busy = bool(self._waiting)
        if self._busy:
            self._routing.follow(self)

    # --- consensus.scheduler.Job --------------------------------------------------------------------------------------

    def proceed(self) -> None:
        """Look at a part of what was applied."""
        try:
            for _ in self._steps:
                self._scheduler.add(self)
                return
        except Exception as defect:  # noqa: BLE001 - it must not reach those who apply, nor leave the watchers waiting
            self._on_defect("watch", defect)
            self._end(DEFECT)
        self.used_s = 0.0
        self._go_on()

    def _look(self) -> Iterator[None]:
        """Wake the calls in whose ranges something has changed."""
        state, selections = self._state, self.selections
        while self._waiting and self._seen < state.applied_index:
            if self._seen < state.low_watermark:
                # This node was far behind and got a snapshot. Each of them finds out for itself what that means.
                for call in list(self._waiting):
                    call.wake()
                return
            yield from selections.locate_again(state.feed)
            commits = self.recent.after(self._seen)
            for touched in selections.touched(commits):
                for selection in touched:
                    yield from self._resume(selection)
                yield
            self._seen = commits.upto

    def _resume(self, selection: Selection) -> Iterator[None]:
        """Have its calls go on, the longest waiting one first."""
        clock = self._clock
        pause_at = clock() + STEP_S
        for call in list(selection.calls):
            if clock() >= pause_at:
                yield
                pause_at = clock() + STEP_S
            if call in selection.calls:
                call.resume()
