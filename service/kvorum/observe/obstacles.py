"""What keeps a node from its work, in words: the same for the command line and for Kubernetes Events."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Mapping


def is_full(page: Mapping[str, Any]) -> bool:
    """Whether a node says that its disk is full."""
    return page.get("checks", {}).get("disk_space") is False


def reasons(endpoint: str, page: Mapping[str, Any]) -> list[str]:
    """Why the node at this endpoint takes no part in its cluster; empty if it does."""
    found = [f"{endpoint}: {page['advice']}"] if page.get("advice") else []
    found += [f"{endpoint} waits for {page['waits_for']}"] if page.get("waits_for") else []
    if page.get("lacks_inodes"):
        found.append(f"{endpoint}: its disk has no inodes left (see df -i); it goes on by itself when some are free")
    elif is_full(page):
        found.append(f"{endpoint}: its disk is full; it goes on by itself when there is space")
    if page.get("called_from_cluster"):
        other = page["called_from_cluster"]
        found.append(f"{endpoint} is listed in cluster {other} too: clients of one may write to the other")
    return found + [
        f"node {peer} refuses {endpoint}, because {why}" for peer, why in page.get("refused_by", {}).items()
    ]
