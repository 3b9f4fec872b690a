"""Whether the nodes' data is sound: damage, rebuilds, and replicas that differ."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.core.damage import Fault
from kvorum.core.status import Sickness
from kvorum.status.advice import runbook_of
from kvorum.status.sickness import describe_sickness
from kvorum.status.survey import CRITICAL, WARNING, Problem

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum.status.survey import Node, Survey

REBUILT_MS: Final = 86_400_000
INCOMPLETE_MAX: Final = 3
"""These are the thresholds of the alerts."""

_NO_SOURCE: Final = (
    "all nodes are damaged, so no rebuild can help. Stop the writers, restart no node, and export the data "
    "immediately: `kvorum export FILE --url URL`, with an administrator's token in the URL "
    "(docs/operations/damage.md#if-all-nodes-are-damaged)"
)
_REFUSAL: Final = "If the command refuses, it says what to do instead"


def problems(survey: Survey, now_ms: float) -> Iterator[Problem]:
    """All of this subject."""
    yield from of_damage(survey)
    yield from of_differences(survey)
    for node in survey.nodes:
        done_ms = node.page.get("rebuild", {}).get("last_done_ms")
        if done_ms and now_ms - done_ms < REBUILT_MS:
            text = f"{survey.site.name(node.node_id)} has rebuilt its store within the last day"
            way_out = "unless you have rebuilt a sound node, have the disk and the memory of its machine checked"
            yield Problem(WARNING, "KvorumNodeRebuilt", text, way_out, node.node_id)
    if any(page.get("scan", {}).get("incomplete", 0) > INCOMPLETE_MAX for page in survey.pages):
        text = "no scan was complete for three intervals, so damage may go unnoticed"
        yield Problem(WARNING, "KvorumScanIncomplete", text, "repair the node whose log says that it leaves scans out")


def of_damage(survey: Survey) -> Iterator[Problem]:
    """For each damaged node: what it has found, and what to do."""
    for node in survey.nodes:
        if "damage" in node.page or node.sickness == Sickness.DAMAGED:
            text = describe_sickness(survey.site, node, Sickness.DAMAGED)
            if cause := node.page.get("damage", {}).get("cause"):
                text += f". The cause: {cause}"
            if reason := _why_not_rebuilt(node):
                text += f". The node has not rebuilt its store: {reason}"
            yield Problem(WARNING, "KvorumNodeDamaged", text, _repair(survey, node), node.node_id, "NodeDamaged")


def _fault(node: Node) -> str | None:
    return node.page.get("damage", {}).get("fault")


def _why_not_rebuilt(node: Node) -> str | None:
    return node.page.get("rebuild", {}).get("reason")


def _repair(survey: Survey, node: Node) -> str:
    """A rebuild destroys the node's copy. So a node that differs, or may differ, is saved first."""
    if len(survey.members) > 1 and all(_fault(member) == Fault.CHECKSUM for member in survey.members):
        return _NO_SOURCE
    if node.page.get("rebuild", {}).get("phase") in {"checking", "copying"}:
        return "wait, because the node is rebuilding its store"
    rebuild, save_and_rebuild = survey.site.rebuild(node.node_id), survey.site.save_and_rebuild(node.node_id)
    if_it_lasts = save_and_rebuild if _differences(survey) else rebuild
    by_default = "" if _why_not_rebuilt(node) else "by default the node rebuilds its store by itself. If it does not, "
    by_fault: dict[str | None, str] = {
        Fault.CHECKSUM: by_default + rebuild,
        Fault.READ: (
            "check the storage: the node recovers by itself once it can read the file. "
            f"If the file stays unreadable on working storage, {if_it_lasts}"
        ),
        Fault.OUTVOTED: f"the node may hold the only right copy, so save that before the rebuild: {save_and_rebuild}",
    }
    unknown = (
        "`kvorum status` names the cause. After a wrong checksum, the node rebuilds its store by default. After a "
        f"failed read, keep the volume and repair the storage. After a difference from the majority, {save_and_rebuild}"
    )
    return f"{by_fault.get(_fault(node), unknown)}. {_REFUSAL}"


def _differences(survey: Survey) -> list[list[list[int]]]:
    return [groups for page in survey.pages if (groups := page.get("scan", {}).get("differing_groups"))]


def of_differences(survey: Survey) -> Iterator[Problem]:
    """Which replicas differ, according to the scans."""
    for groups in _differences(survey):
        way_out = f"add and restart no node yet. For the next steps, {survey.site.run(groups[0][0], 'verify')}"
        yield Problem(CRITICAL, "KvorumReplicasDiffer", _difference(groups), way_out, event="ReplicasDiffer")


def _difference(groups: list[list[int]]) -> str:
    names = [f"{'nodes' if len(group) > 1 else 'node'} {', '.join(map(str, group))}" for group in groups]
    also = ", which also differ from each other" if names[2:] else ""
    return f"the data of {names[0]} differs from that of {' and of '.join(names[1:])}{also}"


def describe_difference(groups: list[list[int]]) -> str:
    """The same for the log. The nodes of each group agree with each other."""
    return f"{_difference(groups)}. See {runbook_of('KvorumReplicasDiffer')}"
