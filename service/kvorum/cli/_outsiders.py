"""Finds the endpoints that were given to ``kvorum check`` or ``kvorum verify``, but lead to no member."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from kvorum.cli.nodes import newest_view
from kvorum.cli.output import note
from kvorum.config.endpoints import same_endpoint
from kvorum_client import NodeStatus

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from kvorum.cli.nodes import Node
    from kvorum_client import Member

_NO_MEMBER: Final = "the node is not a member. A new node needs kvorum member add; kvorum status says more"
_WITHOUT_SEAT: Final = ("unborn", "removed", "replaced")


def find_outsiders(
    nodes: Sequence[Node], pages: Mapping[str, Mapping[str, Any]], members: Sequence[Member]
) -> dict[str, str]:
    """Why each such endpoint was not checked."""
    found = {}
    for node in nodes:
        if any(same_endpoint(node.endpoint, member.kv_endpoint) for member in members):
            continue
        membership = pages.get(node.endpoint, {}).get("membership")
        if not isinstance(node.answer, NodeStatus):
            found[node.endpoint] = f"no member has this address, and the request to it failed: {node.answer}"
        elif membership in _WITHOUT_SEAT or not _is_member(node.answer, members):
            found[node.endpoint] = _NO_MEMBER
    return found


def warn_of_former_members(nodes: Sequence[Node]) -> None:
    """A removed node applies no more entries, so a comparison would wait for that node without a word."""
    view = newest_view(node.answer for node in nodes)
    if view is None or not view.cluster_id:
        return
    of_this_cluster = [node for node in nodes if node.cluster_id == view.cluster_id]
    for endpoint in find_outsiders(of_this_cluster, {}, view.members):
        note(f"{endpoint} is no longer a member, so it cannot catch up; leave that endpoint out")


def _is_member(status: NodeStatus, members: Sequence[Member]) -> bool:
    """A tunnel or a balancer may lead to a member. The id alone proves nothing: any node can be started with it."""
    claimed = next((each.kv_endpoint for each in status.members if each.node_id == status.node_id), "")
    return any(each.node_id == status.node_id and same_endpoint(each.kv_endpoint, claimed) for each in members)
