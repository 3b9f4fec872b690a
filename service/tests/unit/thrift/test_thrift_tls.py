"""TLS on the client port, over real sockets and under both event loops."""

from __future__ import annotations

import asyncio
import contextlib
import select
import socket
import ssl
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, cast

import pytest
import trustme
import uvloop
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key

from kvorum.core.errors import ErrorCode
from kvorum.security.certificates import Certificate, Credentials, Files
from kvorum.security.handshakes import Handshakes
from tests.support.garbage import collect_garbage
from tests.support.waiting import PATIENCE_S, eventually
from tests.support.wire import Connection, ConnectionLost, get, ping, set_key

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path


@pytest.fixture(scope="module")
def authority() -> trustme.CA:
    """A CA that signs the certificates of server and clients."""
    return trustme.CA()


@pytest.fixture
def files(authority: trustme.CA, tmp_path: Path) -> Files:
    """The server's files."""
    return written(authority, authority.issue_cert("localhost"), tmp_path)


def written(authority: trustme.CA, certificate: trustme.LeafCert, folder: Path) -> Files:
    found = Files(folder / "tls.crt", folder / "tls.key", folder / "ca.crt")
    found.certificate.write_bytes(b"".join(part.bytes() for part in certificate.cert_chain_pems))
    found.key.write_bytes(certificate.private_key_pem.bytes())
    authority.cert_pem.write_to_path(str(found.authority))
    return found


def trusting(authority: trustme.CA, certificate: trustme.LeafCert | None = None) -> ssl.SSLContext:
    context = ssl.create_default_context()
    authority.configure_trust(context)
    if certificate is not None:
        certificate.configure_cert(context)
    return context


@pytest.fixture(params=[asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def serve(request, make_edge, files: Files):
    """Run a story against a server with TLS, on a loop of the given kind."""

    def run(story: Callable[..., Awaitable[None]], openings_max: int = 64, **settings) -> None:
        async def whole() -> None:
            edge = make_edge(**settings)
            edge.server.edge.clock = asyncio.get_running_loop().time
            edge.server.tls = Handshakes(Credentials(files), openings_max)
            await edge.server.start()
            try:
                async with asyncio.timeout(PATIENCE_S):
                    await story(edge.server, f"127.0.0.1:{edge.server.port}")
            finally:
                await edge.server.stop(0.5)
            assert edge.defects == []

        with asyncio.Runner(loop_factory=request.param) as runner:
            runner.run(whole())

    return run


@pytest.mark.slow
def test_one_port_speaks_plain_and_tls(serve, authority: trustme.CA) -> None:
    """Clients of both kinds see each other's writes; large values pass as well."""

    async def story(server, endpoint: str) -> None:
        value = bytes(range(256)) * 8192
        async with (
            await Connection.open(endpoint) as plain,
            await Connection.open(endpoint, trusting(authority)) as secure,
        ):
            assert (await secure.call(set_key(b"k", value))).ok
            assert (await plain.call(get(b"k"))).value == value
            assert (await secure.call(get(b"k"))).value == value
            assert [connection.stream.secured is not None for connection in server._connections] == [False, True]

    serve(story)


def test_client_that_has_left_costs_no_handshake(serve, authority: trustme.CA) -> None:
    """Its handshake would count as failed."""

    async def story(server, endpoint: str) -> None:
        hello = ssl.MemoryBIO()
        with contextlib.suppress(ssl.SSLWantReadError):
            trusting(authority).wrap_bio(ssl.MemoryBIO(), hello, server_hostname="localhost").do_handshake()
        with socket.create_connection(("127.0.0.1", server.port)) as left:
            left.sendall(hello.read())
        async with await Connection.open(endpoint, trusting(authority)) as good:
            await good.call(ping(b"1"))
        await eventually(lambda: not server.tls._openings)
        assert server.tls.counts == {"ok": 1, "failed": int(not hasattr(select, "POLLRDHUP")), "refused": 0}

    serve(story)


def test_a_first_message_in_single_bytes_begins_tls(serve, wire, authority: trustme.CA) -> None:
    """How the network cuts the client's first message does not matter."""

    async def story(server, endpoint: str) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        tls = trusting(authority).wrap_bio(incoming, outgoing, server_hostname="localhost")
        while True:
            with contextlib.suppress(ssl.SSLWantReadError):
                tls.do_handshake()
                break
            for byte in outgoing.read():
                writer.write(bytes([byte]))
                await asyncio.sleep(0)
            incoming.write(await reader.read(1 << 16))
        tls.write(wire.message("ping", message=b"hello"))
        writer.write(outgoing.read())
        incoming.write(await reader.read(1 << 16))
        (reply,) = wire.replies_in(tls.read())
        assert reply.response.message == b"hello"
        writer.close()

    serve(story)


@pytest.mark.slow
def test_a_connection_knows_the_names_in_the_clients_certificate(serve, authority: trustme.CA) -> None:
    """Without a certificate there is none; one of another CA ends the handshake."""
    shown = trusting(authority, authority.issue_cert("app.example", common_name="app"))
    stranger = trusting(authority, trustme.CA().issue_cert("app.example", common_name="app"))

    async def story(server, endpoint: str) -> None:
        async with (
            await Connection.open(endpoint, shown) as named,
            await Connection.open(endpoint, trusting(authority)) as unnamed,
        ):
            assert (await named.call(ping(b"1"))).fields[1] == b"1"
            assert (await unnamed.call(ping(b"2"))).fields[1] == b"2"
            found = [connection.stream.secured.certificate for connection in server._connections]
            assert found == [Certificate("app", (("DNS", "app.example"),)), None]
            with pytest.raises((OSError, ConnectionLost)):
                async with await Connection.open(endpoint, stranger) as refused:
                    await refused.call(ping(b"3"))
            assert server.tls.counts == {"ok": 2, "failed": 1, "refused": 0}

    serve(story)


def odd_certificate(authority: trustme.CA, names: x509.ExtensionType, folder: Path) -> ssl.SSLContext:
    """What a client needs that shows a certificate of the CA with these alternative names."""
    key = ec.generate_private_key(ec.SECP256R1())
    signer = load_pem_private_key(authority.private_key_pem.bytes(), None)
    issuer = x509.load_pem_x509_certificate(authority.cert_pem.bytes())
    now = datetime.now(UTC)
    made = (
        x509.CertificateBuilder()
        .subject_name(x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "odd")]))
        .issuer_name(issuer.subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(hours=1))
        .not_valid_after(now + timedelta(hours=1))
        .add_extension(names, critical=False)
        .sign(cast("ec.EllipticCurvePrivateKey", signer), hashes.SHA256())
    )
    file = folder / "odd.pem"
    content = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    file.write_bytes(made.public_bytes(Encoding.PEM) + content)
    context = trusting(authority)
    context.load_cert_chain(file)
    return context


