"""More connections than a process may have files open: they cost places for clients, never the node."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import socket
from typing import TYPE_CHECKING

import pytest

from kvorum_client import KvorumClient, Tls, UnavailableError
from tests.support import harness
from tests.support.certificates import Authority
from tests.support.wire import set_key

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.support.harness import Cluster

LIMITED = ["sh", "-c", 'ulimit -n 512 && exec "$@"', "sh", *harness.KVORUM]
SMALL_FILES = "[wal]\nsegment_bytes = 1048576\n"


async def refusal_of(node, tls=None) -> str:
    async with KvorumClient([node.endpoint], tls=tls) as client:
        (answer,) = (await client.status_all()).values()
    assert type(answer) is UnavailableError
    return str(answer)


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
            assert "limit of 256 connections; close some, or raise its ulimit -n" in await refusal_of(node)

    assert status == 200
    assert node.running


async def test_node_names_the_limits_that_it_has_reached(make_cluster, tmp_path) -> None:
    """First the store is full, and a certificate file is gone. Then the table of connections is full."""
    authority = Authority(tmp_path / "tls")
    limits = "[limits]\nmax_connections = 8\n[quota]\nsoft_limit_bytes = 1\n"
    cluster = make_cluster(nodes=1, settings=limits + authority.settings("localhost", "127.0.0.1"))
    node = cluster.nodes[0]
    node.start()
    await harness.says(node, "reached its quota")
    await cluster.leader()
    trusted = authority.file.rename(tmp_path / "moved.crt")
    node.process.send_signal(signal.SIGHUP)
    await harness.says(node, "the former certificate stays in use")
    status = await asyncio.to_thread(harness.kvorum, "status", "-e", node.endpoint)
    assert (status.returncode, "the store is full (quota)" in status.stdout) == (0, True)
    assert f"node 0 at {node.endpoint} has unusable certificate files" in status.stdout

    async with contextlib.AsyncExitStack() as stack:
        for _ in range(8):
            client = await stack.enter_async_context(await node.connect())
            assert not (await client.call(set_key(b"key", b"value"))).ok
        status = await asyncio.to_thread(harness.kvorum, "status", "-e", node.endpoint)
        for said in (await refusal_of(node), await refusal_of(node, Tls(str(trusted))), status.stdout):
            assert "limit of 8 connections; close some, or raise its [limits] max_connections" in said
        assert "unreachable" not in status.stdout
        async with KvorumClient([node.endpoint], timeout_s=2) as late:
            with pytest.raises(UnavailableError, match=r"^too many connections at"):
                await late.get(b"key")
        assert 'kvorum_limit_used_ratio{limit="connections"} 1' in str(await asyncio.to_thread(node.http, "/metrics"))
