"""Bugs in locks, in watches, in counters and in how time is counted, which `kvorum_sim.programs` notices."""

from __future__ import annotations

from typing import Final

from kvorum_sim.seeded_bugs.mutation import Bug, Edit, edit

_LOCK: Final = "kvorum_client.database.locks.aio:AsyncLock"
_PLACE: Final = "kvorum_client.database.locks.place:Place"
_IS_CURRENT: Final = "consensus.expiry.timekeeper:Timekeeper.is_current"

BUGS: Final = (
    Bug(
        "revoked waiter enters",
        0,
        "A waiter whose place in the queue is gone takes the lock when nobody stands before that place.",
        (Edit(f"{_PLACE}.has_turn", (("if self._own not in self._places or self._lease.ended:", "if False:"),)),),
        kinds=("revoked lease",),
    ),
    Bug(
        "one permit for two waiters",
        0,
        "A waiter of a semaphore that sees somebody leave takes that permit, without counting who still stands ahead.",
        (Edit(f"{_PLACE}._follow", (("self._version = version", "self._permits += self._permits > 1"),)),),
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
        (Edit("kvorum_client.database.locks.renewal:_lost", (("problem.outcome_known = False", "pass"),)),),
        kinds=("lost majority",),
    ),
    Bug(
        "waiter gives up in an outage",
        0,
        "A waiter without a timeout raises the error of a single call.",
        (Edit(f"{_LOCK}._acquire", (("self._timeout == 0 or not outage.waits_out(problem)", "True"),)),),
        kinds=("downtime",),
    ),
    Bug(
        "downtime forgotten",
        0,
        "A new leader goes on with the clock in the log, however long ago that was written.",
        (edit("consensus.expiry.key_clock:KeyClock.take_over", ("if lifetimes.clock_at_ms:", "if False:")),),
        kinds=("downtime",),
    ),
    Bug(
        "served before the downtime is counted",
        0,
        "A new leader answers reads while the end of the keys that ran out is still on its way.",
        (edit(_IS_CURRENT, ("if self._is_behind(self._behind_ms):", "if False:")),),
        kinds=("downtime",),
    ),
    Bug(
        "leader's own wall clock believed",
        0,
        "One wrong wall clock decides how long the cluster was down.",
        (edit("consensus.expiry.wall_clocks:WallClocks.attested", ("if standing.is_sole_voter:", "if True:")),),
        kinds=("downtime", "clock jump"),
    ),
    Bug(
        "leases wait for the clock of the keys",
        0,
        "No lease ends while an entry that moves the clock is on its way; with slow syncs there is always one.",
        (
            edit(
                "consensus.expiry.timekeeper:Timekeeper.move_clock",
                ("self._propose()", "self.proposed = self._propose()"),
            ),
        ),
        tests=("unit/consensus/test_time_and_faults.py",),
        reason="In most histories all keys with a TTL run out during the slow syncs, so their clock stops.",
    ),
    Bug(
        "read from before its watch",
        0,
        "After a watch has begun, a node that lags answers a local read: a change is in neither.",
        (Edit("kvorum_client._calls.starts:Starts.may_lag", (("connection.applied_index >= self._version", "True"),)),),
        kinds=("slow syncs",),
    ),
    Bug(
        "increment drops the time to live",
        0,
        "A key that exists loses its deadline with an increment, or with a write that is to keep it.",
        (edit("statemachine.commits.lookups:Lookups.stage", ("self._binding(at, clears))", "None)")),),
        kinds=("downtime",),
    ),
)
