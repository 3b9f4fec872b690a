"""Real nodes scan their data every second."""

import asyncio
import sys

import pytest

from tests.support.damage import (
    OFTEN,
    fill,
    flip,
    flip_value,
    is_damaged,
    key_of,
    next_scan,
    outvote,
    scan_of,
    value_of,
)
from tests.support.harness import kvorum, says, write
from tests.support.waiting import eventually
from tests.support.wire import get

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
async def test_outvoted_replica_steps_aside_until_it_is_rebuilt(make_cluster, tmp_path):
    """The cluster is idle, so no entry follows the index of a scan. Nodes may rebuild by themselves."""
    cluster = make_cluster(3, OFTEN, patient=False)
    await cluster.serve()
    await fill(cluster)
    odd, others = await outvote(cluster, 7), cluster.nodes[1:]

    async def run(*words, nodes=cluster.nodes):
        return await asyncio.to_thread(kvorum, *words, "--endpoints", ",".join(node.endpoint for node in nodes))

    async def rows_in_backup(nodes):
        file = tmp_path / f"of-{len(nodes)}.snapshot"
        await run("snapshot", "save", str(file), nodes=nodes)
        return file.read_bytes().count(value_of(7))

    for node in others:
        await eventually(lambda node=node: scan_of(node)["differing_groups"] == [[1, 2], [0]], "the difference")
    assert not odd.ready()
    assert [is_damaged(node) for node in cluster.nodes] == [True, False, False]
    status, check, verify = [await run(name) for name in ("status", "check", "verify")]
    assert "the data of nodes 1, 2 differs from that of node 0" in status.stdout
    assert (check.returncode, "differs" in check.stdout) == (1, True)
    assert (verify.returncode, verify.stdout.split()[-1], "member rebuild 0" in verify.stderr) == (1, "DIFFERENT", True)
    assert await rows_in_backup([odd]) < await rows_in_backup(cluster.nodes)
    assert "outvoted" in (await run("snapshot", "save", f"{tmp_path}/nightly/", nodes=[odd])).stderr
    assert "rebuild" not in odd.page()

    assert (await run("member", "rebuild", "0")).returncode == 0
    await next_scan(cluster.nodes)
    assert [(scan_of(node)["differing_groups"], is_damaged(node)) for node in cluster.nodes] == [([], False)] * 3


@pytest.mark.extended
async def test_scan_gives_way_while_space_is_short(make_cluster):
    """This node takes no volume for ample."""
    cluster = make_cluster(1, OFTEN + HTTP)
    (node,) = cluster.nodes
    cramped = "import kvorum.space.plan as f, kvorum.cli; f.AMPLE_BYTES, f.AMPLE_PARTS = 2**80, 0.5"
    node.program = [sys.executable, "-c", f"{cramped}; kvorum.cli.main()"]
    await cluster.serve()

    await says(node, "disk space is short")
    incomplete = scan_of(node)["incomplete"]  # counts also the scans that were due while the node started
    await eventually(lambda: scan_of(node)["incomplete"] > incomplete, "another scan was left out")

    assert scan_of(node)["last_complete"] is None
