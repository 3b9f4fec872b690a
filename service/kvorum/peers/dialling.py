"""Opens a connection to a peer by name."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import socket
from typing import TYPE_CHECKING, Any

from kvorum.peers.limits import CONNECT_TIMEOUT_S
from kvorum_idl.threads import in_own_thread

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable


async def dial[P: "asyncio.BaseProtocol"](
    loop: asyncio.AbstractEventLoop,
    new_protocol: Callable[[], P],
    host: str,
    port: int,
    tls: ssl.SSLContext | None = None,
    silence: tuple[float, Callable[[], None]] | None = None,
) -> tuple[asyncio.BaseTransport, P]:
    """
    Resolve a name, try its addresses in turn, and return what `create_connection` returns.

    With ``tls`` the connection is encrypted, and the other side's certificate must be valid for ``host``.
    ``silence`` is a time, and a function that is called if TCP has no answer after that time; the dial goes on.
    Only TCP is timed: a kernel answers at once, however slow its process is with handshakes.

    Only the resolver limits the time of the lookup. While the first name server is down, each lookup takes five
    seconds, and succeeds. uvloop's own lookups share two threads, so two that hang would hold up all other dials.

    Raises:
        TimeoutError: No connection stood `CONNECT_TIMEOUT_S` after the lookup.
        OSError: The name has no address, or none can be reached; this is the last one's error.

    Cancel:
        The lookup ends unheard. Safety: after uvloop's own `create_connection` with a name, a late error of DNS would
        reach the loop's exception handler, which ends the process.
    """
    addresses = await in_own_thread(lambda: socket.getaddrinfo(host, port, type=socket.SOCK_STREAM))
    problem: OSError | None = None
    name = None if tls is None else host.rstrip(".")  # certificates name hosts without the final dot
    async with asyncio.timeout(CONNECT_TIMEOUT_S):
        for family, *_, address in addresses:
            try:
                sock = await _connect(loop, family, address, silence)
                try:
                    return await loop.create_connection(new_protocol, sock=sock, ssl=tls, server_hostname=name)
                finally:
                    if not isinstance(loop, asyncio.BaseEventLoop):
                        # Safety: libuv closes the descriptor. If the first write fails, uvloop forgets to tell `sock`,
                        # which would close the number again later, when another connection or the log has it.
                        sock.detach()
            except OSError as failure:
                problem = failure
    raise problem or OSError(f"{host} has no address")


async def _connect(
    loop: asyncio.AbstractEventLoop,
    family: int,
    address: tuple[Any, ...],
    silence: tuple[float, Callable[[], None]] | None,
) -> socket.socket:
    """Not `sock_connect`: uvloop's first waits for a thread of the resolver, and that time is not the network's."""
    sock = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    with contextlib.ExitStack() as on_failure:
        on_failure.callback(sock.close)
        sock.setblocking(False)
        error = sock.connect_ex(address)
        if error == errno.EINPROGRESS:
            answered = asyncio.Event()
            loop.add_writer(sock.fileno(), answered.set)
            timer = None if silence is None else loop.call_later(silence[0], _unless_connected, sock, silence[1])
            try:
                await answered.wait()
            finally:
                loop.remove_writer(sock.fileno())
                if timer is not None:
                    timer.cancel()
            error = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if error:
            raise OSError(error, os.strerror(error))
        on_failure.pop_all()
    return sock


def _unless_connected(sock: socket.socket, silent: Callable[[], None]) -> None:
    """Ask the kernel: a loop that stood still runs its timers before it hears of the connection."""
    try:
        sock.getpeername()
    except OSError:
        silent()
