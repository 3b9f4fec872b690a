"""A cluster that is formed closed lets nobody in, from the start (kvorum/security/DESIGN.md#authentication)."""

from __future__ import annotations

import asyncio
import json
import shutil

import pytest

from tests.support.harness import administer, refused_at_last

pytestmark = pytest.mark.process


async def test_new_cluster_lets_nobody_in(make_cluster) -> None:
    """Nor does a node that joins it with an empty disk; once an administrator has opened it, it stays open."""
    cluster = make_cluster(3, "[cluster]\nform_closed = true", patient=False)
    cluster.start()
    await asyncio.gather(*map(refused_at_last, cluster.nodes))
    await cluster.settled()
    first, _, last = cluster.nodes
    last.kill()
    shutil.rmtree(cluster.data_directory(2))
    last.start()
    await refused_at_last(last)
    assert json.loads(await administer(first, "access", "show", "-o", "json"))["closed"]

    await administer(first, "access", "open")
    for node in cluster.nodes:
        node.kill()
    await cluster.serve()


async def test_existing_cluster_stays_open(make_cluster) -> None:
    """Its nodes are started again with the setting of a new chart."""
    cluster = make_cluster(1, "[cluster]\nform_closed = false")
    await cluster.serve()
    cluster.nodes[0].stop()
    cluster.config.write_text(cluster.config.read_text().replace("form_closed = false", "form_closed = true"))
    await cluster.serve()
