"""When the real links report that a peer is gone: with and without a proxy in front of it."""

import asyncio
import contextlib
import random
import socket

import pytest

from kvorum.core.ports import Greeting
from kvorum.peers import dialling, link
from kvorum.peers.tcp import TcpPeerLinks
from kvorum.testing import find_free_ports
from tests.support.waiting import eventually


class Owner:
    """Admits everybody, and notes links that came up and peers that are gone."""

    def __init__(self, node_id):
        self.node_id, self.up, self.gone = node_id, [], []

    def greet(self):
        return Greeting(b"c" * 16, b"b" * 16, self.node_id, 1, "node:9090", "0.5.0")

    def link_up(self, peer, _greeting):
        self.up.append(peer)

    def peer_gone(self, peer, _round_trip_s):
        self.gone.append(peer)

    admit = link_down = lambda *_, **__: None


class Proxy:
    """Accepts every connection, and closes it if nobody listens behind it."""

    def __init__(self, target):
        self.target = target
        self.writers = []
        self.holds = False

    async def start(self):
        (self.port,) = find_free_ports(1)
        self.server = await asyncio.start_server(self._serve, "127.0.0.1", self.port)

    async def _serve(self, reader, writer):
        self.writers.append(writer)
        if self.holds:
            return
        with contextlib.suppress(OSError):
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.target.port)
            await asyncio.gather(self._pump(reader, far_writer), self._pump(far_reader, writer))
        writer.close()

    async def _pump(self, reader, writer):
        with contextlib.closing(writer):
            while data := await reader.read(65536):
                writer.write(data)

    def reset(self):
        writers, self.writers = self.writers, []
        for writer in writers:
            writer.transport.abort()


class Pair:
    """Nodes 0 and 1, each behind a proxy."""

    def __init__(self):
        self.owners = [Owner(0), Owner(1)]
        ports = find_free_ports(2)
        self.nodes = [TcpPeerLinks(number, port, {}, chance=random.Random(1)) for number, port in enumerate(ports)]
        self.proxies = [Proxy(node) for node in self.nodes]

    async def linked(self, times):
        await eventually(lambda: all(len(owner.up) >= times for owner in self.owners))
        await asyncio.sleep(link.BACKOFF_S_MIN)  # only a link of this age is dialled again at once

    async def failed_dials(self, count):
        await eventually(lambda: self.nodes[0].statistics()[1]["dials_failed"] >= count)


async def finish_accepting():
    """A server of asyncio leaks the connection that it is accepting when it closes. Accepting takes a few turns."""
    for _ in range(10):
        await asyncio.sleep(0)


@pytest.fixture
async def pair():
    pair = Pair()
    for node, owner, proxy in zip(pair.nodes, pair.owners, pair.proxies, strict=True):
        node.start(owner)
        await proxy.start()
    for node in pair.nodes:
        node.set_peers({number: f"127.0.0.1:{proxy.port}" for number, proxy in enumerate(pair.proxies)})
    await pair.linked(1)
    yield pair
    for proxy in pair.proxies:
        proxy.holds = True
    await finish_accepting()
    for node in pair.nodes:
        await node.stop()
    await finish_accepting()
    for proxy in pair.proxies:
        proxy.server.close()
        proxy.reset()


@pytest.mark.parametrize("refuses", [True, False], ids=["address refuses", "proxy accepts and closes"])
async def test_peer_that_has_ended_is_reported_once(pair, refuses):
    """A connection that is accepted is no sign of life; only a handshake is."""
    if refuses:
        pair.proxies[1].server.close()
    await pair.nodes[1].stop()
    await pair.failed_dials(3)
    await eventually(lambda: pair.owners[0].gone)
    assert pair.owners[0].gone == [1]


async def test_peer_whose_address_is_silent_is_reported_before_a_dial_fails(pair, monkeypatch):
    """As when a pod is deleted: its process ends, and then its address."""
    monkeypatch.setattr(dialling, "CONNECT_TIMEOUT_S", 600)
    pair.proxies[1].server.close()
    address = "127.0.0.1", pair.proxies[1].port
    with socket.create_server(address, backlog=0), socket.create_connection(address):  # a full backlog drops SYNs
        await pair.nodes[1].stop()
        await eventually(lambda: pair.owners[0].gone)
        assert pair.nodes[0].statistics()[1]["dials_failed"] == 0


async def test_link_comes_up_although_each_lookup_takes_longer_than_a_dial_may(pair, monkeypatch):
    """As while the first name server is down. The lookup moves the clock on."""
    loop, skipped_s = asyncio.get_running_loop(), []
    clock, look_up = loop.time, socket.getaddrinfo

    def slowly(host, port, **options):
        if port == pair.proxies[1].port:
            skipped_s.append(dialling.CONNECT_TIMEOUT_S + 2)
        return look_up(host, port, **options)

    monkeypatch.setattr(loop, "time", lambda: clock() + sum(skipped_s))
    monkeypatch.setattr(socket, "getaddrinfo", slowly)
    pair.proxies[1].reset()

    await eventually(lambda: len(pair.owners[0].up) >= 2)
    assert skipped_s


async def test_reset_of_all_connections_reports_nobody(pair):
    """Both nodes live, and the new dials show it."""
    for times in range(2, 5):
        for proxy in pair.proxies:
            proxy.reset()
        await pair.linked(times)
    assert [owner.gone for owner in pair.owners] == [[], []]


async def test_peer_that_is_slow_with_its_handshake_is_not_reported(pair, monkeypatch):
    """Something accepts the dials and keeps them open, as the kernel of a busy node does."""
    monkeypatch.setattr("kvorum.peers.connection.HANDSHAKE_TIMEOUT_S", 0.05)
    for proxy in pair.proxies:
        proxy.holds = True
        proxy.reset()
    await pair.failed_dials(3)
    assert pair.owners[0].gone == []


async def test_peer_that_cannot_be_dialled_but_keeps_its_connection_is_not_reported(pair):
    """One direction is not enough, whichever it is."""
    pair.proxies[1].server.close()
    pair.proxies[1].reset()
    await pair.failed_dials(3)
    assert [owner.gone for owner in pair.owners] == [[], []]
