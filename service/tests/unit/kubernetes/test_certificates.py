"""kvorum certificates against a small API server: what it makes is what nodes and clients take."""

from __future__ import annotations

import base64
import ssl

import pytest

from kvorum.cli.certificates import keep
from kvorum.security import authority
from kvorum.security.certificates import Certificate, Credentials, Files
from tests.unit.kubernetes.fake_api import NAMESPACE, SECRETS_PATH

NAMES = ("localhost", "*.kv-headless.data.svc.cluster.local", "127.0.0.1")


@pytest.fixture
def run(server, tmp_path, monkeypatch):
    """The command, as the chart's job runs it; what is in the Secrets afterwards."""
    monkeypatch.setenv("POD_NAMESPACE", NAMESPACE)
    kubeconfig = server.write_kubeconfig(tmp_path / "kubeconfig")

    def run(*names):
        keep("kv-tls", "kv-ca", names or NAMES, kubeconfig)
        parts = (server.objects[f"{SECRETS_PATH}/{name}"]["data"] for name in ("kv-ca", "kv-tls"))
        return tuple({name: base64.b64decode(part) for name, part in data.items()} for data in parts)

    return run


def test_nodes_accept_each_other_with_it(run, tmp_path) -> None:
    """A handshake in which both sides show the certificate, and check the CA and the name."""
    _, made = run()
    for name, part in made.items():
        (tmp_path / name).write_bytes(part)
    credentials = Credentials(Files(*(tmp_path / name for name in ("tls.crt", "tls.key", "ca.crt"))))
    credentials.accepting.verify_mode = ssl.CERT_REQUIRED
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    host = "kv-1.kv-headless.data.svc.cluster.local"
    client = credentials.dialling.wrap_bio(to_client, to_server, server_hostname=host)
    server = credentials.accepting.wrap_bio(to_server, to_client, server_side=True)
    for side in (client, server, client, server):
        try:
            side.do_handshake()
        except ssl.SSLWantReadError:
            continue
    assert Certificate.of(server.getpeercert()).covers(host)


@pytest.mark.slow
def test_a_good_certificate_is_kept(run, monkeypatch) -> None:
    """Another one is made for other names, and shortly before the end; the CA stays, because clients know it."""
    first = run()
    assert run() == first
    ca, certificate = run(*NAMES, "db.example")
    assert ca == first[0]
    assert certificate["tls.crt"] != first[1]["tls.crt"]
    monkeypatch.setattr(authority, "RENEW_DAYS", authority.CERTIFICATE_DAYS + 1)
    assert run(*NAMES, "db.example")[1]["tls.crt"] != certificate["tls.crt"]


def test_refusal_of_the_api_is_said(run, server, capsys) -> None:
    """The job's log is all that an administrator has."""
    server.trouble["*"] = 403
    with pytest.raises(SystemExit):
        run()
    assert "Secret kv-ca cannot be kept: HTTP 403" in capsys.readouterr().err
