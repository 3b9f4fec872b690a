"""Histories of tasks: cancellations and limits hold while workers and nodes fail, and the checks can fail."""

from __future__ import annotations

import re

import pytest

from kvorum_sim.scenario import examine
from kvorum_sim.seeded_bugs.tasks import BUGS

FINDINGS = {
    "cancelled job commits": (0, r"was cancelled, and then done|jobs are left"),
    "cancelled job runs on": (1, r"still run|jobs ran at once"),
    "two claims take the last slot": (5, r"jobs ran at once"),
    "limited job outlives its lease": (8, r"jobs ran at once"),
    "last two ends miss each other": (8, r"was released at"),
}
"""Each with the seed to try first; `make teeth` tries all."""


def test_tasks_keep_their_promises_and_a_seed_decides_the_history():
    """See the verdict for the replay command."""
    verdict, again = (examine(0, ("killed worker", "downtime", "torn reply"), short=True) for _ in range(2))
    assert verdict.verdict == "counted", f"{verdict.reason}\nreplay with: {verdict.replay}"
    assert verdict.trace == again.trace


@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.name)
def test_bug_of_tasks_is_noticed(bug):
    """Some short history shows the bug, and says what is wrong."""
    first, finding = FINDINGS[bug.name]
    reasons = (examine(seed, bug.kinds, short=True).reason for seed in range(first, first + 40))
    with bug.seeded():
        assert any(re.search(finding, reason) for reason in reasons)
