"""Bugs in locks, and in how time is counted, that the histories of `kvorum_sim.programs` notice."""

from __future__ import annotations

from typing import Final

from kvorum_sim.seeded_bugs.mutation import Bug, Edit

_LOCK: Final = "kvorum_client.database.leases:AsyncLock"

BUGS: Final = (
    Bug(
        "revoked waiter enters",
        0,
        "A waiter whose place in the queue is gone takes the lock when nobody stands before that place.",
        (
            Edit(
                f"{_LOCK}._ahead",
                (
                    (
                        "if not found or found[0].key != own:",
                        "found = [own, *(p for p in found if p.key != own)]\n    if False:",
                    ),
                ),
            ),
        ),
        kinds=("revoked lease",),
    ),
    Bug(
        "confirm passes for a waiter",
        0,
        "A place in the queue is taken for the lock.",
        (Edit(f"{_LOCK}.confirm", (("self._queue.pack(self.token)", "self._queue.pack(self._number)"),)),),
        kinds=("revoked lease",),
    ),
    Bug(
        "lost lock claims to know the outcome",
        0,
        "The error that ends a block says that nothing was written, while a commit is under way.",
        (Edit("kvorum_client.database.renewal:_lost", (("problem.outcome_known = False", "pass"),)),),
        kinds=("lost majority",),
    ),
    Bug(
        "waiter gives up in an outage",
        0,
        "A waiter without a timeout raises the error of a single call.",
        (Edit(f"{_LOCK}._acquire", (("self._timeout == 0 or not is_transient(problem)", "True"),)),),
        kinds=("downtime",),
    ),
)
