"""Real nodes with TLS."""

from __future__ import annotations

import asyncio
import contextlib
import random
import re
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

import kvorum
from kvorum.core.ports import Greeting
from kvorum.peers.frames import HandshakeKind, encode_greeting, encode_handshake
from kvorum.security.certificates import Files
from kvorum_client import PermissionDeniedError
from tests.process.metrics_page import PAGE, documented, exported
from tests.support.certificates import Authority
from tests.support.fork_server import kvorum_with
from tests.support.harness import kvorum as kvorum_command
from tests.support.harness import says
from tests.support.renewals import BAD, ROOT, issue, trust
from tests.support.waiting import eventually
from tests.support.wire import Connection, get, ping, set_key

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.support.harness import Cluster, Node


def serial_of(node: Node, authority: Authority) -> str:
    """Serial number of the certificate that a node shows now."""
    with (
        socket.create_connection(("127.0.0.1", node.port)) as plain,
        authority.trusted().wrap_socket(plain, server_hostname="localhost") as secure,
    ):
        found = secure.getpeercert()
        assert found is not None
        return str(found["serialNumber"])


async def test_certificates_change_under_open_connections(make_cluster: Callable[..., Cluster], tmp_path: Path) -> None:
    """New connections see the new certificate, open ones go on; a file that is no certificate changes nothing."""
    authority = Authority(tmp_path / "tls")
    cluster = make_cluster(settings=authority.settings("localhost", "127.0.0.1"))
    for node in cluster.nodes:
        node.program = kvorum_with("kvorum.app.encryption", LOOK_S=0.1)
    leader = await cluster.serve()
    async with await Connection.open(leader.endpoint, authority.trusted()) as secure:
        assert (await secure.call(set_key(b"k", b"v"))).ok
        first = serial_of(leader, authority)
        authority.issue("localhost", "127.0.0.1")

        async def changed() -> bool:
            return await asyncio.to_thread(serial_of, leader, authority) != first

        await eventually(changed, "the new certificate is in use")
        second = serial_of(leader, authority)
        failures = leader.metrics()[
            "kvorum_tls_reload_failures_total"
        ]  # it may have met a new key without its certificate
        (authority.folder / "nothing").write_text("nothing\n")
        (authority.folder / "nothing").replace(authority.folder / "tls.crt")

        async def refused() -> bool:
            return (await asyncio.to_thread(leader.metrics))["kvorum_tls_reload_failures_total"] == failures + 1

        await eventually(refused, "the damaged file is noticed")
        assert serial_of(leader, authority) == second
        assert (await secure.call(get(b"k"))).value == b"v"
        async with await leader.connect() as plain:
            assert (await plain.call(get(b"k"))).value == b"v"


async def test_rollout_after_a_bad_renewal_stops_at_its_first_node(make_cluster, tmp_path):
    """That node hears the leader, but can't answer. Good files heal it without another restart."""
    settings = Authority(tmp_path).settings("localhost", peers='"require"')
    files = Files(tmp_path / "tls.crt", tmp_path / "tls.key", tmp_path / "ca.crt")
    trust(files, ROOT)
    issue(files)
    cluster = make_cluster(settings=settings)
    for node in cluster.nodes:
        node.program = kvorum_with("kvorum.app.encryption", LOOK_S=0.2)
    leader = await cluster.serve()
    follower = next(node for node in cluster.nodes if node is not leader)
    issue(files, **BAD["clientAuth"])
    await says(leader, "clientAuth")
    assert leader.metrics()["kvorum_tls_certificate_unusable"] == 1

    follower.stop()
    follower.start()
    await says(follower, "the certificate in use has a problem")
    await says(follower, '"started"')
    await eventually(lambda: follower.page()["checks"]["caught_up"])
    assert not follower.ready()
    issue(files)
    await eventually(follower.ready)


async def test_metrics_of_tls_are_documented(make_cluster: Callable[..., Cluster], tmp_path: Path) -> None:
    """The part of the page about TLS and a node with a certificate agree; the expiry is that of the certificate."""
    authority = Authority(tmp_path / "tls")
    cluster = make_cluster(nodes=1, settings=authority.settings("localhost"))
    node = await cluster.serve()
    async with await Connection.open(node.endpoint, authority.trusted()) as secure:
        assert (await secure.call(ping(b"1"))).fields[1] == b"1"
        shown = secure.writer.get_extra_info("peercert")
    scrape = (await asyncio.to_thread(node.http, "/metrics"))[1]
    figures = await asyncio.to_thread(node.metrics)

    found = {name: shape for name, shape in exported([scrape]).items() if name.startswith("kvorum_tls_")}
    assert documented(PAGE.read_text(encoding="utf-8").partition("## With TLS")[2]) == found
    expiry = 'kvorum_tls_certificate_expiry_timestamp_seconds{file="certificate"}'
    assert figures[expiry] == ssl.cert_time_to_seconds(shown["notAfter"])
    assert figures['kvorum_tls_handshakes_total{port="client",result="ok"}'] == 1


