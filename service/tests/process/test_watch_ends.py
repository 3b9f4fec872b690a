"""A watch that a node cannot serve any longer ends with a reason, so that its client goes on elsewhere."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest

from kvorum_client import HistoryGoneError, KvorumClient
from tests.support.harness import kvorum, restore, save
from tests.support.waiting import eventually
from tests.support.wire import get_read_version, watch

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from tests.support.harness import Cluster


async def test_watch_ends_where_no_leader_is_heard_and_where_the_node_was_removed(
    make_cluster: Callable[..., Cluster],
) -> None:
    """Long before its own time is over; a node that stops does not wait for it either."""
    cluster = make_cluster(settings="[reads]\nmax_staleness_ms = 2000\n", patient=False)
    await cluster.serve()
    version = (await cluster.nodes[0].call(get_read_version())).number(1)
    follower = (await cluster.followers())[0]
    async with await follower.connect() as connection:
        waiting = connection.submit(watch(version + 1000, timeout_ms=60_000))
        removed = await asyncio.to_thread(
            kvorum, "member", "remove", str(cluster.nodes.index(follower)), "-e", cluster.nodes[0].endpoint
        )
        assert removed.returncode == 0, removed.stderr
        reply = await asyncio.wait_for(waiting, 30)
        assert (reply.code, "removed" in (reply.error or "")) == ("UNAVAILABLE", True), reply

    other, last = (node for node in cluster.nodes if node is not follower)

    def arrived() -> bool:
        return waiting.done() or last.metrics()["kvorum_watches"] > 0

    async with await last.connect() as connection:
        waiting = connection.submit(watch(version + 1000, timeout_ms=60_000))
        await eventually(arrived, "the watch has reached the node")
        other.kill()
        assert "STALE" == (await asyncio.wait_for(waiting, 30)).code
        waiting = connection.submit(watch(version + 1000, timeout_ms=60_000))
        await eventually(arrived, "the watch has reached the node")
        assert await asyncio.to_thread(last.stop) == 0
        assert (await waiting).code in {"UNAVAILABLE", "STALE"}, "a watch that runs out has no error code"


async def test_watch_from_a_version_of_the_cluster_before_a_restore_is_told_that_history_is_gone(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    """The versions of the new cluster are others; from its own on it can be watched."""
    cluster = make_cluster(nodes=1)
    node = await cluster.serve()
    async with KvorumClient([node.endpoint]) as client:
        version = await client.get_read_version()
        await client.set(b"k", b"1")
    file = tmp_path / "saved.snapshot"
    await save(file, "-e", node.endpoint)
    again = make_cluster(nodes=1)
    node = await restore(file, again)
    async with KvorumClient([node.endpoint]) as client:
        with pytest.raises(HistoryGoneError):
            await anext(client.watch(from_version=version))
        async with client.watch() as changes:
            await client.set(b"k", b"2")
            assert b"2" == (await anext(changes)).value
