"""Bugs in tasks, which the histories of `kvorum_sim.programs.tasks` notice, or the model test with real workers."""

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
        (Edit(f"{_TASKS}._attempt.running:_Attempt.commit", (("tr.client.require(entry,", "dict(key=entry,"),)),),
        kinds=_KINDS,
    ),
    Bug(
        "cancelled job runs on",
        0,
        "The worker of a cancelled job is not told.",
        (Edit(f"{_TASKS}._parent.engine:Engine._check", (("self._abort(here[number],", "(here[number],"),)),),
        kinds=_KINDS,
    ),
    Bug(
        "two claims take the last slot",
        0,
        "A claim does not depend on the slots that it has counted.",
        (Edit(f"{_TASKS}._parent.line:Line._depend", (("tr.add_read_conflict_range(", "max("),)),),
        kinds=_KINDS,
    ),
    Bug(
        "limited job outlives its lease",
        0,
        "A worker that is cut off lets a job run whose slot has become another's.",
        (Edit(f"{_TASKS}._parent.engine:Engine._guard", (("if held.options.limit:", "if False:"),)),),
        kinds=_KINDS,
    ),
    Bug(
        "last two ends miss each other",
        0,
        "The end of a predecessor does not depend on the one that it has seen unfinished.",
        (
            Edit(
                f"{_TASKS}._stored.joins:_witness",
                (("tr.get_keys(", "tr.snapshot.get_range("), ("last[0]", "last[0].key")),
            ),
        ),
        kinds=_KINDS,
    ),
)

_MODEL: Final = ("process/test_task_model.py::test_tasks_do_what_their_model_says",)
_MEETING: Final = ("process/test_task_model.py::test_features_meet_as_their_model_says",)
_REAL: Final = "only the model with real workers draws these features"

MODEL_BUGS: Final = (
    Bug(
        "crash charged to bystanders",
        0,
        "Every job of a child that has crashed loses an attempt.",
        (Edit(f"{_TASKS}._processes.link:Link.is_ended_by", (("self.given == 1", "self.given >= 1"),)),),
        tests=_MODEL,
        reason="simulated workers have no processes",
    ),
    Bug(
        "own key ends a chain",
        0,
        "A task that enqueues its successor under its own key gets its own job back.",
        (Edit(f"{_TASKS}._stored.store:Store.put", ((" and not self._hands_on(tr, holder, behind, record)", ""),)),),
        tests=_MODEL,
        reason="simulated jobs have no keys",
    ),
    Bug(
        "arrival kills a busy job",
        0,
        "A child is killed because a new job cannot begin there.",
        (
            Edit(
                f"{_TASKS}._processes.children:Children._for_async",
                (("not each.moved", "not each.moved or self._kill(each)"),),
            ),
        ),
        tests=_MEETING,
        reason=_REAL,
    ),
    Bug(
        "deploy leaves no trace",
        0,
        "A job that goes back after it has begun records nothing.",
        (Edit(f"{_TASKS}._stored.steps:ended", (("if outcome.error:", "if False:"),)),),
        tests=_MEETING,
        reason=_REAL,
    ),
    Bug(
        "stop becomes a result",
        0,
        "An async task that catches its worker's stop ends its job.",
        (Edit(f"{_TASKS}._attempt.running:_unless_stopped", (("if is_stopped():", "if False:"),)),),
        tests=_MEETING,
        reason=_REAL,
    ),
    Bug(
        "long report fails its job",
        0,
        "An unfit progress report raises inside the task.",
        (Edit(f"{_TASKS}._attempt.progress:report_progress", (("progress.skip(problem)", "raise"),)),),
        tests=_MEETING,
        reason=_REAL,
    ),
    Bug(
        "expired job holds its key",
        0,
        "An enqueue returns a job that will never run.",
        (Edit(f"{_TASKS}._stored.store:Store._holder", (("not joins.is_expired(holder)", "True"),)),),
        tests=_MEETING,
        reason=_REAL,
    ),
    Bug(
        "expiring job goes first",
        0,
        "Jobs with an expiry overtake higher priorities.",
        (
            Edit(
                f"{_TASKS}._parent.line:Line._first",
                (
                    ('record: view.ranks[record["id"]]', 'record: "expires" not in record'),
                    ("group, limit)", "group, PAGE)"),
                ),
            ),
            Edit(f"{_TASKS}._parent.line:_View.next_of", ((" <= last", ""),)),
        ),
        tests=_MEETING,
        reason=_REAL,
    ),
)
