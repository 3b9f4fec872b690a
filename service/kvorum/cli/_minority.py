"""Which nodes a majority outvotes in the hashes of ``kvorum verify``, and what to do about those nodes."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

_RUNBOOK: Final = "docs/operations/runbooks.md#kvorumreplicasdiffer"
_UNMARKED: Final = (
    ". No scan has found that yet, so the node still serves. While it leads, a rebuild of another node copies its data"
)


@dataclass(frozen=True, slots=True)
class Minority:
    """The default describes equal replicas."""

    leader: int | None = None
    endpoints: dict[int, str] = field(default_factory=dict)
    differs: bool = False
    majority: list[int] = field(default_factory=list)
    """The voters that agree, if they are a majority."""
    outvoted: list[int] = field(default_factory=list)
    marked: list[int] = field(default_factory=list)
    """The nodes that a scan has outvoted."""

    @classmethod
    def of(cls, hashes: Mapping[str, str], pages: Mapping[str, Mapping[str, Any]]) -> Minority:
        """Both by endpoint. As in a scan, a marked node counts for no majority."""
        newest = max(pages.values(), key=lambda page: (page.get("term", 0), page.get("leader_id") is not None))
        endpoints = {pages[endpoint].get("node_id", 0): endpoint for endpoint in hashes}
        by_node = {node_id: hashes[endpoint] for node_id, endpoint in sorted(endpoints.items())}
        marked = [node_id for node_id in by_node if "damage" in pages[endpoints[node_id]]]
        majority = _majority(by_node, marked, newest.get("members", ()))
        return cls(
            leader=newest.get("leader_id"),
            endpoints=endpoints,
            differs=len(set(hashes.values())) > 1,
            majority=majority,
            outvoted=[node_id for node_id in by_node if majority and by_node[node_id] != by_node[majority[0]]],
            marked=marked,
        )

    def advice(self) -> list[str]:
        """Nothing if all is well."""
        if not self.differs:
            text = "stays marked as outvoted until the next scan finds it equal, or until kvorum member rebuild"
            return [f"node {node_id} {text} {node_id}" for node_id in self.marked]
        leads = "no node leads" if self.leader is None else f"node {self.leader} leads"
        lines = [f"a scan has outvoted node {node_id}" for node_id in self.marked if node_id not in self.outvoted]
        if not self.majority:
            return [*lines, f"no majority agrees, and {leads}", f"next: save a backup from each node. See {_RUNBOOK}"]
        for node_id in self.outvoted:
            effect = "" if node_id in self.marked else _UNMARKED
            lines.append(f"node {node_id} is outvoted by the majority{effect}")
        return [*lines, leads, *(f"next: {step}" for step in self._steps()), f"see {_RUNBOOK}"]

    def _steps(self) -> list[str]:
        steps = [f"kvorum leader move {self.majority[0]}"] if self.leader in self.outvoted else []
        for node_id in self.outvoted:
            save = f"kvorum snapshot save node-{node_id}.snapshot --endpoints {self.endpoints[node_id]}"
            steps += [f"{save} (node {node_id} may hold the only right copy)", f"kvorum member rebuild {node_id}"]
        return steps


def _majority(hashes: Mapping[int, str], marked: list[int], members: Iterable[Mapping[str, Any]]) -> list[int]:
    voters = [member["node_id"] for member in members if member["voter"]]
    groups: dict[str, list[int]] = {}
    for node_id in sorted(set(voters).intersection(hashes).difference(marked)):
        groups.setdefault(hashes[node_id], []).append(node_id)
    return next((group for group in groups.values() if len(group) > len(voters) / 2), [])
