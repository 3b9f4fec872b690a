"""Real nodes of two releases side by side: the cluster version waits for the last one, and lets none back in."""

from __future__ import annotations

import asyncio
import os
import shutil
from typing import TYPE_CHECKING

from kvorum.core.cluster_version import FLOOR, NEWEST
from tests.support.harness import kvorum, says
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from tests.support.harness import Cluster, Node

GREETING = """
from dataclasses import replace
from kvorum.peers import frames

encode = frames.encode_greeting
frames.encode_greeting = lambda greeting: encode(replace(greeting, **{fields!r}))
"""


def greeting_with(tmp_path: Path, **fields: object) -> dict[str, str]:
    """Environment of a node that greets as another release does."""
    folder = tmp_path / "-".join(fields)
    folder.mkdir(exist_ok=True)
    (folder / "sitecustomize.py").write_text(GREETING.format(fields=fields))
    return {"PYTHONPATH": os.pathsep.join([str(folder), os.environ.get("PYTHONPATH", "")])}


async def _at_version(nodes: list[Node], version: int) -> None:
    async def so() -> bool:
        pages = [await asyncio.to_thread(node.page) for node in nodes]
        return all(page["cluster_version"] == version for page in pages)

    await eventually(so, f"cluster version {version} on {nodes}")


async def test_version_waits_for_the_last_member_and_refuses_earlier_releases_afterwards(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    """Who holds it back is named; after its upgrade the version rises by itself, and an earlier release stays out."""
    cluster = make_cluster(patient=False)
    last = cluster.nodes[2]
    last.environment = greeting_with(tmp_path, applies=FLOOR, allows=FLOOR)
    await cluster.serve()
    await _at_version(cluster.nodes[:2], FLOOR)
    shown = await asyncio.to_thread(kvorum, "status", "--endpoints", ",".join(node.endpoint for node in cluster.nodes))
    assert f"cluster version {FLOOR}\nit is held back by node 2: it runs release" in shown.stdout

    last.stop()
    last.environment = {}
    last.start()
    await _at_version(cluster.nodes, NEWEST)
    await cluster.same_state()

    last.kill()
    shutil.rmtree(cluster.data_directory(2))
    last.environment = greeting_with(tmp_path, applies=FLOOR, allows=FLOOR)
    last.start()
    await says(last, f"this cluster has risen to version {NEWEST}, and release")

    last.kill()
    last.environment = greeting_with(tmp_path, version="0.11.0")
    last.start()
    await says(last, "node 2 runs release 0.11.0, and")
    await says(cluster.nodes[0], "upgrade all nodes one release at a time, or stop all nodes")


async def test_operator_holds_the_version_back_on_one_node(make_cluster: Callable[..., Cluster]) -> None:
    """So the way back stays open; without the setting it rises at the next start."""
    cluster = make_cluster(1)
    (node,) = cluster.nodes
    node.environment = {"KVORUM_CLUSTER__VERSION_MAX": str(FLOOR), "KVORUM_HTTP__ENABLED": "true"}
    node.start()
    await cluster.ready()
    page = await asyncio.to_thread(node.page)
    assert (page["cluster_version"], page["cluster_version_held_back_by"]) == (FLOOR, {"0": "its cluster.version_max"})
    node.stop()
    del node.environment["KVORUM_CLUSTER__VERSION_MAX"]
    node.start()
    await _at_version([node], NEWEST)
