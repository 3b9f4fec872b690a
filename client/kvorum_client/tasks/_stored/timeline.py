"""
Which due times of a schedule may still get a job, whatever the clocks of its workers and editors have said.

All times after ``since`` may. That field never moves back. When it jumps forward, the times that got no job are kept
as a *gap*. A process whose clock is before the end of a gap runs the schedule there. So nobody has to know which clock
is right, and no clock can give a due time a second job.
"""

from __future__ import annotations

import math
import re
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum_client._jobs.cron import CronLine

if TYPE_CHECKING:
    from datetime import tzinfo

TOLERANCE_S: Final = 5.0
"""Clocks that differ by less count as equal."""
LONGEST_GAPS: Final = 2
LATEST_GAPS: Final = 4
"""A schedule keeps only these of its gaps."""

type State = dict[str, Any]
"""A schedule as it is stored; docs/internals/formats/tasks.md explains each field."""


class Times:
    """The due times of a cron line or an interval. An interval counts from 1970, so all workers agree on them."""

    def __init__(self, when: str | float, timezone: str | tzinfo) -> None:
        self._times = CronLine(when, timezone) if isinstance(when, str) else when
        zone = re.sub(r" at 0x\w+", "", str(timezone))  # the same in every process
        self.text = self.declared = f"{when} {zone}" if isinstance(when, str) else f"every {when:g} s"
        """Workers of every release compare the ``declared`` text with the stored one, to notice a changed rule."""
        if not isinstance(when, str) and "e+" in self.text:
            self.text = f"every {when:.0f} s"

    def after(self, time: float) -> float:
        """The next due time; infinite if there is none."""
        if isinstance(self._times, CronLine):
            return next(self._times.after(time), math.inf)
        passed = math.floor(time / self._times)
        return next(due for more in (1, 2) if (due := (passed + more) * self._times) > time)

    def latest(self, due: float, end: float) -> float:
        """The last due time from this one up to ``end``, by bisection."""
        while (following := self.after(due)) <= end:
            middle = (following + end) / 2
            due, end = (later, end) if (later := self.after(middle)) <= end else (following, middle)
        return due


def readable(when: Any) -> Any:
    """The stored text of a rule, with a long interval written out."""
    found = re.fullmatch(r"every (\d(?:\.\d+)?e\+\d+) s", str(when))
    return f"every {float(found[1]):.0f} s" if found else when


class Gap(NamedTuple):
    """No due time strictly between two times has had a job."""

    begin: float
    end: float
    is_owed: bool
    """The schedule was in force, and no process has come back here yet. Its missed times then get one job."""


def _gaps(state: State) -> list[Gap]:
    """In order. The last is all the time after ``since``."""
    return [*(Gap(*each[:3]) for each in state.get("gaps", ())), Gap(state["since"], math.inf, is_owed=False)]


def _present(state: State) -> Gap:
    """The gap in which the schedule runs."""
    return next(gap for gap in _gaps(state) if gap.end >= state.get("gap", math.inf))


def _replaced(state: State, old: Gap, *parts: Gap) -> State:
    *gaps, last = sorted({*_gaps(state)} - {old} | {*parts}, key=lambda gap: gap.end)
    longest = sorted(gaps, key=lambda gap: gap.end - gap.begin)[-LONGEST_GAPS:]
    kept = {*longest, *gaps[-LATEST_GAPS:], *parts}
    return state | {"since": last.begin, "gaps": [[*gap] for gap in gaps if gap in kept]}


def by_clock(state: State, now: float) -> State:
    """A schedule as a process with this clock runs it. A paused schedule stays as it is."""
    present = _present(state)
    found = next(gap for gap in _gaps(state) if gap.end > now + (TOLERANCE_S if gap.end < present.end else 0))
    if found == present or "paused" in state:
        return state
    if found.end == math.inf:
        state = dict(state)
        del state["gap"]
        return state
    state = _replaced(state, found, found._replace(is_owed=False)) | {"gap": found.end}
    return state if found.is_owed or found.end > present.end else skipped_to(state, now)


def has_gone_back(old: State, new: State) -> bool:
    """Whether `by_clock` has found that another clock was ahead."""
    return _present(new).end < _present(old).end


def next_due(state: State, times: Times) -> float:
    """The first due time that needs a job; infinite if there is none."""
    present = _present(state)
    dues = (due for gap in _gaps(state) if gap.end >= present.end and (due := times.after(gap.begin)) < gap.end)
    return next(dues, math.inf)


def skipped_to(state: State, now: float) -> State:
    """The due times up to now need no job: the rule is new, or the schedule was paused."""
    return _passed(state, now, Gap(_present(state).begin, now, is_owed=False))


def fired(state: State, times: Times, due: float, now: float) -> State:
    """One job has stood in for all due times up to now. It counts as the job of the last one."""
    latest = times.latest(due, now)
    return _passed(state, max(now, due), Gap(_present(state).begin, latest, is_owed=True) if latest > due else None)


def _passed(state: State, now: float, left: Gap | None) -> State:
    present = _present(state)
    kept = [left] if left is not None and left.end - left.begin > TOLERANCE_S else []
    return _replaced(state, present, *kept, present._replace(begin=max(present.begin, now)))
