"""Opens a connection to a peer by name."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    import asyncio
    import ssl
    from collections.abc import Callable

P = TypeVar("P", bound="asyncio.BaseProtocol")


async def dial(
    loop: asyncio.AbstractEventLoop,
    new_protocol: Callable[[], P],
    host: str,
    port: int,
    tls: ssl.SSLContext | None = None,
    connected: Callable[[], None] = lambda: None,
) -> tuple[asyncio.BaseTransport, P]:
    """
    Resolve a name, try its addresses in turn, and return what `create_connection` returns.

    With ``tls`` the connection is encrypted, and the other side's certificate must be valid for ``host``.
    ``connected`` is called when TCP has connected, before the handshake of TLS.

    Raises:
        OSError: The name has no address, or none can be reached; this is the last one's error.

    Cancel:
        Leaves nothing behind. Safety: uvloop's own `create_connection` with a name would leave the lookup behind. If
        DNS then answers with an error, that reaches the loop's exception handler, which ends the process.
    """
    addresses = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    problem: OSError | None = None
    name = None if tls is None else host.rstrip(".")  # certificates name hosts without the final dot
    for family, *_, address in addresses:
        try:
            sock = await _connect(loop, family, address)
            connected()
            return await loop.create_connection(new_protocol, sock=sock, ssl=tls, server_hostname=name)
        except OSError as failure:
            problem = failure
    raise problem or OSError(f"{host} has no address")


async def _connect(loop: asyncio.AbstractEventLoop, family: int, address: tuple[Any, ...]) -> socket.socket:
    sock = socket.socket(family, socket.SOCK_STREAM)
    try:
        sock.setblocking(False)
        await loop.sock_connect(sock, address)
    except BaseException:
        sock.close()
        raise
    return sock
