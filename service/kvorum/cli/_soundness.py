"""What the nodes' status pages say about the soundness of their data."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Mapping

    Pages = Mapping[str, Mapping[str, Any]]


def damage_lines(pages: Pages) -> list[str]:
    """For each damaged node: what it has found, and what to do."""
    damaged = {page["node_id"]: page["damage"] for page in pages.values() if "damage" in page}
    return [
        f"node {node_id} says that its store is damaged: {damage['cause']}\nwhat to do: {damage['advice']}"
        for node_id, damage in sorted(damaged.items())
    ]
