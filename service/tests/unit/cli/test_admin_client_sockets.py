"""The HTTP client of the operators' commands leaves no connection open."""

from __future__ import annotations

import socket

import pytest

from kvorum.admin.client import AdminClient, AdminError


def test_connection_is_closed_after_a_timeout():
    """Although the caller keeps the error, and with it the connection."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        with pytest.raises(AdminError, match="did not answer") as _kept:
            AdminClient([f"127.0.0.1:{silent.getsockname()[1]}"], 0.01).get("/status")
        with silent.accept()[0] as accepted, accepted.makefile("rb") as received:
            accepted.settimeout(10)
            assert received.read().startswith(b"GET /status")
