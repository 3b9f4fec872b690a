"""A cluster that is formed closed lets nobody in, from its first moment on (docs/design.md#authentication)."""

from __future__ import annotations

import asyncio
import json
import shutil

import pytest

from tests.process.harness import Node, eventually, kvorum
from tests.process.wire import ConnectionLost, set_key

pytestmark = pytest.mark.process

DENIED = {"UNAUTHENTICATED", "PERMISSION_DENIED"}


async def refused_at_last(node: Node) -> None:
    """Write without a token, from before the node listens until it says that this is forbidden."""
    heard: set[str | None] = set()

    async def forbidden() -> bool:
        try:
            heard.add((await node.call(set_key(b"k", b"v", deadline_ms=500), 2.0)).code)
        except (ConnectionLost, TimeoutError):
            return False
        return bool(heard & DENIED)

    await eventually(forbidden, f"{node} refuses the write", pause=0.01)
    assert None not in heard, "somebody without a token could write"


async def administer(node: Node, *arguments: str) -> str:
    """A command on the machine of a node."""
    done = await asyncio.to_thread(kvorum, *arguments, "--endpoints", node.endpoint)
    assert done.returncode == 0, done.stderr
    return done.stdout


async def test_new_cluster_lets_nobody_in(make_cluster) -> None:
    """Nor does a node that joins it with an empty disk; once an administrator has opened it, it stays open."""
    cluster = make_cluster(3, "[cluster]\nform_closed = true")
    cluster.start()
    await asyncio.gather(*map(refused_at_last, cluster.nodes))
    first, _, last = cluster.nodes
    last.kill()
    shutil.rmtree(cluster.data_directory(2))
    last.start()
    await refused_at_last(last)
    assert json.loads(await administer(first, "access", "show", "-o", "json"))["closed"]

    await administer(first, "access", "open")
    for node in cluster.nodes:
        node.kill()
    cluster.start()
    await cluster.ready()


async def test_existing_cluster_stays_open(make_cluster) -> None:
    """Its nodes are started again with the setting of a new chart."""
    cluster = make_cluster(1, "[cluster]\nform_closed = false")
    cluster.start()
    await cluster.ready()
    cluster.nodes[0].stop()
    cluster.config.write_text(cluster.config.read_text().replace("form_closed = false", "form_closed = true"))
    cluster.start()
    await cluster.ready()
