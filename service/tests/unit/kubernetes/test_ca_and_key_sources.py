"""The CA in other namespaces, and keys from further sources, against servers on loopback."""

from __future__ import annotations

import json
import ssl
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
import trustme
from structlog.testing import capture_logs

from kvorum.kubernetes import ca_copies
from kvorum.kubernetes.ca_copies import CaCopies
from kvorum.kubernetes.keys import Keys
from kvorum.security.service_accounts import ServiceAccounts
from tests.support.waiting import eventually
from tests.unit.security.pod_tokens import FIRST_PUBLIC, ISSUER, SECOND, SECOND_PUBLIC, token

COPY = "/api/v1/namespaces/shop/configmaps/ca"


async def test_copy_follows_the_ca(server, credentials, tmp_path, monkeypatch):
    """It replaces an old one, holds no key, and a missing ConfigMap is reported without holding up the others."""
    monkeypatch.setattr(ca_copies, "LOOK_S", 0.01)
    monkeypatch.setattr(ca_copies, "RETRY_S", 0.01)
    file, first, second = tmp_path / "ca.crt", trustme.CA(), trustme.CA()
    file.write_bytes(first.private_key_pem.bytes() + first.cert_pem.bytes())
    server.put(COPY, {"data": {"ca.crt": "old", "other": "stays"}})
    copies = CaCopies(credentials, file, lambda: ("late/ca", "shop/ca"))
    await eventually(lambda: copies.problems)
    assert "ConfigMap late/ca gets no CA: HTTP 404" in copies.problems[0]
    assert server.objects[COPY]["data"] == {"ca.crt": first.cert_pem.bytes().decode(), "other": "stays"}

    server.put(COPY.replace("shop", "late"), {})
    await eventually(lambda: not copies.problems)
    assert server.requests.count(("PUT", COPY)) == 1
    file.write_bytes(second.cert_pem.bytes())
    await eventually(lambda: server.objects[COPY]["data"]["ca.crt"] == second.cert_pem.bytes().decode())
    await copies.stop()


@pytest.fixture
def issuer_url(tmp_path, monkeypatch):
    """An https server with the second key at /keys; everything else leads to plain HTTP."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200 if self.path == "/keys" else 302)
            self.send_header("Location", f"http://127.0.0.1:{served.server_port}/keys")
            body = json.dumps({"keys": [SECOND_PUBLIC]}).encode()
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    authority, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(context)
    authority.cert_pem.write_to_path(str(tmp_path / "trusted"))
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "trusted"))
    monkeypatch.setenv("no_proxy", "*")
    with HTTPServer(("127.0.0.1", 0), Handler) as served:
        served.socket = context.wrap_socket(served.socket, server_side=True)
        threading.Thread(target=served.serve_forever, args=(0.01,)).start()
        yield f"https://127.0.0.1:{served.server_port}"
        served.shutdown()


async def test_further_issuers_and_keys_count_while_they_are_named(server, credentials, issuer_url, tmp_path):
    """A failing source is logged and disturbs no other; kept keys outlast a restart, not their source's removal."""
    server.put("/.well-known/openid-configuration", {"issuer": ISSUER})
    server.put("/openid/v1/jwks", {"keys": [FIRST_PUBLIC]})
    file, sources = tmp_path / "keys.json", [str(tmp_path / "missing"), f"{issuer_url}/moved", f"{issuer_url}/keys"]
    accounts = ServiceAccounts("kvorum", file, issuers=["https://former"], sources=sources)
    with capture_logs() as lines:
        keys = Keys(credentials, accounts)
        await eventually(lambda: any("reason" in line for line in lines))
        await keys.stop()
    assert "missing: " in lines[-1]["reason"]
    assert "unknown url type: http" in lines[-1]["reason"]

    second = token(SECOND, "2", "ES256")
    for shown in (token(), token(iss="https://former"), second):
        assert accounts.check(shown).account == "shop/web"
    with pytest.raises(ValueError, match="its issuer 'https://form' is not in"):
        accounts.check(token(iss="https://form"))
    assert ServiceAccounts("kvorum", file, sources=sources).check(second).account == "shop/web"
    with pytest.raises(ValueError, match="signed by no key"):
        ServiceAccounts("kvorum", file).check(second)
