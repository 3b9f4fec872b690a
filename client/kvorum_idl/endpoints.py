"""Endpoints as text, ``host:port``, and the ports that a node has by default. No host is resolved here."""

from __future__ import annotations

import re
from typing import Final

PORT_MAX: Final = 65_535
DEFAULT_PORT: Final = 9090
HTTP_PORT_DISTANCE: Final = 1000
"""By default, a node's HTTP port is its client port minus this."""
PEER_PORT_DISTANCE: Final = 2000


def split_endpoint(text: str) -> tuple[str, int]:
    """
    Cut ``host:port`` or ``[address]:port`` into its two parts.

    Raises:
        ValueError: The text has neither form. The message does not repeat the text, which may hold a password.
    """
    host, colon, port = text.strip().rpartition(":")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    elif re.search(r"[:,;\s]", host) or "://" in text:
        raise ValueError(_advice(text.strip()))
    if not colon or not host or not port.isascii() or not port.isdigit():
        msg = "must be host:port, for example localhost:9090"
        raise ValueError(msg)
    if not 1 <= int(port) <= PORT_MAX:
        msg = f"the port must be between 1 and {PORT_MAX}"
        raise ValueError(msg)
    return host, int(port)


def _advice(text: str) -> str:
    if "@" in text:
        return "write host:port, without a login"
    if scheme := re.match(r"\w+://", text):
        return f"write host:port, without {scheme[0]}"
    if re.fullmatch(r"[\dA-Fa-f:.\[\]]+(%\w+:\d+)?", text):
        return "an IPv6 address stands in brackets: [::1]:9090"
    return 'must be one host:port; separate endpoints by commas, in a list each with quotes of its own: ["a:1", "b:1"]'


def join_endpoint(host: str, port: int) -> str:
    """Inverse of `split_endpoint`."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
