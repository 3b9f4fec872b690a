"""What the nodes' status pages say about the soundness of their data."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final

from kvorum.core.damage import Fault
from kvorum.observe.sickness import describe_difference
from kvorum.rebuild.report import Phase

if TYPE_CHECKING:
    from collections.abc import Mapping

    Pages = Mapping[str, Mapping[str, Any]]

NO_SOURCE: Final = (
    "all nodes are damaged, so no rebuild can help. Stop the writers, restart no node, and run kvorum export "
    "immediately (docs/operations/damage.md#if-all-nodes-are-damaged)"
)


def scan_lines(pages: Pages) -> list[str]:
    """When the last complete scan began, and how far a running one has come; nothing before the first one."""
    scans = [page.get("scan", {}) for page in pages.values()]
    lines = []
    if times := [scan["last_complete"]["time"] for scan in scans if scan.get("last_complete")]:
        lines.append(f"last complete scan: {max(times)}")
    if shares := [scan["progress"] for scan in scans if scan.get("progress") is not None]:
        lines.append(f"a scan is running: about {max(shares):.0%} done")
    return lines


def difference_lines(pages: Pages) -> list[str]:
    """Which replicas differ, according to the scans."""
    found = (page.get("scan", {}).get("differing_groups") for page in pages.values())
    return sorted({describe_difference(groups) for groups in found if groups})


def has_bad_file(page: Mapping[str, Any]) -> bool:
    """An outvoted node is damaged too, but can read all its data."""
    return "damage" in page and page["damage"].get("fault") != Fault.OUTVOTED


def damage_lines(pages: Pages) -> list[str]:
    """For each damaged node: what it has found, and what to do."""
    damaged = {page["node_id"]: page for page in pages.values() if "damage" in page}
    causes = {
        node_id: f"node {node_id} says that its data is damaged: {page['damage']['cause']}"
        for node_id, page in sorted(damaged.items())
    }
    if _all_have_wrong_checksums(damaged):
        return [*causes.values(), f"what to do: {NO_SOURCE}"]
    return [f"{cause}\n{_way_out(damaged[node_id])}" for node_id, cause in causes.items()]


def _all_have_wrong_checksums(damaged: Mapping[int, Mapping[str, Any]]) -> bool:
    """No rebuild can help then. A single node has advice of its own."""
    members = {member["node_id"] for page in damaged.values() for member in page.get("members", ())}
    marked = {node_id for node_id, page in damaged.items() if page["damage"].get("fault") == Fault.CHECKSUM}
    return len(members) > 1 and members <= marked


def _way_out(page: Mapping[str, Any]) -> str:
    rebuild = page.get("rebuild", {})
    if rebuild.get("phase") in Phase.RUNNING:
        return "what to do: wait, because the node is rebuilding its store"
    advice = f"what to do: {page['damage']['advice']}"
    return f"{advice}\nthe node has not rebuilt its store: {rebuild['reason']}" if rebuild.get("reason") else advice


def rebuild_lines(pages: Pages) -> list[str]:
    """Which nodes rebuild their stores, and when the others last did."""
    rebuilds = {page["node_id"]: page["rebuild"] for page in pages.values() if "rebuild" in page}
    lines = []
    for node_id, rebuild in sorted(rebuilds.items()):
        if rebuild["phase"] in Phase.RUNNING:
            lines.append(f"node {node_id} is rebuilding its store")
        elif rebuild["last_done_ms"]:
            when = datetime.fromtimestamp(rebuild["last_done_ms"] / 1000, UTC).isoformat(timespec="seconds")
            lines.append(f"last rebuild of node {node_id}: {when}")
    return lines
