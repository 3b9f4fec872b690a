"""
Clusters that keep their leader on a busy machine.

With kvorum's defaults, a leader is replaced after half a second of silence, and steps aside if it is slower than its
followers. So the clusters of tests are patient. A test that takes away the leader or the quorum opts out, because
patient nodes would notice that late.
"""

from __future__ import annotations

import tomllib

from kvorum.testing import LocalCluster

PATIENT_SETTINGS = [("consensus", "election_timeout_ms", "10000"), ("cluster", "step_aside", "false")]


def with_patience(settings: str) -> str:
    """Add the patient settings to TOML. A value that the TOML already has stays."""
    given = tomllib.loads(settings)
    for table, key, value in PATIENT_SETTINGS:
        if table not in given:
            settings += f"\n[{table}]\n"
        if key not in given.get(table, {}):
            settings = settings.replace(f"[{table}]", f"[{table}]\n{key} = {value}")
    return settings


class PatientCluster(LocalCluster):
    """A `LocalCluster` with the patient settings."""

    def __init__(self, directory, *, settings="", **options):
        super().__init__(directory, settings=with_patience(settings), **options)

    def __exit__(self, *_):
        """After SIGTERM, the leader would wait an election timeout for a successor that is stopping too."""
        for node in self.nodes:
            node.kill()
