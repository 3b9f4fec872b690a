"""The HTTP client of the operators' commands on connections that end badly."""

from __future__ import annotations

import socket

import pytest

from kvorum.admin.client import AdminClient, AdminError, NodeConnection
from kvorum.app.encryption import _HTTPS_ONLY


def test_connection_is_closed_after_a_timeout():
    """Although the caller keeps the error, and with it the connection."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        with pytest.raises(AdminError, match="did not answer") as _kept:
            AdminClient([f"127.0.0.1:{silent.getsockname()[1]}"], 0.01).get("/status")
        with silent.accept()[0] as accepted, accepted.makefile("rb") as received:
            accepted.settimeout(10)
            assert received.read().startswith(b"GET /status")


def test_refusal_is_read_although_the_request_could_not_be_sent(monkeypatch):
    """A node that requires TLS answers and closes at the first bytes, so the body can meet a broken pipe."""
    own_end, nodes_end = socket.socketpair()
    with nodes_end:
        nodes_end.sendall(_HTTPS_ONLY)
    monkeypatch.setattr(NodeConnection, "connect", lambda connection: setattr(connection, "sock", own_end))

    with pytest.raises(AdminError, match="add --ca-file"):
        AdminClient(["node:8090"], 60).post("/admin/leader/move", {})