@pytest.mark.essential
async def test_client_and_commands_connect_with_tls(make_cluster: Callable[..., Cluster], tmp_path: Path) -> None:
    """Where plain connections are refused, a URL and a flag are enough; without them an error says what to do."""
    authority = Authority(tmp_path / "tls")
    cluster = make_cluster(nodes=1, settings=authority.settings("localhost", "127.0.0.1", required=True))
    cluster.start()
    (node,) = cluster.nodes
    await says(node, "started")

    async with kvorum.connect_async(f"kvorums://{node.endpoint}/app?ca_file={authority.file}") as db:
        await db.set("k", "v")
        assert await db.get("k") == "v"
    async with kvorum.connect_async(f"kvorum://{node.endpoint}/app") as db:
        with pytest.raises(PermissionDeniedError, match="kvorums://"):
            await db.get("k")

    flags = ("--ca-file", str(authority.file))
    for command in (("set", "a", "b"), ("get", "a"), ("status",), ("member", "list"), ("check",)):
        done = await asyncio.to_thread(kvorum_command, *flags, *command, "--endpoints", node.endpoint)
        assert done.returncode == 0, (command, done.stderr)
    url = f"kvorums://{node.endpoint}/app"
    shown = await asyncio.to_thread(kvorum_command, *flags, "get", "--url", url, "k")
    assert (shown.stdout, shown.stderr) == ("v\n", "")
    for command in (("get", "a"), ("verify",)):
        refused = await asyncio.to_thread(kvorum_command, *command, "--endpoints", node.endpoint)
        assert "add --ca-file" in refused.stderr, refused
    plain = await asyncio.to_thread(kvorum_command, "status", "--endpoints", node.endpoint)
    assert ("refuses" in plain.stdout, "unreachable" in plain.stdout) == (True, False), plain
    late = await asyncio.to_thread(kvorum_command, "member", "list", *flags)
    assert (late.returncode, "write --ca-file before the command" in late.stderr) == (2, True), late
    assert (await asyncio.to_thread(node.http, "/status")) == (403, "this node takes HTTPS only: write https://\n")


async def test_refused_certificate_is_named_on_every_path(make_cluster: Callable[..., Cluster], tmp_path: Path) -> None:
    """Blocking and async calls, locks, a worker, and the commands on both ports."""
    authority = Authority(tmp_path / "tls")
    cluster = make_cluster(nodes=1, settings=authority.settings("localhost", "127.0.0.1") + "[http]\nenabled = true\n")
    cluster.start()
    node = await cluster.ready()
    certificate, key = Authority(tmp_path / "former").issue("shop")
    url = f"kvorums://{node.endpoint}/app?timeout=3&ca_file={authority.file}&cert_file={certificate}&key_file={key}"
    said = f"it has refused the client certificate in {certificate}: it is not signed by a CA"

    def fails(call: Callable[[kvorum.Database], object]) -> None:
        with kvorum.connect(url) as db, pytest.raises(kvorum.CertificateRefusedError, match=re.escape(said)):
            call(db)

    def command_fails(*command: str) -> None:
        done = kvorum_command(*command, "--url", url)
        assert done.returncode == 4, done
        assert "".join(said.split()) in "".join((done.stdout + done.stderr).split()), done

    calls = [
        lambda db: db.get("k"),
        lambda db: db.set("k", 1),
        lambda db: db.run(lambda tr: tr.set("k", tr.get("k"))),
        lambda db: next(db.watch("k")),
        lambda db: db.lock("report", timeout=0).__enter__(),
        lambda db: kvorum.Queue(db, "jobs").work(print, idle=0.1),
    ]
    commands = [("set", "k", "v"), ("status",), ("check",), ("member", "list"), ("wal", "compact")]
    with ThreadPoolExecutor(len(calls) + 1) as pool:
        running = [pool.submit(fails, call) for call in calls]
        running.append(pool.submit(lambda: [command_fails(*command) for command in commands]))
        await asyncio.gather(*map(asyncio.wrap_future, running))


@pytest.mark.essential
async def test_certificate_says_who_a_client_is(make_cluster: Callable[..., Cluster], tmp_path: Path) -> None:
    """Until its user is removed, also on an open connection; one that belongs to nobody gives no rights."""
    authority = Authority(tmp_path / "tls")
    cluster = make_cluster(nodes=1, settings=authority.settings("localhost", "127.0.0.1") + "[http]\nenabled = true\n")
    cluster.start()
    (node,) = cluster.nodes
    await cluster.ready()

    async def run(*command: str) -> None:
        done = await asyncio.to_thread(kvorum_command, *command, "--endpoints", node.endpoint)
        assert done.returncode == 0, done.stderr

    def url(name: str) -> str:
        certificate, key = authority.issue(name, name=name)
        files = f"ca_file={authority.file}&cert_file={certificate}&key_file={key}"
        return f"kvorums://{node.endpoint}/app?{files}"

    await run("user", "add", "shop", "--certificate", "shop.example")
    await run("grant", "shop", "read", "app")
    await run("grant", "shop", "write", "app")
    await run("access", "close")
    async with kvorum.connect_async(url("shop.example")) as shop, kvorum.connect_async(url("x.example")) as other:
        await shop.set("k", 1)
        with pytest.raises(PermissionDeniedError, match="no user by the client certificate.*has not said who it is"):
            await other.get("k")
        await run("user", "remove", "shop")
        with pytest.raises(PermissionDeniedError):
            await shop.get("k")


