"""Where an operator sees the default level of reads."""

from __future__ import annotations

import asyncio
import json

from tests.support.harness import kvorum


async def test_status_and_metrics_name_the_level(make_cluster):
    """By its own name, although the setting is an alias."""
    node = await make_cluster(1, settings='[reads]\nconsistency_level = "eventual"').alone().serve()

    text = await asyncio.to_thread(kvorum, "status", "--endpoints", node.endpoint)
    document = await asyncio.to_thread(kvorum, "status", "--endpoints", node.endpoint, "--output", "json")

    assert "read consistency local" in text.stdout.splitlines()
    assert json.loads(document.stdout)["nodes"][0]["read_consistency"] == node.page()["read_consistency"] == "local"
    assert node.metrics()['kvorum_read_consistency_info{level="local"}'] == 1
