"""Bugs in tasks, which the histories of `kvorum_sim.programs.tasks` notice."""

from __future__ import annotations

from typing import Final

from kvorum_sim.seeded_bugs.mutation import Bug, Edit

_TASKS: Final = "kvorum_client.tasks"
_KINDS: Final = ("killed worker",)

BUGS: Final = (
    Bug(
        "cancelled job commits",
        0,
        "The commit of a task does not depend on its claim.",
        (Edit(f"{_TASKS}.running:_Attempt.commit", (("tr.client.require(entry,", "dict(key=entry,"),)),),
        kinds=_KINDS,
    ),
    Bug(
        "cancelled job runs on",
        0,
        "The worker of a cancelled job is not told.",
        (Edit(f"{_TASKS}.engine:Engine._check", (("self._abort(here[number],", "(here[number],"),)),),
        kinds=_KINDS,
    ),
    Bug(
        "two claims take the last slot",
        0,
        "A claim does not depend on the slots that it has counted.",
        (Edit(f"{_TASKS}.line:Line._depend", (("tr.add_read_conflict_range(", "max("),)),),
        kinds=_KINDS,
    ),
    Bug(
        "limited job outlives its lease",
        0,
        "A worker that is cut off lets a job run whose slot has become another's.",
        (Edit(f"{_TASKS}.engine:Engine._guard", (("if held.options.limit:", "if False:"),)),),
        kinds=_KINDS,
    ),
)
