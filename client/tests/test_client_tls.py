"""What the client says if an encrypted connection cannot be opened, and what a URL says about encryption."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import ssl
from typing import TYPE_CHECKING

import pytest
import trustme

from kvorum_client import KvorumClient, Tls, UnavailableError
from kvorum_client._connections.tls import connect_tls
from kvorum_client.database.opening.url import parse
from kvorum_idl.endpoints import split_endpoint

if TYPE_CHECKING:
    from pathlib import Path

PAST = dt.datetime(2020, 1, 1, tzinfo=dt.UTC)


async def reason(tls: Tls, shown: trustme.LeafCert | None, host: str = "localhost") -> str:
    """Why the client cannot use a server that shows this certificate; None: a server without TLS."""
    context = None
    if shown is not None:
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        shown.configure_cert(context)

    async def hang_up(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        first.append(await reader.read(1))
        writer.close()

    first: list[bytes] = []
    server = await asyncio.start_server(hang_up, "127.0.0.1", 0, ssl=context)
    port = server.sockets[0].getsockname()[1]
    async with server, KvorumClient([f"{host}:{port}"], timeout_s=0.5, tls=tls) as client:
        with pytest.raises(UnavailableError) as found:
            await client.get(b"k")
    assert set(first) <= {b"\x16"}, "a plain connection was tried"
    return str(found.value)


@pytest.mark.slow
@pytest.mark.usefixtures("idle_time")
async def test_each_reason_has_its_sentence(tmp_path: Path) -> None:
    """No TLS there, another name, another CA, too old, a missing file; no plain connection is tried."""
    authority = trustme.CA()
    authority.cert_pem.write_to_path(str(tmp_path / "ca.crt"))
    tls = Tls(ca_file=str(tmp_path / "ca.crt"))
    good = authority.issue_cert("localhost")
    old = authority.issue_cert("localhost", not_before=PAST, not_after=PAST + dt.timedelta(days=1))

    assert "does not speak TLS" in await reason(tls, None)
    assert "not valid for 127.0.0.1" in await reason(tls, good, "127.0.0.1")
    assert "not signed by a CA" in await reason(tls, trustme.CA().issue_cert("localhost"))
    assert "ca.crt does not hold its CA" in await reason(tls, trustme.CA().issue_cert("localhost"))
    assert "expired" in await reason(tls, old)
    assert "missing.crt" in await reason(Tls(ca_file=str(tmp_path / "missing.crt")), good)
    (tmp_path / "ca.crt").write_text(authority.cert_pem.bytes().decode(), encoding="utf-16")  # as PowerShell does
    assert "not UTF-16" in await reason(tls, good)


async def test_connections_share_a_context_until_a_file_changes(tmp_path, nodes, monkeypatch) -> None:
    """These nodes speak no TLS, so each dial fails after it has got its context."""
    made, context, file = [], Tls.context, str(tmp_path / "ca.crt")
    monkeypatch.setattr(Tls, "context", lambda tls: made.append(tls) or context(tls))
    connect, nodes[0].connections_max = connect_tls(Tls(ca_file=file)), 0
    for contexts in (1, 2):
        trustme.CA().cert_pem.write_to_path(file)
        for _ in range(3):
            with contextlib.suppress(OSError):
                await connect(asyncio.Protocol, *split_endpoint(nodes[0].endpoint))
        assert len(made) == contexts


@pytest.mark.parametrize("broken", ["own.crt", "own.key"])
def test_a_malformed_file_is_named(tmp_path, broken) -> None:
    """A good key is not blamed."""
    own = trustme.CA().issue_cert("app")
    own.cert_chain_pems[0].write_to_path(tmp_path / "own.crt")
    own.private_key_pem.write_to_path(tmp_path / "own.key")
    (tmp_path / broken).write_text("no PEM")
    with pytest.raises(OSError, match=broken) as found:
        Tls(None, str(tmp_path / "own.crt"), str(tmp_path / "own.key")).context()
    assert ("own.key" in str(found.value)) == (broken == "own.key")


def test_a_url_says_how_to_encrypt() -> None:
    """kvorums:// means TLS; files without it are a mistake, not a plain connection."""
    assert parse("kvorum://a").tls is None
    assert parse("kvorums://a").tls == Tls()
    assert parse("kvorums://a/app?ca_file=/ca.crt&cert_file=/c&key_file=/k").tls == Tls("/ca.crt", "/c", "/k")
    with pytest.raises(ValueError, match="kvorums://"):
        parse("kvorum://a?ca_file=/ca.crt")
    with pytest.raises(ValueError, match="cert_file"):
        parse("kvorums://a?key_file=k")
