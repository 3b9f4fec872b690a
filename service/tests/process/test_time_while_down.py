"""What ends while a database is closed or a cluster is down."""

from __future__ import annotations

import sys
import time

import pytest

import kvorum
from tests.support.fork_server import run

DIES_WITH_LOCK = """
import kvorum, os, sys
with kvorum.connect(sys.argv[1]) as db, db.lease(ttl=3600) as lease:
    db.set("leased", 1, lease=lease)
    db.set("short", 1, ttl=1)
    db.set("long", 1, ttl=3600)
    with db.lock("job", ttl=1):
        os.kill(os.getpid(), 9)
"""


def test_file_has_lost_what_ran_out_while_it_was_closed(tmp_path):
    """The lock of a program that was killed is free for the first who asks."""
    url = f"file:{tmp_path}/db"
    assert run([sys.executable, "-c", DIES_WITH_LOCK, url]).returncode == -9
    time.sleep(1.05)
    with kvorum.connect(url) as db:
        assert [key for key, _ in db.items()] == ["leased", "long"]
        with db.lock("job", timeout=0):
            pass


@pytest.mark.parametrize(("settings", "kept"), [("", []), ("[expiry]\ncount_downtime = false", ["login"])])
async def test_cluster_that_was_down_serves_no_expired_login(make_cluster, settings, kept):
    """Unless it keeps the old rule. A lease gets its time again."""
    cluster = make_cluster(3, settings, patient=False)
    await cluster.serve()
    url = "kvorum://" + ",".join(node.endpoint for node in cluster.nodes) + "?timeout=100&values=bytes"
    async with kvorum.connect_async(url) as db:
        await db.client.set(db.space.pack("leased"), b"", lease=await db.client.grant_lease(6))
        await db.set("login", b"", ttl=6)
        written = time.monotonic()
        for node in cluster.nodes:
            node.kill()
    time.sleep(max(0.0, written + 6.1 - time.monotonic()))
    cluster.start()
    async with kvorum.connect_async(url) as db:
        assert [key async for key, _ in db.items()] == ["leased", *kept]
