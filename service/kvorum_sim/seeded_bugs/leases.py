"""Bugs in leases, and in keys that end by themselves."""

from __future__ import annotations

from typing import Final

from kvorum_sim.seeded_bugs.mutation import Bug, edit

_TESTS: Final = ("unit/consensus/test_timekeeping.py",)
_HELD: Final = ("sim/test_held_leases.py",)

BUGS: Final = (
    Bug(
        "lease counted from an earlier leadership",
        81,
        "A node that leads again goes on with the times that it knew when it led before.",
        (
            edit(
                "consensus.expiry.timekeeper:Timekeeper.counts",
                ("if self._term is not None and self._standing.is_participating:", "if False:"),
                ("if self._term != self._standing.term:", "if self._term is None:"),
            ),
        ),
        kinds=("transfer",),
    ),
    Bug(
        "renewal without a majority",
        82,
        "A node that believes to lead acknowledges renewals at once.",
        (
            edit(
                "consensus.requests.renewals:Renewals._confirm",
                ("self.reads.ask(", "(lambda renewals, *_, **__: renewals.serve())("),
            ),
        ),
        tests=_HELD,
    ),
    Bug(
        "renewal confirmed by the next leader",
        82,
        "A renewal that one leader has noted is acknowledged although another one has confirmed the read.",
        (
            edit(
                "consensus.requests.renewals:_Confirmation.serve",
                ("if not keeper.counts() or renewals.standing.term != self._term:", "if False:"),
            ),
        ),
        tests=_HELD,
    ),
    Bug(
        "renewal of a lease whose end is proposed",
        83,
        "A renewal is acknowledged while the entry that ends its lease is on its way.",
        (
            edit(
                "consensus.requests.renewals:_Confirmation.serve",
                ("elif any(map(keeper.is_ending, self._lease_ids)):", "elif False:"),
            ),
        ),
        kinds=("slow disk", "slow network"),
        tests=_TESTS,
    ),
    Bug(
        "lease counted by the wall clock",
        84,
        "An hour that somebody adds to the clock of the machine ends every lease.",
        (
            edit(
                "consensus.expiry.timekeeper:Timekeeper.now",
                ("real = self._clock()", "real = self._wall.machine_ms() / 1000"),
                ("min(max(real - self._real, 0.0), PAUSE_S)", "max(real - self._real, 0.0)"),
            ),
        ),
        kinds=("clock jump",),
    ),
    Bug(
        "pause counted",
        85,
        "A leader that stood still ends what was renewed meanwhile, before it reads that.",
        (
            edit(
                "consensus.expiry.timekeeper:Timekeeper.now",
                ("min(max(real - self._real, 0.0), PAUSE_S)", "max(real - self._real, 0.0)"),
            ),
        ),
        tests=_TESTS,
        reason="in a simulated history the others elect a leader meanwhile",
    ),
    Bug(
        "clock of the cluster left behind",
        86,
        "Writes find a clock in the log that is seconds old, and count their time from there.",
        (
            edit(
                "consensus.expiry.timekeeper:Timekeeper.move_clock",
                ("self._propose()", "self.clock_due += 1"),
            ),
        ),
        kinds=("crash",),
        tests=_TESTS,
    ),
    Bug(
        "step of the clock forgotten",
        86,
        "The time of a key counts from the clock in the log, which may be half a second late.",
        (
            edit(
                "statemachine.expiry.expiry:StagedLifetimes._bind_to_deadlines",
                ("self.clock_ms + self._late_ms(time_ms),", "self.clock_ms + 0 * self._late_ms(time_ms),"),
            ),
        ),
        kinds=("crash",),
    ),
    Bug(
        "expiry of what was written since",
        87,
        "A lease ends all keys that were ever bound to it.",
        (
            edit(
                "statemachine.expiry.expiry:StagedLifetimes._still_bound",
                ('if found == int.from_bytes(version, "big")', "if found"),
            ),
        ),
        kinds=("crash",),
    ),
    Bug(
        "expiry blind to its own group",
        88,
        "What ends depends on where a node has cut the log into groups.",
        (edit("statemachine.rows.staged_rows:StagedRows.get", ("if key in self._changed:", "if False:")),),
        tests=("unit/statemachine/test_expiry.py",),
    ),
)
