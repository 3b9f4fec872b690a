"""The checks of queues and schedules in the histories of programs can fail."""

from __future__ import annotations

import re

import pytest

from kvorum_sim.scenario import examine
from kvorum_sim.seeded_bugs.queues import BUGS

FINDINGS = {
    "lost job is finished": (4, r"took effect \d times|jobs are left"),
    "one job ends its worker": (0, r"worker \d gives up with"),
    "job goes back in an outage": (0, r"was thrown away"),
    "each replica puts the due job": (0, r"due time \d+ took effect 2 times"),
}
"""Each with the seed to try first; `make teeth` tries all."""


@pytest.mark.extended
@pytest.mark.parametrize("name", FINDINGS)
def test_bug_of_a_queue_or_a_schedule_is_noticed(name: str) -> None:
    """Some short history shows the bug, and says what is wrong."""
    (bug,) = (bug for bug in BUGS if bug.name == name)
    first, finding = FINDINGS[name]
    reasons = (examine(seed, bug.kinds, short=True).reason for seed in range(first, first + 20))
    with bug.seeded():
        assert any(re.search(finding, reason) for reason in reasons)
