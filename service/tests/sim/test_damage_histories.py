"""Histories in which running nodes meet damage, and the teeth of their judges."""

import asyncio
from itertools import islice

import pytest

from kvorum.core.damage import DamagedDataError, Fault, Finding
from kvorum_sim import damage
from kvorum_sim.campaign import SEEDS, chosen_seeds
from kvorum_sim.probes import Probe
from kvorum_sim.scenario import Scenario, examine
from kvorum_sim.seeded_bugs.damage import BUGS
from kvorum_sim.world import Violation, World
from tests.support.worlds import settled

QUICK_SEED = 5
FINDINGS = {"failed read lasts": "the cluster takes no write", "wrong checksum passes": "forgotten a wrong checksum"}


@pytest.mark.parametrize("algorithm", ["raft", "paxos"])
def test_cluster_recovers_from_read_errors(algorithm):
    """No operator helps."""
    verdict = examine(QUICK_SEED, (damage.READ_ERRORS,), algorithm=algorithm, short=True)

    assert verdict.verdict == "counted", f"{verdict.reason}\nreplay with: {verdict.replay}"
    assert verdict.probes[Probe.READ_ERROR_PASSED]


@pytest.mark.extended
@pytest.mark.parametrize("algorithm", ["raft", "paxos"])
@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.name)
def test_seeded_bug_is_found(bug, algorithm):
    """The judge that is meant for the bug finds it."""
    with bug.seeded():
        reasons = (examine(seed, bug.kinds, algorithm=algorithm, short=True).reason for seed in range(3, 30))
        assert any(FINDINGS[bug.name] in reason for reason in reasons)


def test_mark_of_an_unharmed_node_is_noticed():
    """No read of this node has failed."""
    world = World(0)

    async def story():
        await settled(world)
        world.process(1).damage.report_if_damage(DamagedDataError(Finding("made up", Fault.READ)))
        await asyncio.sleep(1)

    with pytest.raises(Violation, match="is marked for what never happened"):
        world.run(story())


def test_campaign_has_each_kind_of_damage():
    """The default run of `make sim` is long enough."""
    drawn = {kind for seed in islice(chosen_seeds(0), SEEDS) for kind in Scenario.drawn(seed).kinds}

    assert drawn >= damage.KINDS.keys()
