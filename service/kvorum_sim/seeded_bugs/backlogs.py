"""Bugs in how keys are hidden while their deletion lags."""

from __future__ import annotations

from typing import Final

from kvorum_sim.seeded_bugs.mutation import Bug, edit

_SIMULATED: Final = ("sim/test_backlogs.py",)
_MODEL: Final = ("unit/statemachine/test_backlog_against_model.py",)
_IN_BACKLOG: Final = "statemachine.commits.conflicts:ConflictCheck.refusal_in_backlog"
_REASON: Final = "a random history never has more due keys than one entry deletes"

BUGS: Final = (
    Bug(
        "expired key read behind a backlog",
        0,
        "A read finds a key until its deletion has had its turn.",
        (edit("statemachine.executor:KvStoreExecutor.get", ("backlog.clock_ms and", "False and")),),
        tests=_SIMULATED,
        reason=_REASON,
    ),
    Bug(
        "expired counter continued behind a backlog",
        0,
        "An increment adds to a key that reads miss, and the sum then vanishes.",
        (edit("statemachine.commits.atomic:NewestValues._stored", ("self._backlog.clock_ms and", "False and")),),
        tests=_SIMULATED,
        reason=_REASON,
    ),
    Bug(
        "no conflict with an expiry behind a backlog",
        0,
        "A transaction commits although a key that it has seen is gone for everybody else.",
        (edit(_IN_BACKLOG, ("seen != lifetimes.backlog and", "False and")),),
        tests=_MODEL,
        reason=_REASON,
    ),
    Bug(
        "deletion slower than the writers",
        0,
        "The leader has one entry of deletions under way, however many deadlines clients add.",
        (edit("consensus.expiry.timekeeper:Timekeeper._further_entries", ("CATCH_UP *", "0 *")),),
        tests=("unit/consensus/test_overdue_keys.py",),
        reason=_REASON,
    ),
)
