"""Dialling by name, on the loop that the service runs on."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import ssl
from pathlib import Path

import pytest
import uvloop

from kvorum.peers.dialling import dial
from tests.support.garbage import collect_garbage


async def test_dial_goes_on_to_the_next_address(monkeypatch):
    """Where the first address of a name refuses, the second one is tried; the last one's error is told."""
    loop = asyncio.get_running_loop()

    def look_up(*_, **__):
        return [(socket.AF_INET, 0, 0, "", each.getsockname()) for each in found]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    with socket.socket() as refusing, socket.create_server(("127.0.0.1", 0)) as listening:
        refusing.bind(("127.0.0.1", 0))
        found = [refusing, listening, refusing]
        transport, _ = await dial(loop, asyncio.Protocol, "peer", 7)
        assert transport.get_extra_info("peername") == listening.getsockname()
        transport.close()
        found = [refusing, refusing]
        with pytest.raises(ConnectionRefusedError):
            await dial(loop, asyncio.Protocol, "peer", 7)


def open_sockets():
    return {path.name for path in Path("/dev/fd").iterdir() if path.is_socket()}


@pytest.mark.parametrize("encrypted", [False, True])
@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_connection_reset_before_its_first_write_is_closed_once(run, encrypted):
    """A dying peer's kernel still accepts. A second close would hit whatever has the descriptor's number by then."""

    async def work():
        collect_garbage()
        before = open_sockets()
        listening = socket.create_server(("127.0.0.1", 0))

        class Greeter(asyncio.Protocol):
            def __init__(self):
                listening.close()

            def connection_made(self, transport):
                transport.write(b"hello")

        tls = ssl.create_default_context() if encrypted else None
        dialling = asyncio.create_task(dial(asyncio.get_running_loop(), Greeter, *listening.getsockname(), tls))
        await asyncio.wait([dialling])
        assert (dialling.exception() is not None) == encrypted
        for _ in range(5):
            await asyncio.sleep(0)
        assert open_sockets() <= before
        with contextlib.ExitStack() as stack:
            others = [stack.enter_context(socket.socket()) for _ in range(4)]
            del dialling
            collect_garbage()
            assert all(os.fstat(other.fileno()) for other in others)

    run(work())


async def test_address_that_drops_packets_ends_the_dial_after_its_time(monkeypatch):
    """A full backlog drops SYNs."""
    monkeypatch.setattr("kvorum.peers.dialling.CONNECT_TIMEOUT_S", 0.05)
    with (
        socket.create_server(("127.0.0.1", 0), backlog=0) as full,
        socket.create_connection(full.getsockname()),
        pytest.raises(TimeoutError),
    ):
        await dial(asyncio.get_running_loop(), asyncio.Protocol, *full.getsockname())
