"""Which nodes a majority outvotes in the hashes of ``kvorum verify``, and what to do about those nodes."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from kvorum.status.advice import Site, runbook_of

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kvorum.status.survey import Survey

_RUNBOOK: Final = runbook_of("KvorumReplicasDiffer")
_UNMARKED: Final = (
    ". No scan has found that yet, so the node still serves. While it leads, a rebuild of another node copies its data"
)


@dataclass(frozen=True, slots=True)
class Minority:
    """The default describes equal replicas."""

    leader: int | None = None
    site: Site = field(default_factory=Site)
    hashes: Mapping[int, str] = field(default_factory=dict)
    majority: list[int] = field(default_factory=list)
    """The voters that agree, if they are a majority."""
    outvoted: list[int] = field(default_factory=list)
    marked: list[int] = field(default_factory=list)
    """The nodes that a scan has outvoted."""

    @classmethod
    def of(cls, hashes: Mapping[int, str], survey: Survey) -> Minority:
        """As in a scan, a marked node counts for no majority."""
        marked = [node.node_id for node in survey.nodes if node.node_id in hashes and "damage" in node.page]
        majority = _majority(hashes, marked, [node.node_id for node in survey.members if node.seat["voter"]])
        outvoted = [node_id for node_id in sorted(hashes) if majority and hashes[node_id] != hashes[majority[0]]]
        return cls(survey.best.get("leader_id"), survey.site, hashes, majority, outvoted, marked)

    def advice(self) -> list[str]:
        """Nothing if all is well."""
        if len(set(self.hashes.values())) <= 1:
            text = "stays marked as outvoted until the next scan finds it equal. To end that sooner,"
            return [f"node {node_id} {text} {self.site.rebuild(node_id)}" for node_id in self.marked]
        leads = "no node leads" if self.leader is None else f"node {self.leader} leads"
        lines = [f"a scan has outvoted node {node_id}" for node_id in self.marked if node_id not in self.outvoted]
        for node_id in self.outvoted:
            effect = "" if node_id in self.marked else _UNMARKED
            lines.append(f"node {node_id} is outvoted by the majority{effect}")
        lines.append(leads if self.majority else f"no majority agrees, and {leads}")
        return [*lines, *(f"next: {step}" for step in self._steps()), f"see {_RUNBOOK}"]

    def _steps(self) -> list[str]:
        if not self.majority:
            return [self.site.save(node_id) for node_id in sorted(self.hashes)]
        heir = self.majority[0]
        steps = [self.site.run(heir, "leader", "move", str(heir))] if self.leader in self.outvoted else []
        why = "That node may hold the only right copy"
        return steps + [f"{self.site.save_and_rebuild(node_id)}. {why}" for node_id in self.outvoted]


def _majority(hashes: Mapping[int, str], marked: list[int], voters: list[int]) -> list[int]:
    groups: dict[str, list[int]] = {}
    for node_id in sorted(set(voters).intersection(hashes).difference(marked)):
        groups.setdefault(hashes[node_id], []).append(node_id)
    return next((group for group in groups.values() if len(group) > len(voters) / 2), [])
