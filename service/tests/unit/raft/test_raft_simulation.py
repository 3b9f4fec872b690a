"""Seeded runs of 1, 3 and 5 Raft cores under faults."""

from __future__ import annotations

import pytest

from kvorum_sim.cores.simulation import Simulation

SEEDS = 120


@pytest.mark.extended(after=10)
@pytest.mark.essential(cases=5)
@pytest.mark.slow
@pytest.mark.parametrize("voters", [3, 5])
@pytest.mark.parametrize("block", range(10))
def test_cores_under_faults_keep_every_invariant_and_recover(block: int, voters: int) -> None:
    """Under any mixture of faults no safety property breaks, and after healing all nodes agree within seconds."""
    size = SEEDS // 20
    for seed in range(block * size, (block + 1) * size):
        try:
            Simulation(seed, voters).run()
        except BaseException as error:
            error.add_note(f"replay: Simulation(seed={seed}, voters={voters}).run()")
            raise


@pytest.mark.extended(after=10)
@pytest.mark.essential(cases=5)
@pytest.mark.slow
@pytest.mark.parametrize("voters", [1, 3, 5])
@pytest.mark.parametrize("block", range(10))
def test_cores_under_churn_keep_every_invariant_and_recover(block: int, voters: int) -> None:
    """The same while members, disks and leaders change, logs are cut and states are streamed."""
    size = SEEDS // 30
    for seed in range(block * size, (block + 1) * size):
        try:
            Simulation(seed, voters, churn=True).run()
        except BaseException as error:
            error.add_note(f"replay: Simulation(seed={seed}, voters={voters}, churn=True).run()")
            raise
