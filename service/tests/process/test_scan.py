"""Real nodes scan their data every second."""

import asyncio
import shutil
import sys
from contextlib import closing

import pytest

from kvorum.statemachine.rows.layout import CURRENT_DEFAULT
from kvorum.storage.rocksdict_engine import RocksdictEngine
from tests.support.damage import fill, flip, flip_value, is_damaged, key_of, next_scan, scan_of
from tests.support.harness import kvorum, write
from tests.support.waiting import eventually
from tests.support.wire import get

OFTEN = "[scan]\ninterval_seconds = 1\n"
HTTP = "[http]\nenabled = true\n"


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("file", ["table", "log", "MANIFEST"])
async def test_scan_marks_a_damaged_node_which_serves_on(make_cluster, file):
    """The block cache holds the table's value, and must not hide the damage."""
    cluster = make_cluster(1, OFTEN + HTTP).alone()
    node = await cluster.serve()
    await fill(cluster)
    await next_scan([node])
    directory = cluster.data_directory(0)
    assert (await node.call(get(key_of(550)))).ok

    if file == "table":
        flip_value(directory, 550)
    elif file == "log":
        written = await write(node, 5)
        flip(directory.glob("log/*"), min(written))
    else:
        flip(directory.glob("state/MANIFEST-*"), b"Comparator")

    await eventually(lambda: is_damaged(node), "the node is marked")
    assert {"table": ".sst", "log": "/log/", "MANIFEST": "MANIFEST"}[file] in node.page()["damage"]["cause"]
    await write(node, 5)
    assert node.ready()


@pytest.mark.extended
async def test_replica_that_differs_is_reported_until_it_is_replaced(make_cluster):
    """The cluster is idle, so no entry follows the index of a scan."""
    cluster = make_cluster(3, OFTEN, patient=False)
    await cluster.serve()
    await fill(cluster)
    odd = cluster.nodes[2]
    odd.stop()
    (store,) = cluster.data_directory(2).glob("state*")
    with closing(RocksdictEngine.open(store)) as engine:
        batch = engine.batch()
        batch.delete(CURRENT_DEFAULT + key_of(7))
        engine.write(batch)
    await cluster.serve()

    for node in cluster.nodes:
        await eventually(lambda node=node: scan_of(node)["differing_groups"] == [[0, 1], [2]], "the difference")
        await eventually(node.ready, "a ready node")
        assert (node.metrics()["kvorum_scan_replicas_differ"], is_damaged(node)) == (1, False)
    status, check = [await asyncio.to_thread(kvorum, name, "--endpoints", odd.endpoint) for name in ("status", "check")]
    assert "the data of nodes 0, 1 differs from that of node 2" in status.stdout
    assert "last complete scan: 2" in status.stdout
    assert (check.returncode, "differs" in check.stdout) == (1, True)

    odd.stop()
    shutil.rmtree(cluster.data_directory(2))
    await cluster.serve()
    await next_scan(cluster.nodes)
    assert [scan_of(node)["differing_groups"] for node in cluster.nodes] == [[], [], []]


@pytest.mark.extended
async def test_scan_gives_way_while_space_is_short(make_cluster):
    """This node takes no volume for ample."""
    cluster = make_cluster(1, OFTEN + HTTP)
    (node,) = cluster.nodes
    cramped = "import kvorum.storage.free_space as f, kvorum.cli; f.AMPLE_BYTES, f.AMPLE_PARTS = 2**80, 0.5"
    node.program = [sys.executable, "-c", f"{cramped}; kvorum.cli.main()"]
    await cluster.serve()

    await eventually(lambda: scan_of(node)["incomplete"] >= 2, "two scans were left out")

    assert scan_of(node)["last_complete"] is None
    assert "disk space is short" in node.text
