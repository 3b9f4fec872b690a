"""``kvorum console``: the console on this machine's loopback address, with the rights of a URL."""

from __future__ import annotations

import asyncio
import hmac
import os
import secrets
import signal
import socket
import sys
import time
import warnings
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final
from urllib.parse import quote

from aiohttp import web

from kvorum.admin.pages import tls_flags
from kvorum.admin.tunnels import TunnelGuard
from kvorum.console.source import END, RefusedError, Session, Span, Visitor
from kvorum.console.web import add_console
from kvorum.observe.callers import Callers
from kvorum.status.advice import Options
from kvorum_client import KvorumClient, Token
from kvorum_client._api.inspection import Inspector
from kvorum_client.database.aio import open_database
from kvorum_client.database.values.codecs import codec_named
from kvorum_client.errors import KvorumError, PermissionDeniedError
from kvorum_client.subspace import BEHIND_ALL, Subspace

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.status.page import Page
    from kvorum_client.database import Codec
    from kvorum_client.database.opening.url import Address

HOST: Final = "127.0.0.1"
SOCKETS: Final = Path("/proc/net/tcp")
"""Linux lists there who owns each connection."""
TIMEOUT_S: Final = 4.0
TAKEOVER_S: Final = 14.0
"""The timeout on a directory, whose next owner may have to start first. With `api.TURN_S`, a page still waits."""
RIGHTS_S: Final = 60.0
"""How long it is known whether the URL's user may write. Each refusal is a line in a node's audit log."""


class LocalSource:
    """See `Source`. Every user of a machine reaches its loopback address, but only this one may use the URL."""

    name: str | None
    has_login = False

    def __init__(self, address: Address) -> None:
        timeout_s = min(address.timeout_s, TIMEOUT_S if address.endpoints else TAKEOVER_S)
        self._address = replace(address, values="bytes", timeout_s=timeout_s, max_age_s=None)
        self._client = open_database(self._address).client
        self._guard = None if address.tls else TunnelGuard(address.endpoints)
        self.cbor: Codec | None = None
        try:
            self.cbor = codec_named("cbor") if address.values == "cbor" else None
        except ImportError as problem:
            warnings.warn(f"values are shown as hex: {problem}", stacklevel=1)
        self.home = Subspace(address.path).prefix
        self.name = address.directory or "/".join((*address.endpoints[:1], *address.path)) or "memory:"
        self.url = _url_of(address)
        self.is_embedded = not address.endpoints
        self.options = Options(tls_flags(address.tls))
        self.code = None if _lists_sockets() else secrets.token_urlsafe(16)
        """What a browser has to show where the system does not say whose it is."""
        self._callers = Callers()
        self._may_write, self._ask_rights_at = True, 0.0

    def admit(self, request: web.Request, visitor: Visitor, *, for_data: bool) -> None:  # noqa: ARG002 - all is data
        """See `Source`."""
        if not self._callers.is_own(request.headers.get("Host", "localhost")):
            raise RefusedError("hidden", "Open this console as localhost.")
        if self.code is None and not _is_own_user(request):
            raise RefusedError("hidden", "This console serves only the user who has started it.")
        if self.code is not None and not hmac.compare_digest(ascii(visitor.token), ascii(self.code)):
            raise RefusedError("login", "Log in with the token that kvorum console has printed.")

    def endpoints(self) -> tuple[str, ...]:
        """The endpoints that the console's URL names."""
        return self._client.endpoints

    async def own_state(self) -> Page:
        """See `Source`."""
        return {}

    def status_client(self, endpoint: str, visitor: Visitor) -> KvorumClient:  # noqa: ARG002 - the URL's rights
        """See `Source`."""
        if self.is_embedded:
            return self._client
        address = self._address
        token = Token(file=address.token_file) if address.token_file else None
        return KvorumClient(
            [endpoint], timeout_s=address.timeout_s, tls=address.tls, token=token, connector=self._guard
        )

    async def session(self, visitor: Visitor) -> Session:  # noqa: ARG002 - there is only one
        """See `Source`."""
        return Session(self._client, None)

    def log_out(self, visitor: Visitor) -> None:
        """The session is the URL's, and stays."""

    async def readable(self, session: Session, family: str | None) -> list[Span]:  # noqa: ARG002 - as above
        """The subspace of the URL."""
        return [(self.home, self.home + BEHIND_ALL if self.home else END)]

    async def writable(self, session: Session, family: str | None) -> list[Span]:
        """The same, unless the URL's user may write nothing at all. A node tells a client no more of its grants."""
        if time.monotonic() > self._ask_rights_at:
            try:
                await Inspector(self._client).judge(self._client.transaction())
            except KvorumError as problem:  # after any other error, an edit will show what is wrong
                self._may_write = not isinstance(problem, PermissionDeniedError)
            else:
                self._may_write = True
            self._ask_rights_at = time.monotonic() + RIGHTS_S
        return await self.readable(session, family) if self._may_write else []

    async def close(self) -> None:
        """See `Source`."""
        await self._client.close()


def _url_of(address: Address) -> str:
    """The URL of the whole database, for a command. The files of TLS are flags of that command."""
    if not address.endpoints:
        return f"file:{quote(address.directory)}" if address.directory else "memory:"
    login = f"?token_file={quote(address.token_file)}" if address.token_file else ""
    return f"{'kvorums' if address.tls else 'kvorum'}://{','.join(address.endpoints)}{login}"


def _lists_sockets() -> bool:
    """Other systems have no such list, and some sandboxes an empty one."""
    with socket.create_server((HOST, 0)) as probe:
        return SOCKETS.exists() and f":{probe.getsockname()[1]:04X} " in SOCKETS.read_text()


def _is_own_user(request: web.Request) -> bool:
    """Whether the other end of the connection belongs to this user, or to root, who could take the data anyway."""
    peer, own = (request.get_extra_info(end) for end in ("peername", "sockname"))
    if peer is None or own is None:
        return False
    ends = [f"{int.from_bytes(socket.inet_aton(host), sys.byteorder):08X}:{port:04X}" for host, port in (peer, own)]
    rows = (line.split() for line in SOCKETS.read_text().splitlines() if ends[0] in line)
    # A socket that was closed has no inode, and is listed as root's.
    return any(row[1:3] == ends and row[9] != "0" and int(row[7]) in {0, os.getuid()} for row in rows)


def application(source: LocalSource) -> web.Application:
    """The console at the top. The path at which a node has it leads there."""

    async def to_top(request: web.Request) -> web.Response:
        return web.Response(status=302, headers={"Location": "../" if request.path.endswith("/") else "./"})

    made = web.Application()
    for path in ("/console", "/console/"):
        made.router.add_get(path, to_top)
    add_console(made, source)
    return made


async def serve(source: LocalSource, listener: socket.socket, started: Callable[[], None]) -> None:
    """Serve until SIGINT or SIGTERM."""
    runner = web.AppRunner(application(source), access_log=None, shutdown_timeout=1.0, auto_decompress=False)
    await runner.setup()
    stop = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    try:
        await web.SockSite(runner, listener).start()
        started()
        await stop.wait()
    finally:
        await runner.cleanup()
