"""Bugs in the cluster version: replicas of two releases, or of one, that apply an entry differently."""

from __future__ import annotations

from typing import Final

from kvorum_sim.seeded_bugs.mutation import Bug, edit

BUGS: Final = (
    Bug(
        "version raised past an earlier release",
        70,
        "The leader raises the cluster version although a member runs a release that cannot apply it.",
        (
            edit(
                "consensus.upkeep.versions:Versions.rise",
                (
                    "min(self._bound(member)[0] for member in machine.configuration.members)",
                    "NEWEST",
                ),
            ),
        ),
        kinds=("crash",),
    ),
    Bug(
        "write is sent before the rise",
        70,
        "A write enters the log of a new cluster or of old data, whose rules don't know its operations.",
        (
            edit(
                "consensus.requests.proposals:Proposals._may_send_in",
                ("self._standing.cluster_version < FLOOR", "False"),
            ),
        ),
        tests=("unit/consensus/test_proposals.py",),
    ),
    Bug(
        "new rule from the next group on",
        70,
        "A replica applies the entries behind the rise by the old rules until its group ends.",
        (
            edit(
                "statemachine.commits.group:ApplyGroup._rise",
                ("self.cluster_version, self._risen = version, True", "self._risen = version"),
            ),
            edit(
                "statemachine.commits.group:ApplyGroup.stage_end",
                ("    if self._risen:\n", "    if self._risen:\n        self.cluster_version = self._risen\n"),
            ),
        ),
        tests=("unit/statemachine/test_cluster_version.py",),
    ),
    Bug(
        "cluster version lost at a restart",
        70,
        "A store that is opened again applies entries by the rules of before the rise.",
        (
            edit(
                "statemachine.executor:_cluster_version", ("if row is None else decode_version(row)", "if True else 0")
            ),
        ),
        kinds=("crash",),
        tests=("unit/statemachine/test_cluster_version.py",),
    ),
)
