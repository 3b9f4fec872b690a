"""
What a busy leader holds back for a moment, because no request waits for it (consensus/DESIGN.md#reads-and-writes).

Entries and read rounds go at once only to the followers whose answers made the last majority. The others get them
when the leader is reminded, and then all learn the commit index: they sync and apply in groups. A follower whose own
clients wait is never kept waiting. This only delays messages, as any network may: safety does not depend on it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.core.machine import Remind

if TYPE_CHECKING:
    from kvorum.core.ids import Index
    from kvorum.raft.progress import Progress
    from kvorum.raft.state import RaftState

HOLD_S: Final = 0.010
"""The longest that anything is held back: what a request loses if a follower that it counts on stalls."""

AWAITED_S: Final = 0.25
"""How long a follower counts as awaited. While its clients wait, it says so ten times a second."""

HELD_BYTES_MAX: Final = 64 * 1024
"""A larger batch is never held back: a message more or less is little beside its bytes."""


class Pace:
    """Whether a leader is busy, and how far all its followers were told."""

    __slots__ = ("_requests", "_state", "commit", "holds", "is_busy", "last_index")

    def __init__(self, state: RaftState) -> None:
        self._state = state
        self._requests = 0
        self.is_busy = False
        self.holds = False
        """Something is held back, and a reminder was asked for."""
        self.last_index: Index = 0
        """Entries up to here are held back from nobody."""
        self.commit: Index = 0
        """The commit index that is held back from nobody."""

    def count(self) -> None:
        """A batch is appended, or a read round begins."""
        if self._requests >= self._state.settings.busy_from:
            self.is_busy = True
        self._requests += 1

    def tick(self) -> None:
        """Stay busy only after a busy tick."""
        self.is_busy = self._requests > self._state.settings.busy_from
        self._requests = 0

    def rest(self) -> None:
        """Be not busy, until there are many requests again."""
        self.is_busy = False
        self._requests = 0

    def holds_back(self, progress: Progress) -> bool:
        """Whether this follower gets later what no majority needs from it; if so, a reminder will come."""
        state = self._state
        if not self.is_busy or state.clock < progress.awaited_until:
            return False
        if not self.holds:
            self.holds = True
            state.effects.append(Remind(HOLD_S))
        return True

    def release(self) -> None:
        """All that there is now is due to everybody."""
        state = self._state
        self.holds = False
        self.last_index = state.log.last_index
        self.commit = state.commit_index
