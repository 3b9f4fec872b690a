"""Bugs in how keys are hidden while their deletion lags."""

from __future__ import annotations

from typing import Final

from kvorum_sim.seeded_bugs.mutation import Bug, Edit, edit

_SIMULATED: Final = ("sim/test_backlogs.py",)
_MODEL: Final = ("unit/statemachine/test_backlog_against_model.py",)
_IN_BACKLOG: Final = "statemachine.commits.conflicts:ConflictCheck.refusal_in_backlog"
_REASON: Final = "random histories have only short backlogs"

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
        "commit overtakes a deletion",
        0,
        "A transaction that has missed an expired key commits before watchers hear of that key's end.",
        (edit(_IN_BACKLOG, ("cluster_version >= CAUSAL and", "False and")),),
        kinds=("backlog",),
    ),
    Bug(
        "condition overtakes a deletion",
        0,
        "A conditional write or an increment takes the place of an expired key, and watchers never hear of its end.",
        (edit("statemachine.commits.group:ApplyGroup._refuse_effect", ("if effect.missed and", "if False and")),),
        kinds=("backlog",),
    ),
    Bug(
        "keys of one deadline deleted apart",
        0,
        "An entry stops between a record and its index entry, although the next entry could hold both.",
        (edit("statemachine.expiry.expiry:StagedLifetimes._cut", ("taken = earlier or due", "taken = due")),),
        kinds=("backlog",),
    ),
    Bug(
        "commit overtakes the rest of a deadline",
        0,
        "A commit relies on a deleted key, while keys that expired with it are still to be deleted.",
        (edit(_IN_BACKLOG, ("or self._divided(read)", "or False")),),
        tests=_MODEL,
        reason="in random histories, no transaction reads the keys of a deadline that is too large for one entry",
    ),
    Bug(
        "refreshed mirror keeps expired keys",
        0,
        "A refresh takes in only what a watch tells.",
        (Edit("kvorum_client.database.watches.mirror_feed:Feed._catch_up", (("not newest.backlog_version", "True"),)),),
        kinds=("backlog",),
    ),
    Bug(
        "range jumps over a key that was set among expired ones",
        0,
        "A write does not cut the blank around its key.",
        (edit("statemachine.expiry.blanks:Blanks.note", ("(at := self._place_of(key)) is not None", "(at := 0)")),),
        tests=("unit/statemachine/test_blanks.py",),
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
