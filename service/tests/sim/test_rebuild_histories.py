"""Histories in which nodes rebuild their stores, and the teeth of their judges."""

from itertools import islice

import pytest

from kvorum_sim import rebuilds
from kvorum_sim.campaign import SEEDS, chosen_seeds
from kvorum_sim.probes import Probe
from kvorum_sim.scenario import Scenario, examine
from kvorum_sim.seeded_bugs.rebuilds import BUGS

QUICK_SEED = 5
FINDINGS = {
    "commit carries the manifest": ((rebuilds.OF_SOUND_NODE,), "would reset its log"),
    "switch at the snapshot's index": ((rebuilds.OF_SOUND_NODE,), "took its applied index"),
    "switch before the flush": ((rebuilds.OF_SOUND_NODE,), "is durable only up to"),
    "failed read starts it": ((rebuilds.AUTOMATIC, "read errors"), "without a wrong checksum"),
    "date is not recorded": ((rebuilds.AUTOMATIC,), "within a day"),
}


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("algorithm", ["raft", "paxos"])
def test_damaged_nodes_rebuild_by_themselves(algorithm):
    """Clients work meanwhile."""
    verdict = examine(QUICK_SEED, (rebuilds.AUTOMATIC,), algorithm=algorithm, short=True)

    assert verdict.verdict == "counted", f"{verdict.reason}\nreplay with: {verdict.replay}"
    assert verdict.probes[Probe.REBUILT]


@pytest.mark.extended
@pytest.mark.parametrize("name", FINDINGS)
def test_seeded_bug_is_found(name):
    """Random histories find these bugs too, without the tests that are made for them."""
    (bug,) = (bug for bug in BUGS if bug.name == f"rebuild: {name}")
    kinds, finding = FINDINGS[name]
    with bug.seeded():
        assert any(finding in examine(seed, kinds, short=True).reason for seed in range(QUICK_SEED, 30))


def test_campaign_has_each_kind_of_rebuild():
    """The default run of `make sim` is long enough."""
    drawn = {kind for seed in islice(chosen_seeds(0), SEEDS) for kind in Scenario.drawn(seed).kinds}

    assert drawn >= rebuilds.KINDS.keys()
