"""One address that leads to several nodes, and members whose own names lead nowhere."""

from __future__ import annotations

import asyncio
import itertools
import socket
import ssl
import threading

import pytest
import trustme

import kvorum_idl
from kvorum_client import KvorumClient, Tls, Token
from kvorum_client._base.times import QUESTION_S
from kvorum_client._connections import names
from kvorum_client._connections.dialling import connect_tcp
from kvorum_client._connections.tls import connect_tls
from tests.support.waiting import eventually

OK = {"success": True}
UNAVAILABLE = {"success": False, "error": "later", "error_code": "UNAVAILABLE"}


async def hang(*_):
    await asyncio.Future()


def now():
    return asyncio.get_running_loop().time()


def port_of(node):
    return int(node.endpoint.rpartition(":")[2])


def name_members(nodes, names):
    """Have all nodes list these members, the first of which leads."""
    members = [kvorum_idl.MemberInfo(node_id=n, kv_endpoint=name, voter=True) for n, name in enumerate(names)]
    for node in nodes:
        node.on("getStatus", node.scripts["getStatus"] | {"members": members, "leader_endpoint": names[0]})


@pytest.fixture
def resolve(monkeypatch):
    """Have every name stand for these ports of this machine, in order. None is an address that drops packets."""

    def resolved(*ports):
        loop, addresses = asyncio.get_running_loop(), {f"192.0.2.{n}": port for n, port in enumerate(ports)}
        create = loop.create_connection

        def routed(factory, address, port, **options):
            port = addresses.get(address, port)
            return create(factory, "127.0.0.1", port, **options) if port else hang()

        monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: [(0, 0, 0, "", (each, 1)) for each in addresses])
        monkeypatch.setattr(loop, "create_connection", routed)

    return resolved


@pytest.mark.parametrize("first", ["frozen", "drops packets"])
async def test_new_client_passes_the_silent_first_address_of_a_name(nodes, resolve, first):
    """Also with its connection for renewals."""
    name_members(nodes, ["a:1", "b:1", "c:1"])
    nodes[1].on("renewLease", OK | {"ttl_ms": 1000})
    nodes[2].on("getStatus", hang)
    resolve(port_of(nodes[2]) if first == "frozen" else None, port_of(nodes[1]))
    async with KvorumClient(["cluster:1"], timeout_s=60) as client:
        await client.set(b"k", b"v")
        await client.renew_lease(7)

    assert (nodes[1].count("setKey"), nodes[1].count("renewLease")) == (1, 1)


async def test_certificate_is_checked_against_the_name_at_each_of_its_addresses(resolve, tmp_path):
    """Not against the address that the name stands for."""
    authority, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.cert_pem.write_to_path(tmp_path / "ca.crt")
    authority.issue_cert("*.headless.data.svc").configure_cert(context)
    connect = connect_tls(Tls(str(tmp_path / "ca.crt")))
    async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0, ssl=context) as server:
        resolve(server.sockets[0].getsockname()[1])
        transport, _ = await connect(asyncio.Protocol, "pod-0.headless.data.svc", 1)
        transport.abort()
        with pytest.raises(OSError, match="not valid for elsewhere"):
            await connect(asyncio.Protocol, "elsewhere", 1)


@pytest.mark.parametrize(("silent", "within_s"), [(1, 1), (2, 1), (3, 1), (5, 2.5), (7, 3)])
async def test_new_client_passes_a_silent_pod_behind_a_service(nodes, silent, within_s):
    """Its first connections all land there. After its connect timeout, it dials as swiftly as before."""
    nodes[2].on("getStatus", hang)
    ports = itertools.chain([port_of(nodes[2])] * silent, itertools.repeat(port_of(nodes[1])))
    began = now()
    async with KvorumClient(["service:1"], connector=lambda f, *_: connect_tcp(f, "127.0.0.1", next(ports))) as client:
        await client.set(b"k", b"v")

    assert now() - began < within_s
    assert nodes[1].count("setKey") == 1


async def test_slow_node_gets_only_three_further_dials(nodes):
    """However many calls wait for the dial."""
    dials = []

    async def slowly(factory, host, port):
        dials.append(host)
        await asyncio.sleep(0.9)
        return await connect_tcp(factory, host, port)

    async with KvorumClient([nodes[0].endpoint], connector=slowly, connections_max=8) as client:
        writes = asyncio.gather(*(client.set(b"k", b"v") for _ in range(20)))
        await asyncio.sleep(0.85)
        assert len(dials) == 1 + 3
        await writes


