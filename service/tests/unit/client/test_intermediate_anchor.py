"""An intermediate CA without its root is a trust anchor, for clients and for peers."""

from __future__ import annotations

import contextlib
import ssl

import pytest
import trustme

from kvorum.security.certificates import Credentials, Files, RefusedHandshakeError
from kvorum_client import Tls


def shake_hands(dialling: ssl.SSLContext, accepting: ssl.SSLContext) -> None:
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = dialling.wrap_bio(back, there, server_hostname="node")
    server = accepting.wrap_bio(there, back, server_side=True)
    for side in (client, server):
        with contextlib.suppress(ssl.SSLWantReadError):
            side.do_handshake()
    client.do_handshake()
    server.do_handshake()


def test_intermediate_ca_is_trusted_and_its_sibling_is_not(tmp_path):
    """In both directions; the sibling has the same root."""
    root = trustme.CA()
    issuing, sibling = root.create_child_ca(), root.create_child_ca()
    anchor = tmp_path / "ca.crt"
    issuing.cert_pem.write_to_path(anchor)

    def node(name, authority):
        file = tmp_path / name
        authority.issue_cert("node").private_key_and_cert_chain_pem.write_to_path(file)
        return Credentials(Files(file, file, anchor))

    ours, stranger, client = node("ours", issuing), node("stranger", sibling), Tls(str(anchor)).context()

    shake_hands(client, ours.accepting)
    shake_hands(ours.dialling, ours.accepting)
    for dialling, accepting in ((client, stranger), (ours.dialling, stranger), (stranger.dialling, ours)):
        with pytest.raises((ssl.SSLCertVerificationError, RefusedHandshakeError), match="verify failed"):
            shake_hands(dialling, accepting.accepting)
