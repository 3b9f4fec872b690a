"""The client beside other threads, and on systems that lack what Linux has. These are only imitated."""

from __future__ import annotations

import asyncio
import os
import sys
import threading

import pytest

from kvorum_client._connections.wire import Method

PROGRAM = """
import asyncio, os, socket, sys
{}
from kvorum_client import KvorumClient, Token

async def main():
    async with KvorumClient([sys.argv[1]], token=Token("secret")) as client:
        await client.set(b"k", b"v")

asyncio.run(main())
"""

LACKS = {
    "macOS": "del socket.TCP_KEEPIDLE, socket.TCP_USER_TIMEOUT",
    "Windows": "loop = asyncio.new_event_loop(); asyncio.run = loop.run_until_complete; "
    "del socket.TCP_USER_TIMEOUT, socket.AF_UNIX, os.register_at_fork, os.fork; sys.modules['fcntl'] = None",
}


@pytest.mark.slow
@pytest.mark.parametrize("system", LACKS)
async def test_client_works_without_the_names_that_a_system_lacks(nodes, system):
    """It is imported, connects, shows its token and writes."""
    program = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", PROGRAM.format(LACKS[system]), nodes[0].endpoint),
        env=os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)},
        stderr=asyncio.subprocess.PIPE,
    )
    _, err = await program.communicate()

    assert (program.returncode, err.decode()) == (0, "")
    assert {"authenticate", "setKey"} <= set(nodes[0].names())


def test_request_that_another_thread_encodes_meanwhile_is_not_mixed_in():
    """The switch of threads is forced in the middle of a message."""
    method = Method("setKey")
    ours, theirs = (method.request({"key": key, "value": b"v"}) for key in (b"ours", b"theirs"))
    expected, encoded = [method.encode(theirs, 2), method.encode(ours, 1)], []

    class Interrupted:
        thrift_spec = ours.thrift_spec

        def __getattr__(self, name):
            if name == "value":
                thread = threading.Thread(target=lambda: encoded.append(method.encode(theirs, 2)))
                thread.start()
                thread.join()
            return getattr(ours, name)

    encoded.append(method.encode(Interrupted(), 1))

    assert encoded == expected
