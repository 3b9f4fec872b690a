"""A program that knows one address of a cluster with TLS."""

from __future__ import annotations

import pytest

from kvorum_client import KvorumClient, Tls
from tests.support.certificates import Authority
from tests.support.harness import Cluster


@pytest.mark.parametrize("role", ["leader", "follower"])
async def test_calls_and_watch_leave_a_frozen_node_by_the_members_names(tmp_path, role):
    """Without the client's own search they would wait for minutes, because an attempt has that long here."""
    authority = Authority(tmp_path / "tls")
    with Cluster(tmp_path, 3, authority.settings("localhost", "127.0.0.1"), patient=False) as cluster:
        for node in cluster.nodes:
            node.start()
        leader = await cluster.leader()
        given = leader if role == "leader" else (await cluster.followers())[0]
        options = {"tls": Tls(str(authority.file)), "timeout_s": 600, "attempt_timeout_s": 600}
        async with KvorumClient([f"localhost:{given.port}"], **options) as client, client.watch(b"k") as watch:
            await client.set(b"k", b"1")
            assert (await anext(watch)).value == b"1"
            given.pause()
            try:
                await client.set(b"k", b"2")
                assert (await anext(watch)).value == b"2"
            finally:
                given.kill()
