"""Histories in which clients give writes up: none lands on a later call, and the check notices if one does."""

import pytest

from kvorum_sim.probes import Probe
from kvorum_sim.scenario import examine
from kvorum_sim.seeded_bugs.fences import BUGS

KINDS = ("abandoned writes",)
FINDINGS = {
    "no fence after a timeout": (0, "was given up, and took effect"),
    "read passes the fence": (1, "after the read of"),
    "fence excludes an awaited write": (1, "was awaited, and is refused"),
}
"""One bug for each check, with the seed to try first; `make teeth` tries all."""


@pytest.mark.parametrize("algorithm", ["raft", "paxos"])
def test_writes_arrive_after_their_fence_and_are_excluded(algorithm):
    """Others arrive before it. Without late arrivals, the check would prove nothing."""
    wanted = {Probe.GIVEN_UP_EXCLUDED, Probe.GIVEN_UP_APPLIED}
    for seed in range(10):
        verdict = examine(seed, KINDS, algorithm=algorithm, short=True)
        assert verdict.verdict != "failed", f"{verdict.reason}\nreplay with: {verdict.replay}"
        wanted -= {name for name, count in verdict.probes.items() if count}
        if not wanted:
            break

    assert wanted == set()


@pytest.mark.extended
@pytest.mark.parametrize("name", FINDINGS)
def test_bug_of_the_fence_is_noticed_by_the_check_that_is_meant(name):
    """Some short history shows the bug, and says what is wrong."""
    (bug,) = (bug for bug in BUGS if bug.name == name)
    first, finding = FINDINGS[name]
    with bug.seeded():
        assert any(finding in examine(seed, KINDS, short=True).reason for seed in range(first, first + 20))
