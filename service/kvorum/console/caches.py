"""The caches in the leader's memory, from the leader's overview. The leader lists only what the asker may read."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from kvorum.cache.metrics import HEAD_BYTES
from kvorum.console.source import RefusedError

if TYPE_CHECKING:
    from kvorum.console.cluster import ClusterView
    from kvorum.console.source import Source


async def listing(source: Source, view: ClusterView) -> dict[str, Any]:
    """List the caches in the console's subspace, sorted by name."""
    cluster = await view.current()
    if cluster["figures_hidden"] and source.has_login:
        raise RefusedError("login", "This cluster is closed. Log in with the token of a user.")
    if cluster["figures_hidden"]:
        raise RefusedError("denied", "The sizes of a closed cluster need a login: put a token into the console's URL.")
    overview = _of_the_leader(view, cluster.get("leader"))
    home = source.home[:HEAD_BYTES].hex()
    rows = [row for row in overview["caches"]["rows"] if row["head"].startswith(home)]
    rows.sort(key=lambda row: row["name"])
    about = {"leader": cluster["leader"], "led_s": overview["led_s"], "embedded": source.is_embedded}
    return {**overview["caches"], "rows": rows, **about}


def _of_the_leader(view: ClusterView, leader: int | None) -> dict[str, Any]:
    """A follower has no entries, and must not pass for an empty cache."""
    answer = view.leader
    if leader is None:
        raise RefusedError("unavailable", "Only a leader has caches, and there is none at the moment.")
    if answer is None:
        text = f"Only the leader has caches, and this console does not reach it. Try the console of node {leader}."
        raise RefusedError("unavailable", text)
    if answer.withholds:
        text = f"Your login does not reach the leader: that needs TLS. Open the console of node {leader}."
        raise RefusedError("unavailable", text)
    return answer.overview
