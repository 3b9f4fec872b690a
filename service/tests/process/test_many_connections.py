"""More connections than a process may have files open: they cost places for clients, never the node."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from typing import TYPE_CHECKING

from tests.support import harness
from tests.support.wire import set_key

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.support.harness import Cluster

LIMITED = ["sh", "-c", 'ulimit -n 512 && exec "$@"', "sh", *harness.KVORUM]
SMALL_FILES = "[wal]\nsegment_bytes = 1048576\n"


async def test_node_writes_new_files_while_connections_use_up_their_share(
    make_cluster: Callable[..., Cluster], monkeypatch
) -> None:
    """With 350 connections to each port a client goes on writing, over segments of the log, and the page answers."""
    monkeypatch.setattr(harness, "KVORUM", LIMITED)
    cluster = make_cluster(nodes=1, settings=SMALL_FILES)
    node = await cluster.serve()
    async with await node.connect() as client:
        with contextlib.ExitStack() as stack:
            for port in (node.port, node.port - 1000):
                for _ in range(350):
                    stack.enter_context(socket.create_connection(("127.0.0.1", port), timeout=60))
            for number in range(40):
                assert (await client.call(set_key(b"%d" % number, bytes(100_000)))).ok
            status, _ = await asyncio.to_thread(node.http, "/readyz")

    assert status == 200
    assert node.running
