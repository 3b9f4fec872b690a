"""Histories of programs with locks, leases, TTLs and watches: every promise holds, and the checks can fail."""

from __future__ import annotations

from functools import cache
from itertools import product

import pytest

from kvorum_sim.probes import OF_PROGRAMS, missing
from kvorum_sim.scenario import PROGRAMS_EVERY, Scenario, Verdict, examine, totals
from kvorum_sim.seeded_bugs.programs import BUGS

MIXES = (
    ("downtime", "clock jump", "revoked lease"),
    ("lost majority", "clock jump", "revoked lease"),
    ("downtime",),
    ("frozen cluster",),
    ("slow syncs",),
    ("downtime", "backlog"),
)
SITUATIONS = ((0, MIXES[0]), (2, MIXES[1]), (2, MIXES[0]), (0, MIXES[5]))
"""Histories that meet every situation between them. Others are played only if these miss one."""
FINDINGS = {
    "revoked waiter enters": (1, "but did not hold it"),
    "one permit for two waiters": (1, "but did not hold it"),
    "waiter gives up in an outage": (0, "gives up waiting"),
    "served before the downtime is counted": (0, "ran out during an outage"),
    "increment drops the time to live": (2, "got a wrong answer"),
}
"""The bugs that show soonest, each with the seed to try first; `make teeth` tries all."""


with_played = pytest.mark.xdist_group("played programs")
"""Tests that look at the same histories run in one process."""


@cache
def played(seed: int, kinds: tuple[str, ...]) -> Verdict:
    """A short history; several tests look at it."""
    return examine(seed, kinds, short=True)


@pytest.mark.extended(after=1)
@pytest.mark.essential(cases=1)
@pytest.mark.parametrize("kinds", MIXES, ids=" + ".join)
@with_played
def test_programs_are_told_the_truth_and_get_what_is_due(kinds: tuple[str, ...]) -> None:
    """The faults take effect and cost no promise; see the verdict for the replay command."""
    verdict = played(next((seed for seed, mix in SITUATIONS if mix == kinds), 0), kinds)

    assert verdict.verdict == "counted", f"{verdict.reason}\nreplay with: {verdict.replay}"


@pytest.mark.extended
@with_played
def test_programs_meet_every_situation_that_their_checks_are_for() -> None:
    """A handful of seeds reaches each of them."""
    verdicts: list[Verdict] = []
    for seed, kinds in (*SITUATIONS, *product(range(3, 20), MIXES[:2])):
        verdicts.append(played(seed, kinds))
        if not (unreached := missing(totals(verdicts)["probes"], OF_PROGRAMS)):
            break

    assert unreached == []
    assert [verdict.replay for verdict in verdicts if verdict.verdict == "failed"] == []


@pytest.mark.extended
@with_played
def test_programs_same_seed_twice_gives_the_identical_run() -> None:
    """Locks, renewals and watches draw on nothing but the seed."""
    assert played(0, MIXES[0]).trace == played.__wrapped__(0, MIXES[0]).trace


def test_share_of_seeds_with_programs() -> None:
    """A campaign plays them without being asked to."""
    assert sum(Scenario.drawn(seed).programs for seed in range(10 * PROGRAMS_EVERY)) == 10


@pytest.mark.extended
@pytest.mark.parametrize("name", FINDINGS)
def test_bug_of_locks_or_time_is_noticed_by_the_check_that_is_meant(name: str) -> None:
    """Some short history shows the bug, and says what is wrong."""
    (bug,) = (bug for bug in BUGS if bug.name == name)
    first, finding = FINDINGS[name]
    with bug.seeded():
        assert any(finding in examine(seed, bug.kinds, short=True).reason for seed in range(first, first + 20))
