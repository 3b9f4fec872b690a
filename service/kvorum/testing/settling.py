"""Tells from the status pages of a cluster whether its leader has finished what it does by itself after a start."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from kvorum import __version__
from kvorum.core.cluster_version import BASE, FLOOR, NEWEST

if TYPE_CHECKING:
    from collections.abc import Sequence


def is_settled(pages: Sequence[dict[str, Any]]) -> bool:
    """
    Whether the cluster version has risen as far as it can, and the members with these pages vote.

    Every one of these members must have applied both. A page of a node that is no member does not count.
    """
    leader = next((page for page in pages if page["role"] == "leader"), None)
    if leader is None or _version_will_rise(leader):
        return False
    seats = {member["node_id"]: member for member in leader["members"]}
    return all(_has_joined(page, seats[page["node_id"]], leader) for page in pages if page["node_id"] in seats)


def _version_will_rise(leader: dict[str, Any]) -> bool:
    version: int = leader["cluster_version"]
    is_held_back = "cluster_version_held_back_by" in leader
    if leader["version"] != __version__:  # how far it goes is not known here, but it gets there in one step
        return version == BASE and not is_held_back
    return version < (FLOOR if is_held_back else NEWEST)


def _has_joined(page: dict[str, Any], seat: dict[str, Any], leader: dict[str, Any]) -> bool:
    return (
        seat["health"] == "healthy"
        and page["membership"] == "voter"
        and _voters(page) == _voters(leader)
        and page["cluster_version"] == leader["cluster_version"]
    )


def _voters(page: dict[str, Any]) -> set[int]:
    return {member["node_id"] for member in page["members"] if member["voter"]}
