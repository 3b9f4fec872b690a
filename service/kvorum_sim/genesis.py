"""The genesis record of simulated pods: the cluster id, outside of all disks (kvorum/cluster/DESIGN.md#bootstrap)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.core.life import formed_by

if TYPE_CHECKING:
    import random

    from kvorum_sim.process import Process


class GenesisRecord:
    """Stands for the ConfigMap that holds the cluster id."""

    def __init__(self, chance: random.Random) -> None:
        self._chance = chance
        self.cluster_id: bytes | None = None

    def claim(self, cluster_id: bytes) -> bytes:
        """Record an id unless there is one already; returns the recorded id."""
        if self.cluster_id is None or formed_by(self.cluster_id) == formed_by(cluster_id):
            self.cluster_id = cluster_id
        return self.cluster_id

    def serve(self, process: Process) -> None:
        """Answer a starting process as a pod's scaler does, unless the process ends first."""
        birth = process.cluster.birth
        if birth.claim is not None:
            process.loop.call_later(self._chance.uniform(0, 0.1), birth.recorded, self.claim(birth.claim))
        if process.consensus.standing.holds_nothing:
            process.loop.call_later(self._chance.uniform(0.1, 0.2), self.serve, process)
