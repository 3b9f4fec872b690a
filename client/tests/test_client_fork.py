"""A client that a child process inherits, in a process of its own: pytest's may have threads, and must not fork."""

from __future__ import annotations

import asyncio
import os
import sys

import pytest

import kvorum_idl

PAIR = kvorum_idl.KeyValue(key=b"k", value=b"v")
REFUSED = "RuntimeError: this client was made in another process: make a new KvorumClient after the fork"

FORK_AND_USE = """
import asyncio, os, signal, sys
from kvorum_client import KvorumClient

async def refused(name, call):
    try:
        await call
        print(name, "was done")
    except Exception as problem:
        print(name, f"{type(problem).__name__}: {problem}")

async def write(tr):
    tr.set(b"child", b"run")

async def use(client, scan, begun):
    async with client:
        await refused("set", client.set(b"child", b"set"))
        await refused("get", client.get(b"child"))
        await refused("status", client.status_all())
        await refused("run", client.run(write))
        await refused("scan", anext(scan))
        await refused("read", begun.get(b"child"))
        await refused("commit", begun.commit())

async def main():
    async with KvorumClient([sys.argv[1]], attempt_timeout_s=60, timeout_s=60) as client:
        scan = client.scan()
        await anext(scan)
        begun = client.transaction()
        begun.set(b"parent", b"commit")
        await client.set(b"parent", b"1")
        child = os.fork()
        if not child:
            signal.alarm(60)
            try:
                if sys.argv[2] == "new loop":
                    asyncio.run(use(client, scan, begun))
                else:
                    await use(client, scan, begun)
            finally:
                sys.stdout.flush()
                os._exit(0)
        os.waitpid(child, 0)
        await client.set(b"parent", b"2")
        await begun.commit()

asyncio.run(main())
"""


@pytest.mark.slow
@pytest.mark.parametrize("loop", ["new loop", "same loop"])
async def test_client_in_a_child_process_refuses_every_call_and_leaves_the_parent_alone(nodes, loop):
    """Also what was begun before the fork; closing it there takes no connection from the parent."""
    node = nodes[0]
    node.on("getRange", {"key_values": [PAIR], "success": True, "has_more": True, "next_key": b"l"})
    node.on("atomicCommit", {"success": True, "committed_version": 9})
    program = await asyncio.create_subprocess_exec(
        *(sys.executable, "-W", "error", "-c", FORK_AND_USE, node.endpoint, loop),
        env=os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)},
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    out, err = await program.communicate()

    assert (program.returncode, err.decode()) == (0, "")
    calls = ["set", "get", "status", "run", "scan", "read", "commit"]
    assert out.decode().splitlines() == [f"{call} {REFUSED}" for call in calls]
    assert [request.value for name, request in node.calls if name == "setKey"] == [b"1", b"2"]
    assert node.count("atomicCommit") == 1
