"""
On the leader: finds deadlines whose keys were deleted or written anew, and proposes to remove them.

A write looks at nothing, so it leaves the deadline of its key behind (`statemachine.expiry.expiry`). The leader walks
through all deadlines after something was written: slowly, and quickly for as long as it finds many.
"""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING, Final

from kvorum.core.cluster_version import DOWNTIME
from kvorum.statemachine.expiry.expiry import look_for_stale

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.consensus.base.standing import Standing
    from kvorum.consensus.expiry.timekeeper import Timekeeper
    from kvorum.core.ids import Index
    from kvorum.statemachine.executor import KvStoreExecutor

PAUSE_S: Final = 0.25
"""Between two slices that hold few: a thousand deadlines a second."""

SHARE: Final = 0.01
"""Of the time, at most: a slice may have to step over many deleted rows, one for each time to live that was renewed."""

MANY: Final = 25
"""With so many in one slice, the next one is looked at without a pause."""


class StaleDeadlines:
    """The leader's search for deadlines of deleted or rewritten keys, whose removal it proposes."""

    def __init__(
        self, standing: Standing, state: KvStoreExecutor, keeper: Timekeeper, clock: Callable[[], float]
    ) -> None:
        self._standing = standing
        self._state = state
        self._keeper = keeper
        self._clock = clock
        self._begin: bytes | None = None
        """Where the walk goes on; None between two."""
        self._walked_at: Index = 0
        """The last commit before the newest walk."""
        self._proposed = (0, 0)
        self._next_look = 0.0

    def tick(self, now: float, *, urgent: bool) -> None:
        """Look at one slice if it is time; ``urgent``: the store has reached its quota."""
        standing, state = self._standing, self._state
        if not state.lifetimes.deadlines or standing.cluster_version < DOWNTIME:
            return
        if (now < self._next_look and not urgent) or (standing.term, standing.applied_index) < self._proposed:
            return
        if not standing.damage.may_be_in_table and self._keeper.is_current(now):
            self._look(now)

    def _look(self, now: float) -> None:
        standing, state = self._standing, self._state
        if self._begin is None:
            if self._walked_at == state.last_commit_version:
                return
            self._begin, self._walked_at = b"", state.last_commit_version
        begin, began = self._begin, self._clock()
        try:
            with closing(state.view()) as view:
                stale, self._begin = look_for_stale(view, state.lifetimes, begin)
        except Exception as error:
            if not standing.damage.report_if_damage(error):
                raise
            return
        self._next_look = now if stale >= MANY else now + max(PAUSE_S, (self._clock() - began) / SHARE)
        if stale:
            self._proposed = standing.term, self._keeper.forget_deadlines(begin)
