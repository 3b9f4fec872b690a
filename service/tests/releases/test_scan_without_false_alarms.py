"""A cluster scans every second while it is upgraded, loses nodes, and changes its members."""

import asyncio
import contextlib
import itertools
import shutil
import sys
import time

import pytest

from kvorum_client import KvorumClient
from tests.releases.released import PREVIOUS
from tests.support.damage import fill, next_scan, scan_of
from tests.support.harness import ask, newcomers, voters
from tests.support.waiting import PATIENCE_S, eventually

ALARMS = ("differs from", "is damaged", "scan of this node has failed", "dropped a frame")
OFTEN = {"KVORUM_SCAN__INTERVAL_SECONDS": "1"}
IN_SMALL_PIECES = [
    sys.executable,
    "-c",
    "import kvorum.statemachine.upkeep.pieces as p, kvorum.cli; p.MEMORY_BYTES_MAX = 10_000; kvorum.cli.main()",
]


@contextlib.asynccontextmanager
async def churning(cluster):
    """Keys are overwritten, expire and are cleared; no call may fail."""

    async def clear(transaction):
        transaction.clear_range(b"kept/", b"kept/5")

    async def churn():
        async with KvorumClient(cluster.endpoints, timeout_s=PATIENCE_S) as client:
            for number in itertools.count():
                await client.set(b"brief/%d" % number, b"v", ttl_s=0.5)
                await client.set(b"kept/%d" % (number % 30), b"%d" % number * 500)
                if number % 20 == 0:
                    await client.run(clear)
                await asyncio.sleep(0.02)

    async with asyncio.TaskGroup() as group:
        task = group.create_task(churn())
        yield
        task.cancel()


def start_scanning(node):
    node.program, node.environment = IN_SMALL_PIECES, dict(OFTEN)
    node.start()


async def upgrade(cluster):
    for number, node in enumerate(cluster.nodes):
        assert await asyncio.to_thread(node.stop) == 0
        if number == 0:
            mixed_since_ms = time.time() * 1000
        start_scanning(node)
        await cluster.ready()
        if number == 1:
            await eventually(lambda: leads_two_scans(cluster), "scans beside an old node")
            await eventually(lambda node=node: "has scanned its data" in node.last_words, "a check of its own data")
            assert (scan_of(node)["last_complete"] or {}).get("time_ms", 0) < mixed_since_ms


async def leads_two_scans(cluster):
    if await cluster.leader() is cluster.nodes[2]:
        await ask(cluster.nodes[2], "leader/move", node_id=0)
    return scan_of(cluster.nodes[0])["incomplete"] >= 2


async def install_snapshot(cluster):
    away, _ = await cluster.followers()
    away.kill()
    leader = await cluster.ready()
    await eventually(lambda: scan_of(leader)["incomplete"] >= 2, "scans without a node")
    for node in cluster.running:
        await ask(node, "log/compact")
    await cluster.serve()
    assert "snapshot installed" in away.last_words


async def kill_leader(cluster):
    (await cluster.leader()).kill()
    await cluster.serve()


async def kill_all(cluster):
    cluster.kill()
    await cluster.serve()


async def empty_a_node(cluster):
    cluster.nodes[1].kill()
    shutil.rmtree(cluster.data_directory(1))
    await cluster.serve()


async def add_member(cluster):
    (new,) = newcomers(cluster, 1)
    start_scanning(new)
    await ask(cluster.nodes[0], "members/add", node_id=3, client_endpoint=new.endpoint)
    await voters(cluster.nodes[0], {0, 1, 2, 3})


async def remove_member(cluster):
    await ask(cluster.nodes[0], "members/remove", node_id=2)
    await voters(cluster.nodes[0], {0, 1, 3})
    cluster.nodes[2].kill()


@pytest.mark.extended
@pytest.mark.timeout(900)
async def test_scans_complete_and_raise_no_false_alarm(make_cluster):
    """After each event, a new scan is complete on all nodes."""
    settings = "[mvcc]\nretention_seconds = 2\n[consensus]\nelection_timeout_ms = 3000\n"
    cluster = make_cluster(3, settings)
    for node in cluster.nodes:
        node.program, node.environment = PREVIOUS.program, dict(OFTEN)
    await cluster.serve()
    await fill(cluster)
    await next_scan(cluster.nodes)

    async with churning(cluster):
        for event in (upgrade, kill_leader, install_snapshot, kill_all, empty_a_node, add_member, remove_member):
            await event(cluster)
            await next_scan(cluster.running)

    assert cluster.nodes[0].metrics()["kvorum_backend_swept_rows_total"] > 0
    lines = [line for node in cluster.nodes for line in node.text.splitlines()]
    assert [line for line in lines if any(alarm in line for alarm in ALARMS)] == []


@pytest.mark.extended
async def test_file_of_the_scan_outlasts_an_upgrade_and_a_downgrade(make_cluster):
    """Each release shows the scan that the other one has made."""
    cluster = make_cluster(1, f"[http]\nenabled = true\n[cluster]\nversion_max = {PREVIOUS.cluster_version}\n").alone()
    (node,) = cluster.nodes
    for writer, reader in ((PREVIOUS.program, IN_SMALL_PIECES), (IN_SMALL_PIECES, PREVIOUS.program)):
        began_ms = time.time() * 1000
        node.program, node.environment = writer, dict(OFTEN)
        await cluster.serve()
        await next_scan([node])
        await next_scan([node])
        assert await asyncio.to_thread(node.stop) == 0

        node.program, node.environment = reader, {}
        await cluster.serve()
        assert scan_of(node)["last_complete"]["time_ms"] > began_ms
        assert await asyncio.to_thread(node.stop) == 0
