"""What nodes export and what the page on metrics says are the same."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest

from tests.process.metrics_page import PAGE, documented, exported
from tests.support.caches import use_cache
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.support.harness import Cluster

FAILURES = ("kvorum_raft_heartbeat_send_failures_total", "kvorum_peer_dial_failures_total")


@pytest.mark.essential
async def test_metrics_page_and_running_nodes_agree(make_cluster: Callable[..., Cluster]) -> None:
    """Every metric of a cluster stands on the page with its type and labels, and nothing else does."""
    cluster = make_cluster()
    leader = await cluster.serve()
    await use_cache(f"{cluster.url}?timeout=60", "pages")
    status, scrape = await asyncio.to_thread(leader.http, "/metrics")
    assert status == 200, scrape
    scrapes = [scrape, *[(await asyncio.to_thread(node.http, "/metrics"))[1] for node in await cluster.followers()]]
    static, _, kubernetes = PAGE.read_text(encoding="utf-8").partition("## On Kubernetes")

    # test_queue_metrics.py compares the others.
    assert documented(static) == {name: of for name, of in exported(scrapes).items() if "_queue_" not in name}
    assert documented(kubernetes), "the part on Kubernetes has a table"


async def test_metrics_of_a_cluster_tell_what_happened(make_cluster: Callable[..., Cluster]) -> None:
    """After a leader was killed: voters out of reach, an election won, failed heartbeats, commits timed."""
    cluster = make_cluster(
        settings="[cluster]\nnode_timeout_ms = 1000\nhealth_check_interval_ms = 200\n", patient=False
    )
    killed = await cluster.serve()
    victim = cluster.nodes.index(killed)
    killed.kill()
    leader = await cluster.ready()
    figures: dict[str, float] = {}

    async def noticed() -> bool:
        figures.update(await asyncio.to_thread(leader.metrics))
        failures = [figures[f'{name}{{peer="{victim}"}}'] for name in FAILURES]
        return figures["kvorum_raft_voters_reachable"] == 2 and all(failures)

    await eventually(noticed, "the leader misses one voter")

    assert figures['kvorum_raft_elections_total{result="won"}'] >= 1
    assert figures["kvorum_raft_quorum_size"] == 2
    assert figures[f'kvorum_peer_link_up{{peer="{victim}"}}'] == 0
    assert figures["kvorum_raft_commit_duration_seconds_count"] > 0
    assert figures['kvorum_health_check{name="leader",type="readyz"}'] == 1
    assert figures["kvorum_startup_replay_progress_ratio"] == 1
    assert 0 < figures["kvorum_volume_free_bytes"] < figures["kvorum_volume_size_bytes"]
