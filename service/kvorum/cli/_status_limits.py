"""What ``kvorum status`` says of a full store, and of nodes that run out of connections."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from kvorum.cli.nodes import newest_view

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from kvorum.cli.nodes import Node
    from kvorum_client import NodeStatus

NEAR_SHARE: Final = 0.8
"""As in the alert KvorumLimitNear."""


def limit_lines(
    nodes: Sequence[Node], leader: NodeStatus | None, pages: Mapping[str, Mapping[str, Any]]
) -> Iterator[str]:
    """The leader's store decides. A follower's stands in for it behind a port-forward."""
    view = leader or newest_view(node.answer for node in nodes)
    if view is not None and view.store_full:
        remedy = "raise the quota" if view.store_full == "quota" else "grow the volumes"
        yield (
            f"the store is full ({view.store_full}): only deletes, leases, locks, sessions and workers can write. "
            f"Delete keys, or {remedy}; kvorum space shows what takes the space"
        )
    for node in nodes:
        used = pages.get(node.endpoint, {}).get("connections")
        if used and used["open"] > NEAR_SHARE * used["limit"] and not node.is_crowded:
            limit = f"{used['limit']:,} connections ({used['set_by']})"
            yield f"{node.endpoint} uses {used['open']:,} of its limit of {limit}"