async def test_pool_grows_late_after_a_slow_handshake(nodes):
    """Further handshakes would add to the load that has made the first one slow."""

    async def slow_tls(factory, host, port):
        await asyncio.sleep(0.2)
        transport, opened = await connect_tcp(factory, host, port)
        opened.refusal = lambda _: None  # as `connect_tls` marks it
        return transport, opened

    async with KvorumClient([nodes[0].endpoint], connector=slow_tls) as client:
        began = now()
        while len(nodes[0].connections) < 3:
            await asyncio.gather(asyncio.sleep(0.2), *(client.set(b"k", b"v") for _ in range(5)))
        assert now() - began > 4


class Service:
    """One address with TLS in front of the nodes. It leads to node 1 until `fail_over`."""

    def __init__(self, nodes):
        self.nodes, self.dials, self.handshake_s, self.target = nodes, [], 0, nodes[1]
        name_members(nodes, [node.endpoint for node in nodes])
        for node in nodes:
            node.on("renewLease", OK | {"ttl_ms": 60_000})

    async def connect(self, factory, host, port):
        self.dials.append(host)
        transport, opened = await connect_tcp(factory, "127.0.0.1", port_of(self.target) if host == "service" else port)
        try:
            await asyncio.sleep(self.handshake_s)
        except asyncio.CancelledError:
            transport.abort()
            raise
        opened.refusal = lambda _: None  # as `connect_tls` marks it
        self.shook_hands_at = now()
        return transport, opened

    async def fail_over(self, target, handshake_s):
        await asyncio.sleep(10)
        self.dials, self.target, self.handshake_s = [], target, handshake_s
        await self.nodes[1].stop()
        await asyncio.sleep(0.1)


@pytest.mark.parametrize("call", ["none", "write", "renewal"])
async def test_dropped_client_needs_one_slow_handshake(nodes, call):
    """All clients of the node dial at once. Each further dial would make every handshake slower."""
    service = Service(nodes)
    async with KvorumClient(["service:1"], connector=service.connect) as client:
        await client.set(b"k", b"v")
        await service.fail_over(nodes[2], handshake_s=1.2)
        if call != "none":
            await (client.set(b"k", b"v") if call == "write" else client.renew_lease(7))
        await asyncio.sleep(10)

    assert service.dials == ["service"]


@pytest.mark.parametrize("handshake_s", [0.5, 0.8, 1.2, 3])
async def test_renewals_go_first_on_the_new_connection(nodes, handshake_s):
    """Behind the writes, they would wait for a second handshake."""
    service = Service(nodes)
    async with KvorumClient(["service:1"], connector=service.connect) as client:
        await client.set(b"k", b"v")
        await service.fail_over(nodes[2], handshake_s)
        await asyncio.gather(client.set(b"k", b"v"), client.renew_lease(7), client.renew_lease(8))

    assert [name for name in nodes[2].names() if name != "getStatus"] == ["renewLease", "renewLease", "setKey"]


async def test_renewal_does_not_pause_while_its_handshake_ends(nodes):
    """The handshake ends just after the first wait for it."""
    service = Service(nodes)
    async with KvorumClient(["service:1"], connector=service.connect) as client:
        await client.set(b"k", b"v")
        await service.fail_over(nodes[2], handshake_s=QUESTION_S + 0.002)
        await client.renew_lease(7)

        assert now() == pytest.approx(service.shook_hands_at, abs=0.001)


async def test_slow_greeting_after_a_handshake_causes_no_dials_to_the_members(nodes):
    """The handshake has shown that a node is there."""
    service = Service(nodes)
    status = nodes[2].scripts["getStatus"]
    nodes[2].on("getStatus", lambda request: status if request.program else asyncio.sleep(0.7, status))
    async with KvorumClient(["service:1"], connector=service.connect) as client:
        await client.set(b"k", b"v")
        await service.fail_over(nodes[2], handshake_s=0.2)
        await client.renew_lease(7, attempt_s=0.5)

    assert service.dials == ["service"]


async def test_dropped_watch_needs_one_more_handshake(nodes):
    """A watch loses nothing by waiting for its address."""
    service = Service(nodes)
    for node in nodes:
        node.on("watch", lambda _: asyncio.sleep(1, OK | {"events": [], "resume_version": 1}))
    async with KvorumClient(["service:1"], connector=service.connect) as client, client.watch(from_version=1) as watch:
        waiting = asyncio.ensure_future(anext(watch))
        await service.fail_over(nodes[2], handshake_s=1.2)
        await asyncio.sleep(3)
        waiting.cancel()

    assert service.dials == ["service"] * 2
    assert nodes[2].count("watch")


