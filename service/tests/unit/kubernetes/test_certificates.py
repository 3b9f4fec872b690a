"""kvorum certificates against a small API server: what it makes is what nodes and clients take."""

from __future__ import annotations

import base64
import copy
import ssl

import pytest

from kvorum.cli.certificates import keep
from kvorum.security import authority
from kvorum.security.certificates import Certificate, Credentials, Files
from tests.unit.kubernetes.fake_api import NAMESPACE, SECRETS_PATH

NAMES = ("localhost", "*.kv-headless.data.svc.cluster.local", "127.0.0.1")
CA, TLS = f"{SECRETS_PATH}/kv-ca", f"{SECRETS_PATH}/kv-tls"


@pytest.fixture
def run(server, tmp_path, monkeypatch):
    """The command, as the chart's job runs it; what is in the Secrets afterwards."""
    monkeypatch.setenv("POD_NAMESPACE", NAMESPACE)
    kubeconfig = server.write_kubeconfig(tmp_path / "kubeconfig")

    def run(*names, **options):
        keep("kv-tls", "kv-ca", names or NAMES, kubeconfig, **options)
        parts = (server.objects[path]["data"] for path in (CA, TLS))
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


def encoded(parts):
    return {name: base64.b64encode(part).decode() for name, part in parts.items()}


OTHER = encoded(authority.keep_authority({}, "other"))
MISHAPS = {
    "is missing": lambda objects: objects.pop(CA),
    "is missing or empty": lambda objects: objects[CA].pop("data"),
    "holds no usable CA": lambda objects: objects[CA]["data"].pop("tls.key"),
    "holds a key that does not belong": lambda objects: objects[CA]["data"].update({"tls.key": OTHER["tls.key"]}),
    "holds another CA": lambda objects: objects[CA].update(data=OTHER),
}


@pytest.mark.parametrize("flaw", MISHAPS)
def test_lost_ca_changes_nothing_until_it_is_restored(run, server, capsys, flaw) -> None:
    """The certificate's Secret shows that programs trust a CA, also where Helm can't see the pods."""
    first, saved = run(), copy.deepcopy(server.objects[CA])
    MISHAPS[flaw](server.objects)
    before = copy.deepcopy(server.objects)
    with pytest.raises(SystemExit, match="2"):
        run()
    assert f"Secret kv-ca {flaw}" in capsys.readouterr().err
    assert server.objects == before
    server.objects[CA] = saved
    assert run() == first


def test_running_cluster_gets_a_new_ca_only_by_the_advised_command(run, server, capsys) -> None:
    """Both Secrets are gone. The consent serves once."""
    old_ca, _ = run()
    metadata = server.objects.pop(CA)["metadata"]
    del server.objects[TLS]
    with pytest.raises(SystemExit):
        run(is_in_use=True)
    assert not {CA, TLS} & server.objects.keys()
    name, value = capsys.readouterr().err.split("--from-literal=")[1].strip().split("=")
    server.objects[CA] = {"metadata": metadata, "data": encoded({name: value.encode()})}
    ca, certificate = run(is_in_use=True)
    assert certificate["ca.crt"] == ca["tls.crt"] != old_ca["tls.crt"]
    assert name not in ca


def test_lost_certificate_is_made_again_by_the_same_ca(run, server) -> None:
    """No program notices that."""
    ca, _ = run()
    del server.objects[TLS]
    assert run(is_in_use=True)[1]["ca.crt"] == ca["tls.crt"]
