"""What a node says if it cannot open one of its three ports, and a check of them before the node changes its files."""

from __future__ import annotations

import errno
from typing import TYPE_CHECKING

from kvorum.config.listening import listening_sockets
from kvorum.core.errors import StartupError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum.config.settings import Settings


def check_ports(settings: Settings) -> None:
    """Raise StartupError if a port cannot be opened. A free port is only bound, so the node does not look started."""
    ports = (
        (settings.http_port, http_port_error),
        (settings.peer_port if settings.multi_node else None, peer_port_error),
        (settings.client_port, client_port_error),
    )
    for port, explain in ports:
        if port is None:
            continue
        try:
            _try_port(settings.deployment.listen, port)
        except OSError as error:
            raise explain(port, error) from error


def _try_port(hosts: Sequence[str], port: int) -> None:
    """If a bare bind fails, the start's own way to open the port decides. A launcher may have wrapped that way."""
    try:
        opened = listening_sockets(hosts, port, backlog=None)
    except OSError:
        opened = listening_sockets(hosts, port)
    for each in opened:
        each.close()


def http_port_error(port: int, error: OSError) -> StartupError:
    """The cause, and how to choose another HTTP port."""
    reason = "is taken by another process" if error.errno == errno.EADDRINUSE else f"cannot be opened: {error}"
    return StartupError(f"HTTP port {port} {reason}; give another one with --http-port or [http] port")


def peer_port_error(port: int, error: OSError) -> StartupError:
    """The cause, and how to choose another peer port."""
    taken = "another process listens there" if error.errno == errno.EADDRINUSE else error.strerror or str(error)
    return StartupError(
        f"cannot listen for peers on TCP port {port}: {taken}; stop it, or give this node another port in "
        "[consensus] endpoints on every node"
    )


def client_port_error(port: int, error: OSError) -> StartupError:
    """The cause, and how to choose another client port."""
    way_out = "choose another with --port, THRIFT_PORT or this node's entry in [deployment] replica_endpoints"
    if error.errno == errno.EADDRINUSE:
        return StartupError(f"client port {port} is already in use by another process; stop it, or {way_out}")
    if error.errno == errno.EACCES:
        return StartupError(f"client port {port} needs privileges this process does not have; {way_out}")
    return StartupError(f"cannot listen on client port {port}: {error.strerror}; {way_out}")
