"""``kvorum top`` in the middle of an upgrade."""

import asyncio
import contextlib
import json
import subprocess

import pytest

import kvorum
from kvorum_client import KvorumClient
from tests.releases.released import PREVIOUS
from tests.support.harness import kvorum as command
from tests.support.waiting import eventually
from tests.support.wire import set_key

pytestmark = pytest.mark.process

PROGRAM = """
import sys, time, kvorum

def sell(tr):
    tr.set("sold", tr.get(b"\\xffstock", 0))
    rival.increment(b"\\xffstock")

with kvorum.connect(sys.argv[1]) as db, kvorum.connect(sys.argv[1]) as rival:
    while True:
        try:
            db.run(sell, timeout=0.2)
        except (kvorum.ConflictError, kvorum.UnavailableError, kvorum.OutcomeUnknownError):
            print(flush=True)
"""


@pytest.mark.extended
async def test_old_node_is_named_and_old_client_is_shown_by_its_address(make_cluster):
    """The old client reads conflicts that name their key, and the old node serves a client that names itself."""
    cluster = make_cluster()
    new, _, old = cluster.nodes
    old.program = PREVIOUS.program
    await cluster.serve()
    async with kvorum.connect_async(f"kvorum://{old.endpoint}/shop?timeout=60") as db:
        await db.set("price", 1)
    seen = {}

    async def has_conflicts():
        options = "--endpoints", new.endpoint, "--by", "conflict", "--seconds", "1", "-o", "json"
        done = await asyncio.to_thread(command, "top", *options)
        assert done.returncode == 6, done.stderr
        seen.update(json.loads(done.stdout))
        return seen["conflicts"]

    arguments = [*PREVIOUS.python, "-c", PROGRAM, f"kvorum://{new.endpoint}/shop"]
    with subprocess.Popen(arguments, stdout=subprocess.PIPE) as program:
        try:
            assert await asyncio.to_thread(program.stdout.readline)
            await eventually(has_conflicts, "a conflict within a look")
        finally:
            program.kill()

    (row,) = seen["conflicts"]
    assert (row["key"], row["client"]["program"], row["client"]["address"]) == (
        r"('shop', b'\xffstock')",
        "",
        "127.0.0.1",
    )
    assert ["before 0.13.0" in (node["problem"] or "") for node in seen["nodes"]] == [False, False, True]


@pytest.mark.extended
async def test_old_node_at_its_connection_limit_tells_a_client_that_names_itself(make_cluster):
    """That node answers only a first call without unknown fields."""
    cluster = make_cluster(nodes=1, settings="[limits]\nmax_connections = 8\n")
    cluster.nodes[0].program = PREVIOUS.program
    node = await cluster.serve()
    async with contextlib.AsyncExitStack() as stack:
        for _ in range(8):
            client = await stack.enter_async_context(await node.connect())
            assert (await client.call(set_key(b"key", b"value"))).ok
        async with KvorumClient([node.endpoint]) as late:
            (answer,) = (await late.status_all()).values()

    assert "limit of 8 connections" in str(answer)
