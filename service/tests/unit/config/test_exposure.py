"""Which nodes don't start: those that nobody could reach, and closed ones that would take anybody as a peer."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest

from kvorum.config.exposure import check_exposure
from kvorum.config.load import Flags, load_settings
from kvorum.core.errors import StartupError

HOSTS = {"here.test": "127.0.0.1", "there.test": "10.0.0.5", "10.0.0.5": "10.0.0.5", "127.0.0.2": "127.0.0.2"}
EXPOSED = 'replica_endpoints = ["10.0.0.5:9090"]\nlisten = "*"\n'
CLOSED = "[cluster]\nform_closed = true\n"
CERTIFICATE = '[tls]\ncert_file = "crt"\nkey_file = "key"\n'


@pytest.fixture(autouse=True)
def _own_names(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """No name server is asked."""
    look_up = socket.getaddrinfo
    monkeypatch.setattr(
        socket,
        "getaddrinfo",
        lambda host, *more, **options: look_up(HOSTS.get(host, host), *more, **options, flags=socket.AI_NUMERICHOST),
    )
    monkeypatch.chdir(tmp_path)
    Path("closed.toml").write_text("closed = true\n[users]")
    Path("open.toml").write_text("[users]")


def refusal(text: str) -> str:
    Path("node.toml").write_text(f"[deployment]\n{text}")
    settings, _ = load_settings(config_file=Path("node.toml"), environment={}, flags=Flags(node_id=0))
    try:
        check_exposure(settings)
    except StartupError as problem:
        return str(problem)
    return ""


@pytest.mark.parametrize(
    ("text", "host"),
    [
        ('replica_endpoints = ["10.0.0.5:9090"]', "10.0.0.5"),
        ('replica_endpoints = ["here.test:9090", "there.test:9090"]', "here.test"),
        ('replica_endpoints = ["localhost:9090"]\n[consensus]\nendpoints = ["10.0.0.5:7090"]', "10.0.0.5"),
        ('replica_endpoints = ["10.0.0.5:9090"]\n[consensus]\nendpoints = ["localhost:7090"]', "10.0.0.5"),
        ('advertise_endpoint = "there.test:9090"', "there.test"),
        ('listen = "localhost"\nreplica_endpoints = ["there.test:9090"]', "there.test"),
        ('listen = "localhost"\nreplica_endpoints = ["unknown.test:9090"]', "unknown.test"),
    ],
)
def test_node_that_is_called_where_it_does_not_listen_is_refused(text: str, host: str) -> None:
    """The refusal names the host and the setting."""
    assert f"others call it at {host}. Name that address with --listen" in refusal(text)


@pytest.mark.parametrize(
    "text",
    [
        "",
        'replica_endpoints = ["localhost:9090", "127.0.0.1:9091"]',
        'replica_endpoints = ["127.0.0.2:9090", "127.0.0.3:9091"]',
        'listen = "127.0.0.1"\nreplica_endpoints = ["here.test:9090"]',
        'listen = "localhost"\nreplica_endpoints = ["127.0.0.2:9090"]',
        'listen = "10.0.0.5"\nreplica_endpoints = ["203.0.113.9:9090"]',
        'listen = "localhost"\nadvertise_endpoint = "there.test:9090"',
    ],
)
def test_node_that_can_be_reached_starts(text: str) -> None:
    """A written ``listen`` may be behind address translation or a local relay, or a single node behind a proxy."""
    assert refusal(text) == ""


@pytest.mark.parametrize("closed", [CLOSED, '[access]\nfile = "closed.toml"\n', CLOSED + CERTIFICATE])
def test_closed_cluster_without_a_ca_is_refused_beyond_loopback(closed: str) -> None:
    """A certificate alone proves no peer."""
    assert 'write [tls] peers = "accept"' in refusal(EXPOSED + closed)


@pytest.mark.parametrize(
    "text",
    [
        EXPOSED + CLOSED + '[tls]\npeers = "accept"',
        EXPOSED + CLOSED + CERTIFICATE + 'ca_file = "ca"',
        EXPOSED + '[access]\nfile = "open.toml"',
        'replica_endpoints = ["localhost:9090"]\n' + CLOSED,
        'listen = "*"\n' + CLOSED,
    ],
)
def test_other_clusters_need_no_ca(text: str) -> None:
    """They have chosen that, have a CA, are open, stay on loopback, or have no peer port."""
    assert refusal(text) == ""
