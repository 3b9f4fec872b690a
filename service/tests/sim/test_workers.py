"""The checks of queues and schedules in the histories of programs can fail."""

from __future__ import annotations

import re

import pytest

from kvorum_sim.scenario import examine
from kvorum_sim.seeded_bugs.queues import BUGS

FINDINGS = {
    "lost job is finished": r"took effect \d times|jobs are left",
    "one job ends its worker": r"worker \d gives up with",
    "job goes back in an outage": r"was thrown away",
    "each replica puts the due job": r"due time \d+ took effect 2 times",
}
"""`make teeth` tries all."""


@pytest.mark.parametrize("name", FINDINGS)
def test_bug_of_a_queue_or_a_schedule_is_noticed(name: str) -> None:
    """Some short history shows the bug, and says what is wrong."""
    (bug,) = (bug for bug in BUGS if bug.name == name)
    with bug.seeded():
        assert any(re.search(FINDINGS[name], examine(seed, bug.kinds, short=True).reason) for seed in range(20))
