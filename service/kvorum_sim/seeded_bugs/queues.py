"""Bugs in queues and schedules, which the histories of `kvorum_sim.programs` notice."""

from __future__ import annotations

from typing import Final

from kvorum_sim.seeded_bugs.mutation import Bug, Edit

_JOBS: Final = "kvorum_client.queues.jobs:Jobs"
_WORKER: Final = "kvorum_client.queues.worker:Worker"

BUGS: Final = (
    Bug(
        "lost job is finished",
        0,
        "A worker that was taken for dead commits the writes of its job.",
        (
            Edit(
                f"{_JOBS}._let_go", (("tr.require(claim.key, otherwise=_lost(claim.record), seen_at=claimed)", "pass"),)
            ),
        ),
        kinds=("downtime",),
    ),
    Bug(
        "job is claimed twice",
        0,
        "A claim does not depend on the job that it takes.",
        (Edit(f"{_JOBS}.claim", (("tr.add_read_conflict_key(place)", "pass"),)),),
        kinds=("downtime",),
    ),
    Bug(
        "one job ends its worker",
        0,
        "What a handler raises outside of Exception is taken for the end of the worker.",
        (Edit(f"{_WORKER}._handle", (("except BaseException as problem", "except Exception as problem"),)),),
        kinds=("downtime",),
    ),
    Bug(
        "job goes back in an outage",
        0,
        "A job whose commit meets an outage is given back, and its handler runs again.",
        (Edit(f"{_WORKER}._wait_out", (("if not _is_trouble(problem) or claim.failed:", "if True:"),)),),
        kinds=("downtime",),
    ),
    Bug(
        "job fails without its writes",
        0,
        "A failure that was given a transaction commits alone.",
        (
            Edit("kvorum_client.queues.aio:AsyncQueue.fail", (('self._within(tr, "fail", ', "self.db.client.run("),)),
            Edit("kvorum_client.queues.jobs:Jobs.fail", (("claim.fails_with = tr", "pass"),)),
        ),
        kinds=("downtime",),
    ),
    Bug(
        "each replica puts the due job",
        0,
        "A schedule's transaction does not depend on the latest due time.",
        (Edit("kvorum_client.queues.schedule:AsyncSchedule._put_due", (("tr.get(", "tr.snapshot.get("),)),),
        kinds=("downtime",),
    ),
)