@pytest.mark.extended
async def test_nodes_take_up_encryption_one_after_the_other(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    """Accept, use, require: each a restart of every node, while a client writes without a single error."""
    authority = Authority(tmp_path / "tls")
    cluster = make_cluster(patient=False)
    plain = cluster.config.read_text()
    await cluster.serve()
    written = 0
    stop = asyncio.Event()

    async def write() -> None:
        nonlocal written
        async with kvorum.connect_async(f"kvorum://{','.join(node.endpoint for node in cluster.nodes)}") as db:
            while not stop.is_set():
                await db.set(("n", written), written)
                written += 1
                await asyncio.sleep(0.005)

    writer = asyncio.create_task(write())
    for step in ("accept", "use", "require"):
        section = authority.settings("localhost", "127.0.0.1", peers=f'"{step}"')
        cluster.config.write_text(f"{plain}\n{section}")
        for node in cluster.nodes:
            await asyncio.to_thread(node.stop)
            node.start()
            await cluster.ready()
            before = written
            while written == before:
                assert not writer.done(), writer.exception()
                await asyncio.sleep(0.01)
    stop.set()
    await writer

    figures = await asyncio.to_thread(cluster.nodes[0].metrics)
    assert figures['kvorum_tls_handshakes_total{port="peer",result="ok"}'] >= 2
    client = authority.trusted(authority.issue("app.example", name="app"))
    assert b"takes encrypted links only" in await _greet(cluster.nodes[0], None)
    assert b"app.example, which is no node" in await _greet(cluster.nodes[0], client)
    assert b"shows no certificate" in await _greet(cluster.nodes[0], authority.trusted())


async def _greet(node: Node, tls: ssl.SSLContext | None) -> bytes:
    """What a node's port for peers answers to a caller that says it is node 1."""
    greeting = Greeting(bytes(16), bytes(16), 1, 1, "localhost:1", "0.1.0")
    name = None if tls is None else "localhost"
    reader, writer = await asyncio.open_connection("127.0.0.1", node.port - 2000, ssl=tls, server_hostname=name)
    writer.write(encode_handshake(HandshakeKind.HELLO, encode_greeting(greeting)))
    answer = await reader.read()
    writer.close()
    return answer


def _openings(authority: Authority, count: int) -> list[bytes]:
    """What begins like TLS and is none, or never ends: greetings changed or cut, noise, records too long."""
    kept, hello = ssl.MemoryBIO(), ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        authority.trusted().wrap_bio(kept, hello, server_hostname="localhost").do_handshake()
    true, chance = hello.read(), random.Random(1)
    found = []
    for _ in range(count):
        place = chance.randrange(1, len(true))
        changed = true[:place] + chance.randbytes(1) + true[place + 1 :]
        noise = b"\x16" + chance.randbytes(chance.randrange(2000))
        found.append(chance.choice((b"", true, changed, true[:place], noise, true + noise, true[:5] + bytes(17_000))))
    return found


async def test_hostile_openings_disturb_nobody(make_cluster: Callable[..., Cluster], tmp_path: Path) -> None:
    """On all three ports at once, from many addresses; a client with TLS goes on, and nothing is left open."""
    authority = Authority(tmp_path / "tls")
    cluster = make_cluster(settings=authority.settings("localhost", "127.0.0.1"))
    node = await cluster.serve()
    before = len(list(Path(f"/proc/{node.pid}/fd").iterdir()))

    async def attack(number: int, opening: bytes) -> None:
        port = node.port - 1000 * (number % 3)
        source = (f"127.0.{number % 200}.1", 0)
        reader, writer = await asyncio.open_connection("127.0.0.1", port, local_addr=source)
        with contextlib.suppress(OSError, TimeoutError):
            writer.write(opening)
            async with asyncio.timeout(0.5):
                await reader.read()
        writer.close()

    async with kvorum.connect_async(f"kvorums://{node.endpoint}?ca_file={authority.file}") as db:
        attacks = asyncio.gather(*(attack(*each) for each in enumerate(_openings(authority, 240))))
        written = 0
        while not attacks.done():
            await db.set("n", written)
            written += 1
        await attacks
        assert await db.get("n") == written - 1

    async def closed() -> bool:
        return len(list(Path(f"/proc/{node.pid}/fd").iterdir())) <= before + 10

    await eventually(closed, "the hostile connections are closed")
    assert "Traceback" not in node.text