UNREADABLE = x509.UnrecognizedExtension(x509.ExtensionOID.SUBJECT_ALTERNATIVE_NAME, b"\x30\x04\x82\x02\xff\xfe")
"""A host name that is no text."""
FOLDER = x509.SubjectAlternativeName(
    [x509.DirectoryName(x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "folder")])), x509.DNSName("app.odd")]
)


@pytest.mark.slow
def test_strange_names_in_a_clients_certificate_harm_nobody(serve, authority: trustme.CA, tmp_path: Path) -> None:
    """The event loop takes what Python cannot read for a defect, and a node ends at the first one."""

    async def story(server, endpoint: str) -> None:
        defects: list[object] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: defects.append(context))
        with pytest.raises((OSError, ConnectionLost)):
            async with await Connection.open(endpoint, odd_certificate(authority, UNREADABLE, tmp_path)) as refused:
                await refused.call(ping(b"1"))
        async with await Connection.open(endpoint, odd_certificate(authority, FOLDER, tmp_path)) as odd:
            assert (await odd.call(ping(b"2"))).fields[1] == b"2"
            (connection,) = server._connections
            assert connection.stream.secured.certificate == Certificate("odd", (("DNS", "app.odd"),))
            assert connection.stream.secured.certificate.covers("app.odd")
        collect_garbage()
        await asyncio.sleep(0)
        assert defects == []
        assert server.tls.counts == {"ok": 1, "failed": 1, "refused": 0}

    serve(story)


@pytest.mark.parametrize("old_version", [False, True])
def test_refused_client_gets_the_alert_however_much_it_has_sent(serve, authority: trustme.CA, old_version) -> None:
    """A reset would take the alert away from a client that writes before it reads."""
    context = trusting(authority, trustme.CA().issue_cert("app.example"))
    if old_version:
        context.maximum_version = ssl.TLSVersion.TLSv1_2

    def call(port: int) -> None:
        with (
            socket.create_connection(("127.0.0.1", port), PATIENCE_S) as plain,
            context.wrap_socket(plain, server_hostname="localhost") as secure,
        ):
            secure.sendall(bytes(8 << 20))
            secure.recv(1)

    async def story(server, endpoint: str) -> None:
        with pytest.raises(ssl.SSLError, match="PROTOCOL_VERSION" if old_version else "UNKNOWN_CA"):
            await asyncio.to_thread(call, server.port)
        await eventually(lambda: not server.tls._openings)
        assert server.tls.counts == {"ok": 0, "failed": 1, "refused": 0}

    serve(story)


