"""A scan that outvotes sound nodes costs no write."""

import pytest

from kvorum_sim.losses import Losses
from kvorum_sim.probes import CopyProbe
from kvorum_sim.scans import SCANS
from kvorum_sim.scenario import examine
from kvorum_sim.seeded_bugs.copies import FALSE_VERDICT

HISTORIES = [
    (0, ("crash",)),
    *(
        pytest.param(*history, marks=pytest.mark.extended)
        for history in [
            (1, ("partition", "transfer")),
            (3, ("power cut", "pause")),
            (4, ("churn",)),
            (5, ("rebuild", "crash")),
            (8, ("lost disk",)),
        ]
    ),
]


@pytest.mark.parametrize("algorithm", ["raft", "paxos"])
@pytest.mark.parametrize(("seed", "faults"), HISTORIES)
def test_false_verdict_costs_no_write(seed, faults, algorithm, monkeypatch):
    """Only the check of verdicts is off. All acknowledged writes must remain, and the cluster must take new ones."""
    monkeypatch.setattr(Losses, "justify_verdict", lambda *_: True)
    with FALSE_VERDICT.seeded():
        verdict = examine(seed, (SCANS, *faults), algorithm=algorithm, short=True)

    assert verdict.verdict == "counted", verdict.reason
    assert verdict.probes.get(CopyProbe.OUTVOTED), "no node has taken the false verdict"
