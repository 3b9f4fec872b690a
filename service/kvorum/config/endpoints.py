"""Where a node listens, and whether two endpoints mean the same place. No host is resolved here."""

from __future__ import annotations

import ipaddress
import re
from functools import lru_cache

from kvorum_idl.endpoints import split_endpoint

LOOPBACK = frozenset({"localhost", "127.0.0.1", "::1"})

_HOST = re.compile(rb"[\w.:%-]{1,254}")


def dialable(endpoint: str) -> tuple[str, int]:
    """The host and the port. Raises ValueError as `split_endpoint` does, and for a host that nobody can have."""
    host, port = split_endpoint(endpoint)
    if not _is_host(host):
        msg = "its host is neither a name nor an address"
        raise ValueError(msg)
    return host, port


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
