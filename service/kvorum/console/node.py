"""The console on the HTTP port of a node: who may see data there, and clients that reach the node from inside."""

from __future__ import annotations

import asyncio
import socket
from functools import partial
from typing import TYPE_CHECKING, Final

from kvorum.app import reports
from kvorum.console.kept import Kept
from kvorum.console.source import END, RefusedError, Session, Span, Visitor
from kvorum.observe.callers import NOBODY, Callers
from kvorum.security.accounts import Right
from kvorum.status.advice import Options
from kvorum.status.page import state_of
from kvorum.thrift.connection import Connection
from kvorum_idl.endpoints import split_endpoint

if TYPE_CHECKING:
    from collections.abc import Callable

    from aiohttp import web

    from kvorum.app.node import Node
    from kvorum.status.page import Page
    from kvorum_client import KvorumClient
    from kvorum_client.database import Codec

OWN: Final = "this-node.invalid"
"""What its clients call the node."""
TIMEOUT_S: Final = 4.0
SESSIONS_MAX: Final = 32


class NodeSource:
    """See `Source`."""

    home = b""
    name: str | None = None
    cbor: Codec | None = None
    has_login = True
    is_embedded = False

    def __init__(self, node: Node) -> None:
        self._server, self._settings, self._status = node.server, node.settings, node.consensus.status
        self._page = partial(reports.status, node)
        self.options = Options.of_node(node.settings)
        self.url = f"{'kvorums' if node.settings.tls.required else 'kvorum'}://{node.settings.advertise_endpoint}"
        own = (split_endpoint(node.settings.advertise_endpoint)[0], socket.gethostname())
        self._callers = Callers(names=[*own, *node.settings.console.hosts])
        self._sessions = Kept(self._client, SESSIONS_MAX)

    def admit(self, request: web.Request, visitor: Visitor, *, for_data: bool) -> None:
        """A network policy may let more callers reach this port than the client port, so data needs a reason."""
        console, closed = self._settings.console, self._server.edge.access.closed
        if not for_data:
            return
        if NOBODY in {console.keys, self._settings.http.admin}:
            setting = "[console] keys" if console.keys == NOBODY else "[http] admin"
            why = f'This node shows no data, because {setting} is "nobody".'
        elif console.local_only and (where := self._callers.not_local(request)) is not None:
            why = f"This node shows data to its own machine only ([console] local_only), and this request {where}."
        elif closed and visitor.token:
            return
        elif closed and console.keys == "users":
            raise RefusedError("login", "This cluster is closed. Log in with the token of a user.")
        elif console.keys == "users" and not dict(self._status.readiness())["caught_up"]:
            raise RefusedError("unavailable", "This node has not caught up with a leader; there may be no quorum.")
        elif console.keys == "users":
            why = 'This cluster is open, so its nodes show data only with [console] keys = "anyone".'
        elif self._callers.is_own(request.headers.get("Host", "localhost")):
            return
        elif closed:
            raise RefusedError("login", "Log in, or add this page's host name to [console] hosts.")
        else:  # else any site could point a name of its own at this node
            why = "This node does not know this page's host name; add it to [console] hosts."
        is_plain = not closed and not self._settings.tls.required
        url = self.url if is_plain else "URL, with the URL of a program"
        raise RefusedError("hidden", f"{why} Where you reach the client port, you can run: kvorum console {url}")

    def endpoints(self) -> tuple[str, ...]:
        """This node."""
        return (f"{OWN}:1",)

    async def own_state(self) -> Page:
        """See `Source`."""

        async def read() -> Page:
            page = self._page()
            return state_of(page) | {"node_id": page["node_id"]}

        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(read(), self._server.loop))

    def status_client(self, endpoint: str, visitor: Visitor) -> KvorumClient:
        """See `Source`."""
        return self._client(visitor, endpoint)

    def _client(self, visitor: Visitor, endpoint: str = f"{OWN}:1") -> KvorumClient:
        from kvorum_client import KvorumClient, Token  # noqa: PLC0415 - only when somebody looks

        connector = partial(self._connect, visitor)
        return KvorumClient([endpoint], timeout_s=TIMEOUT_S, token=Token(visitor.token), connector=connector)

    async def _connect(
        self, visitor: Visitor, protocol_factory: Callable[[], asyncio.Protocol], host: str, port: int
    ) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
        from kvorum_client._connections.dialling import connect_tcp  # noqa: PLC0415
        from kvorum_client._connections.tls import Tls, connect_tls  # noqa: PLC0415
        from kvorum_client._connections.tokens import is_private  # noqa: PLC0415

        if host != OWN:  # Safety: without this node's certificate, which may be that of a user
            tls = self._settings.tls
            connect = connect_tcp if tls.cert_file is None else connect_tls(Tls(tls.ca_file))
            transport, protocol = await connect(protocol_factory, host, port)
            if visitor.token and not is_private(transport):  # else the client would stay there, without its rights
                transport.close()
                msg = "a token goes to another node only over TLS"
                raise ConnectionError(msg)
            return transport, protocol
        ours, theirs = socket.socketpair()
        loop, accept = self._server.loop, partial(Connection, self._server, relayed_for=visitor.address)
        asyncio.run_coroutine_threadsafe(loop.connect_accepted_socket(accept, theirs), loop)
        return await asyncio.get_running_loop().create_connection(protocol_factory, sock=ours)

    async def session(self, visitor: Visitor) -> Session:
        """The token is checked every time: one that has ended must not go on with the rights of everybody."""
        from kvorum_client import PermissionDeniedError, Token  # noqa: PLC0415
        from kvorum_client._api.inspection import Inspector  # noqa: PLC0415

        user, kept = None, self._sessions.things.get(visitor)
        if Token(visitor.token).current() != visitor.token:
            raise RefusedError("login", "This is no token. Paste it alone, without quotes.")
        if visitor.token:
            client = kept or self._client(visitor._replace(token=""))
            try:
                user = await Inspector(client).user_of(visitor.token)
            except PermissionDeniedError:
                self.log_out(visitor)
                msg = "This token belongs to nobody here, or not any more."
                raise RefusedError("login", msg) from None
            finally:
                if kept is None:
                    await client.close()
        return Session(self._sessions.use(visitor), user)

    def log_out(self, visitor: Visitor) -> None:
        """See `Source`."""
        self._sessions.end(visitor)

    async def readable(self, session: Session, family: str | None) -> list[Span]:
        """Return the ranges that the user may read. Without any, all keys: then the node says why it refuses them."""
        return await self._granted(session, Right.READ, family) or [(b"", END)]

    async def writable(self, session: Session, family: str | None) -> list[Span]:
        """Return the ranges that the user's grants allow to write."""
        return await self._granted(session, Right.WRITE, family)

    async def _granted(self, session: Session, right: str, family: str | None) -> list[Span]:
        async def read() -> list[Span]:
            access = self._server.edge.access
            rights = access.rights_of(session.user or access.user_of())
            spans = [(b"", END)] if rights is None else rights.granted(right, (family or "").encode())
            return [(begin, end or END) for begin, end in spans]

        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(read(), self._server.loop))

    async def close(self) -> None:
        """See `Source`."""
        await self._sessions.close()
