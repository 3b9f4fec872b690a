"""
Opens a port on the addresses of ``[deployment] listen``. The client, peer and HTTP ports all come from here.

Each address gets a socket of its own, never with SO_REUSEPORT: a second server on the port must fail to start.
"""

from __future__ import annotations

import contextlib
import errno
import ipaddress
import socket
from typing import TYPE_CHECKING, Final

from kvorum.core.errors import StartupError

if TYPE_CHECKING:
    from collections.abc import Sequence

EVERYWHERE: Final = ("*",)
LOCALHOST: Final = ("localhost",)
WILDCARDS: Final = ("0.0.0.0", "::")
PORT_ATTEMPTS: Final = 16
"""With port 0, how often another free port is tried when its number is taken on another address."""

_KNOWN: Final = {"*": WILDCARDS, "localhost": ("127.0.0.1", "::1")}
"""No resolver is asked for these: the hosts file of a container may lack one family, or say something else."""
_ABSENT: Final = (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT, errno.ENODEV, errno.EINVAL)
"""The last two are for a link-local address without its interface, and for an IPv4 address in the form of IPv6."""


def is_loopback(host: str) -> bool:
    """Whether a host is ``localhost`` or a loopback address; no name is looked up."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host.lower() == "localhost"


def listening_sockets(hosts: Sequence[str], port: int, backlog: int | None = 1) -> list[socket.socket]:
    """
    Listen on one port of these hosts. A name stands for all of its addresses that this machine has.

    Without a backlog, the sockets are only bound.

    Raises:
        StartupError: A host has no address on this machine.
        OSError: The port is taken or not allowed.
    """
    wanted = {host: addresses_of(host) for host in hosts}
    for _ in range(PORT_ATTEMPTS - 1 if port == 0 else 0):
        with contextlib.suppress(OSError):
            return _bind(wanted, port, backlog)
    return _bind(wanted, port, backlog)


def addresses_of(host: str) -> Sequence[str]:
    """The addresses that a host stands for. Raises StartupError if it has none."""
    if known := _KNOWN.get(host.lower()):
        return known
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except OSError as error:
        raise _unusable(host, f"the name has no address ({error.strerror})") from error
    return [socket.getnameinfo(address, socket.NI_NUMERICHOST)[0] for *_, address in found]


def _bind(wanted: dict[str, Sequence[str]], port: int, backlog: int | None) -> list[socket.socket]:
    named = {address for addresses in wanted.values() for address in addresses}
    made: dict[str, socket.socket] = {}
    with contextlib.ExitStack() as undo:
        for host, addresses in wanted.items():
            # The system refuses an address beside the wildcard of its family, which includes it.
            needed = [each if (wildcard := WILDCARDS[":" in each]) not in named else wildcard for each in addresses]
            for address in needed:
                if address not in made and (listener := _listen(address, port, backlog)) is not None:
                    made[address] = undo.enter_context(listener)
                    port = listener.getsockname()[1]
            if made.keys().isdisjoint(needed):
                raise _unusable(host, f"this machine does not have the address {' or '.join(addresses)}")
        undo.pop_all()
    return [*made.values()]


def _listen(address: str, port: int, backlog: int | None) -> socket.socket | None:
    """None if this machine lacks the address, or its whole family."""
    family, *_, place = socket.getaddrinfo(address, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)[0]
    try:
        if backlog is None:
            return _only_bound(family, place)
        listener = socket.create_server(place, family=family, backlog=backlog)
    except OSError as error:
        if error.errno in _ABSENT:
            return None
        raise
    listener.setblocking(False)
    return listener


def _only_bound(family: int, place: tuple[object, ...]) -> socket.socket:
    with contextlib.ExitStack() as undo:
        bound = undo.enter_context(socket.socket(family))
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        bound.bind(place)
        undo.pop_all()
    return bound


def _unusable(host: str, why: str) -> StartupError:
    return StartupError(f"cannot listen on {host}: {why}; correct --listen or [deployment] listen")