def test_plain_requests_are_refused_where_tls_is_required(serve, authority: trustme.CA) -> None:
    """The answer says what to do, and nothing is written."""

    async def story(_server, endpoint: str) -> None:
        async with (
            await Connection.open(endpoint) as plain,
            await Connection.open(endpoint, trusting(authority)) as secure,
        ):
            refused = await plain.call(set_key(b"k", b"v"))
            assert (refused.ok, refused.code) == (False, ErrorCode.PERMISSION_DENIED)
            assert "TLS" in str(refused.error)
            assert (await secure.call(get(b"k"))).value is None
            assert (await secure.call(set_key(b"k", b"v"))).ok
            assert (await plain.call(get(b"k"))).code == ErrorCode.PERMISSION_DENIED
            assert (await secure.call(get(b"k"))).value == b"v"

    serve(story, tls_required=True)


@pytest.mark.slow
def test_replies_that_a_tls_client_does_not_take_are_counted(serve, authority: trustme.CA) -> None:
    """They count as those of a plain client, and the connection is read no further."""

    async def story(server, endpoint: str) -> None:
        async with (
            await Connection.open(endpoint, trusting(authority)) as good,
            await Connection.open(endpoint, trusting(authority)) as lazy,
        ):
            assert (await good.call(set_key(b"k", bytes(1 << 20)))).ok
            assert (await lazy.call(ping(b"1"))).fields[1] == b"1"
            lazy.writer.transport.pause_reading()
            replies = [lazy.submit(get(b"k")) for _ in range(40)]
            _, connection = server._connections
            await eventually(lambda: connection.stream.is_blocked and server.edge.backlog.budget.used)
            await asyncio.sleep(0.2)  # for a node that would read on
            assert connection.stream.is_blocked
            assert 1 << 15 < server.edge.backlog.budget.used < 4 << 20
            assert (await good.call(ping(b"2"))).fields[1] == b"2"
            lazy.writer.transport.resume_reading()
            assert {len((await reply).value or b"") for reply in replies} == {1 << 20}
            assert server.edge.backlog.budget.used == 0

    serve(story)


@pytest.mark.slow
def test_openings_without_end_cost_nobody_else(serve, authority: trustme.CA) -> None:
    """Half handshakes take the places of one address at most; garbage behind a first byte of TLS ends at once."""

    async def story(server, endpoint: str) -> None:
        async with (
            await Connection.open(endpoint, trusting(authority)) as good,
            await Connection.open(endpoint) as plain,
        ):
            held = []
            for _ in range(300):
                _, writer = await asyncio.open_connection("127.0.0.1", server.port)
                writer.write(b"\x16\x03\x01\x02\x00\x01")
                held.append(writer)
            await eventually(lambda: server.tls.counts["refused"] >= 300 - 16)
            assert len(server.tls._openings) == 16
            assert (await good.call(ping(b"1"))).fields[1] == b"1"
            assert (await plain.call(ping(b"2"))).fields[1] == b"2"
            for writer in held:
                writer.close()
            await eventually(lambda: not server.tls._openings)
            reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
            writer.write(b"\x16\x03\x01\x00\x05garbage and more")
            await reader.read()
            writer.close()
            async with await Connection.open(endpoint, trusting(authority)) as again:
                assert (await again.call(ping(b"3"))).fields[1] == b"3"
            assert server.tls._by_address == {}

    serve(story)


@pytest.mark.slow
def test_the_oldest_of_too_many_strangers_is_closed(serve, authority: trustme.CA, monkeypatch) -> None:
    """Whoever has got rights since it came stays."""
    monkeypatch.setattr("kvorum.thrift.server.TLS_STRANGERS_MAX", 2)
    monkeypatch.setattr("kvorum.thrift._connection.caller.Caller.is_stranger", property(lambda it: not it.proofs))

    async def story(server, endpoint: str) -> None:
        async with contextlib.AsyncExitStack() as stack:
            lines = []
            for _ in range(4):
                lines.append(await stack.enter_async_context(await Connection.open(endpoint, trusting(authority))))
                await lines[-1].call(get(b"k"))
                next(iter(server._connections)).prove("a user")
            with pytest.raises(ConnectionLost):
                await lines.pop(1).call(get(b"k"))
            for line in lines:
                assert (await line.call(set_key(b"k", b"v"))).ok

    serve(story)
