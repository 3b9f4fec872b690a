"""Seeded runs of Paxos cores under faults; the same checks as for Raft after every event."""

from __future__ import annotations

import pytest

from kvorum_sim.cores.simulation import Simulation

SEEDS = 6


@pytest.mark.extended(after=6)
@pytest.mark.essential(cases=2)
@pytest.mark.slow
@pytest.mark.parametrize("churn", [False, True], ids=["faults", "churn"])
@pytest.mark.parametrize("voters", [3, 5])
@pytest.mark.parametrize("block", range(5))
def test_cores_keep_every_invariant_and_recover(block: int, voters: int, *, churn: bool) -> None:
    """Under faults, and while members, disks and leaders change, no safety property breaks; then all nodes agree."""
    for seed in range(block * SEEDS, (block + 1) * SEEDS):
        try:
            Simulation(seed, voters, churn=churn, algorithm="paxos").run()
        except BaseException as error:
            error.add_note(f"replay: Simulation(seed={seed}, voters={voters}, churn={churn}, algorithm='paxos').run()")
            raise