async def test_dropped_client_turns_to_the_members_if_its_address_refuses(nodes):
    """The address may be a tunnel to the node that has ended."""
    service = Service(nodes)
    async with KvorumClient(["service:1"], connector=service.connect) as client:
        await client.set(b"k", b"v")
        await service.fail_over(nodes[1], handshake_s=0)
        await asyncio.sleep(0.2)

        assert nodes[0].connections


async def test_slow_handshake_outlasts_its_callers(nodes):
    """After a failover, dials that gave up and began anew would keep the nodes too busy to finish any."""
    dials = []

    async def slow_handshake(factory, host, port):
        dials.append(host)
        opened = await connect_tcp(factory, host, port)
        try:
            await asyncio.sleep(3)
        except asyncio.CancelledError:
            opened[0].abort()
            raise
        return opened

    async with KvorumClient([nodes[0].endpoint], connector=slow_handshake, connect_timeout_s=0.2) as client:
        await client.set(b"k", b"v")
        assert len(dials) <= 2  # a question about the node may open a second connection


@pytest.mark.slow
@pytest.mark.parametrize("strategy", ["leader", "round_robin"])
async def test_calls_through_a_tunnel_never_wait_for_the_members_names(nodes, strategy):
    """The names drop packets, and the node refuses a call now and then."""
    name_members(nodes, ["a:1", "b:1", "c:1"])
    refusals = itertools.cycle([UNAVAILABLE | {"leader_endpoint": "a:1"}, OK, OK, OK])
    nodes[1].on("setKey", lambda _: next(refusals))
    nodes[1].on("get", {"found": True, "value": b"v"})

    def connect(factory, host, port):
        return connect_tcp(factory, host, port) if host == "127.0.0.1" else hang()

    async with KvorumClient([nodes[1].endpoint], connector=connect, strategy=strategy) as client:
        for _ in range(40):
            began = now()
            await client.set(b"k", b"v")
            await client.get(b"k")
            assert now() - began < 0.1
            await asyncio.sleep(0.2)

        assert "a:1" in client.caller.nodes.pools


def test_slow_lookup_does_not_hold_up_the_end_of_the_program(monkeypatch):
    """`asyncio.run` waits for the threads of its loop."""
    asked, answered, may_answer = threading.Event(), threading.Event(), threading.Event()

    def look_up(*_, **__):
        asked.set()
        may_answer.wait(30)
        answered.set()
        return []

    async def program():
        dial = asyncio.create_task(connect_tcp(asyncio.Protocol, "slow", 1))
        await eventually(asked.is_set)
        dial.cancel()

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    asyncio.run(program())

    assert not answered.is_set()
    may_answer.set()


@pytest.mark.parametrize(("member", "token"), [("192.0.2.1", None), ("member.test", Token("secret"))])
@pytest.mark.parametrize(
    ("given", "leaves"),
    [(["127.0.0.1"], False), (["tunnel.test"], False), (["service.test"], True), (["127.0.0.1", "192.0.2.2"], True)],
)
async def test_client_of_loopback_stays_on_its_machine_without_tls(nodes, monkeypatch, member, token, given, leaves):
    """The given address may be a tunnel. What counts is where a name leads. Here every dial ends on loopback."""
    loop, dialled = asyncio.get_running_loop(), set()
    hosts = {"tunnel.test": "127.0.0.1", "member.test": "192.0.2.1", "service.test": "192.0.2.2"}
    connect, leader = loop.create_connection, f"{member}:{port_of(nodes[0])}"

    def note_dial(new, host, port, **_):
        dialled.add(host)
        return connect(new, "127.0.0.1", port)

    monkeypatch.setattr(names, "look_up", lambda host, _: asyncio.sleep(0, [hosts[host]]))
    monkeypatch.setattr(loop, "create_connection", note_dial)
    name_members(nodes, [leader, nodes[1].endpoint, nodes[2].endpoint])
    nodes[1].on("setKey", [UNAVAILABLE | {"leader_endpoint": leader}, OK])
    async with KvorumClient([f"{host}:{port_of(nodes[1])}" for host in given], token=token) as client:
        await client.set(b"k", b"v")
        await client.caller.nodes.look()

    assert ("192.0.2.1" in dialled, bool(nodes[0].calls)) == (leaves, leaves)
