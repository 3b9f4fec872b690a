"""Endpoints as text, ``host:port``; a host is a name or an address and is never resolved here."""

from __future__ import annotations

import ipaddress
import re
from functools import lru_cache

PORT_MAX = 65_535
LOOPBACK = frozenset({"localhost", "127.0.0.1", "::1"})

_HOST = re.compile(rb"[\w.:%-]{1,254}")


def split_endpoint(text: str) -> tuple[str, int]:
    """
    Cut ``host:port`` or ``[address]:port`` into its two parts.

    Raises:
        ValueError: The host is missing or not a valid name, or the port is missing or not between 1 and 65535.
    """
    host, colon, port = text.strip().rpartition(":")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    elif ":" in host:
        raise ValueError(_advice_on_colons(host))
    if not colon or not host or not port.isascii() or not port.isdigit():
        msg = "must be host:port, for example localhost:9090"
        raise ValueError(msg)
    if not 1 <= int(port) <= PORT_MAX:
        msg = f"the port must be between 1 and {PORT_MAX}"
        raise ValueError(msg)
    if not _is_host(host):
        msg = "its host is neither a name nor an address"
        raise ValueError(msg)
    return host, int(port)


def _advice_on_colons(host: str) -> str:
    if re.fullmatch(r"[\dA-Fa-f:.\[\]]+(%\w+)?", host):
        return "an IPv6 address stands in brackets: [::1]:9090"
    return 'must be one host:port; in a list, each has quotes of its own: ["a:9090", "b:9090"]'


def listen_host(text: str) -> str:
    """
    One entry of ``[deployment] listen``, without the brackets of an IPv6 address.

    Raises:
        ValueError: It has a port, or is no host.
    """
    host = text.strip().removeprefix("[").removesuffix("]")
    if ":" in host or not host.strip("0123456789."):  # the system would take 0 for every interface
        ipaddress.ip_address(host)
    elif host != "*" and not _is_host(host):
        raise ValueError(host)
    return host


def _is_host(text: str) -> bool:
    try:
        return _HOST.fullmatch(text.encode("idna")) is not None  # the system encodes a name so before it looks it up
    except UnicodeError:
        return False


def join_endpoint(host: str, port: int) -> str:
    """Inverse of `split_endpoint`."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def local_socket(http_port: int, address: str | None = None) -> str:
    """
    Address of the Unix socket on which a node serves the same as on this HTTP port.

    It is in Linux's abstract namespace, of which each machine or pod has its own, as it has its own ports. So it needs
    no directory on which node and command agree, and it ends with its process.

    A node that listens on single addresses has a socket for each ``address``: others may have the same port elsewhere.
    """
    return f"\0kvorum-http-{http_port}" + ("" if address is None else f"-{address}")


@lru_cache  # a node asks this several times a second
def same_endpoint(one: str, other: str) -> bool:
    """
    Whether two endpoints mean the same place.

    Upper case, a final dot, and the names of this machine make no difference. False if one of them is not an endpoint.
    """
    try:
        (host, port), (other_host, other_port) = split_endpoint(one), split_endpoint(other)
    except ValueError:
        return False
    hosts = {host.lower().removesuffix("."), other_host.lower().removesuffix(".")}
    return port == other_port and (len(hosts) == 1 or hosts <= LOOPBACK)
