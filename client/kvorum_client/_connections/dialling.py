"""Opens TCP connections, also to a name that stands for several addresses."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import socket
import ssl
from contextvars import ContextVar
from typing import TYPE_CHECKING, Final

from kvorum_client._base.beside_gevent import is_patched
from kvorum_client._base.lookup import in_own_thread

if TYPE_CHECKING:
    from collections.abc import Callable

FIRST_ADDRESS: Final = ContextVar("first_address", default=0)
"""Which of a name's addresses is tried first. It is no argument, because a program's connector may stand in between."""


async def connect_tcp(
    protocol_factory: Callable[[], asyncio.Protocol], host: str, port: int, tls: ssl.SSLContext | None = None
) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
    """Open a TCP connection on the running loop, trying every address of a name in turn; with ``tls`` encrypted."""
    loop, addresses = asyncio.get_running_loop(), await _addresses(host, port)
    first = FIRST_ADDRESS.get() % len(addresses)
    *others, last = addresses[first:] + addresses[:first]
    name = host if tls else None
    for address in others:
        try:
            return await loop.create_connection(protocol_factory, address, port, ssl=tls, server_hostname=name)
        except (ssl.SSLError, ConnectionResetError, ConnectionAbortedError):
            raise  # says more than the refusal of another address
        except OSError:
            continue
    return await loop.create_connection(protocol_factory, last, port, ssl=tls, server_hostname=name)


async def _addresses(host: str, port: int) -> list[str]:
    """
    Look a name up, in a thread of its own.

    In the loop's few threads, a slow lookup would hold up other lookups, the program's own work, and the program's end.
    """
    with contextlib.suppress(ValueError):
        ipaddress.ip_address(host)
        return [host]
    if is_patched():
        found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    else:
        found = await in_own_thread(lambda: socket.getaddrinfo(host, port, type=socket.SOCK_STREAM))
    return [*dict.fromkeys(str(each[4][0]) for each in found)]
