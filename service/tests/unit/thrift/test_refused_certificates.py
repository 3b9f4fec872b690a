"""What the client says if a node refuses its certificate; over real sockets, on a clock that counts idle time."""

import asyncio
import contextlib
import ssl
from datetime import UTC, datetime
from functools import partial

import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

from kvorum.security.certificates import Credentials, Files
from kvorum.security.handshakes import Handshakes
from kvorum_client import CertificateRefusedError, KvorumClient, Tls, UnavailableError
from tests.support.certificates import Authority
from tests.support.idle_clock import idle_clock

year = partial(datetime, month=1, day=1, tzinfo=UTC)


class Rig:
    """Nodes, and a client whose certificate is in one file."""

    def __init__(self, folder, make_edge, stack):
        self.authority, self._make_edge, self._stack = Authority(folder), make_edge, stack
        self._own, self.file, self.told = self.authority.issue("127.0.0.1"), folder / "shop.pem", []

    async def node(self, trusted=None):
        edge = self._make_edge()
        edge.server.edge.clock = asyncio.get_running_loop().time
        edge.server.tls = Handshakes(Credentials(Files(*self._own, trusted or self.authority.file)))
        await edge.server.start()
        self._stack.push_async_callback(edge.server.stop, 0.5)
        return edge.server

    def show(self, authority=None, **dates):
        (authority or self.authority.ca).issue_cert("shop", **dates).private_key_and_cert_chain_pem.write_to_path(
            self.file
        )

    def show_signed_anew(self, signer, *extensions):
        """In the name of the node's CA, without the identifiers of keys, as the command openssl makes them."""
        leaf = self.authority.ca.issue_cert("shop")
        old = x509.load_pem_x509_certificate(leaf.cert_chain_pems[0].bytes())
        new = x509.CertificateBuilder(old.issuer, old.subject, old.public_key(), 1, year(2020), year(2999))
        for extension in extensions:
            new = new.add_extension(extension, critical=False)
        signed = new.sign(load_pem_private_key(signer.private_key_pem.bytes(), None), hashes.SHA256())
        self.file.write_bytes(leaf.private_key_pem.bytes() + signed.public_bytes(Encoding.PEM))

    async def client(self, *ports):
        tls = Tls(str(self.authority.file), str(self.file) if self.file.exists() else None)
        made = KvorumClient([f"127.0.0.1:{port}" for port in ports], timeout_s=2, tls=tls, on_wait=self.told.append)
        return await self._stack.enter_async_context(made)


@pytest.fixture
async def rig(tmp_path, make_edge):
    with idle_clock():
        async with contextlib.AsyncExitStack() as stack:
            yield Rig(tmp_path, make_edge, stack)


def expired(rig):
    rig.show(not_before=year(2020), not_after=year(2021))


def early(rig):
    rig.show(not_before=year(2998), not_after=year(2999))


def of_another_ca(rig):
    rig.show(trustme.CA())


def of_a_namesake(rig):
    rig.show_signed_anew(trustme.CA())


def for_servers(rig):
    rig.show_signed_anew(rig.authority.ca, x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.SERVER_AUTH]))


@pytest.mark.slow
@pytest.mark.essential(cases=2)
@pytest.mark.parametrize(
    ("flaw", "words"),
    [
        (expired, "has expired"),
        (early, "not valid yet"),
        (of_another_ca, "not signed by a CA"),
        (of_a_namesake, "has the same name"),
        (for_servers, "key usage"),
    ],
)
async def test_each_flaw_is_named_and_a_renewal_ends_it(rig, flaw, words):
    """The write is not in doubt."""
    flaw(rig)
    client = await rig.client((await rig.node()).port)
    with pytest.raises(CertificateRefusedError, match=f"shop.pem.*{words}") as caught:
        await client.set(b"k", b"v")
    assert (caught.value.outcome_known, caught.value.transient) == (True, True)
    assert rig.told == [str(caught.value)]

    rig.show()
    await asyncio.sleep(2)
    assert await client.get(b"k") is None


async def test_missing_certificate_is_named(rig):
    """Nodes ask for none, but a proxy in front of them may."""
    node = await rig.node()
    node.tls.credentials.accepting.verify_mode = ssl.CERT_REQUIRED
    with pytest.raises(CertificateRefusedError, match="requires a client certificate.*cert_file"):
        await (await rig.client(node.port)).set(b"k", b"v")


@pytest.mark.parametrize("shows_one", [True, False])
async def test_good_certificate_is_not_blamed_for_a_lost_connection(rig, monkeypatch, shows_one):
    """The node hangs up right after each handshake."""
    if shows_one:
        rig.show()
    node = await rig.node()
    monkeypatch.setattr(node.tls, "adopt", lambda transport, *_: transport.abort())
    with pytest.raises(UnavailableError, match="hung up") as caught:
        await (await rig.client(node.port)).set(b"k", b"v")
    assert "certificate" not in str(caught.value)


async def test_calls_go_to_a_node_that_takes_the_certificate(rig, tmp_path):
    """The others have another CA, as during a rotation."""
    rig.show()
    other = Authority(tmp_path / "other").file
    nodes = [await rig.node(other), await rig.node(other), await rig.node()]
    client = await rig.client(*(node.port for node in nodes))
    await client.set(b"k", b"v")
    assert await client.get(b"k") == b"v"
    assert all(node.tls.counts["failed"] for node in nodes[:2])


async def test_nodes_that_are_down_do_not_hide_the_refusal(rig):
    """Whichever was tried last."""
    expired(rig)
    nodes = [await rig.node() for _ in range(3)]
    client = await rig.client(*(node.port for node in nodes))
    for node in nodes[1:]:
        await node.stop(0)
    calls = [client.get(b"k") for _ in range(8)]
    assert {type(each) for each in await asyncio.gather(*calls, return_exceptions=True)} == {CertificateRefusedError}


@pytest.mark.slow
async def test_watch_that_waits_for_a_renewal_logs_why(rig, caplog):
    """It has begun, so it raises nothing. It needs a connection of its own, and the certificate has expired since."""
    rig.show()
    client = await rig.client((await rig.node()).port)
    async with client.watch(prefix=b"k") as watch:
        expired(rig)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(watch), 5)
    (said,) = caplog.messages
    assert "a watch waits" in said
    assert "has expired" in said
