"""Looks names up before a command asks each node once, so that a slow lookup takes nothing of the node's time."""

from __future__ import annotations

import asyncio
import socket
from typing import TYPE_CHECKING

from kvorum_client._connections.dialling import NAMES, connect_tcp
from kvorum_client._connections.names import Name, look_up
from kvorum_client._connections.tls import connect_tls
from kvorum_idl.endpoints import split_endpoint

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum_client import Tls
    from kvorum_client._connections.pool import Connector


class _LookedUp(Name):
    """A name with one lookup, whose outcome serves every dial."""

    def __init__(self, host: str, port: int) -> None:
        super().__init__(host, port)
        self.lookup = asyncio.create_task(look_up(host, port))

    async def addresses(self) -> list[str]:
        return await self.lookup

    async def addresses_since(self, begun: float) -> list[str]:  # noqa: ARG002 - no later lookup is made
        return await self.lookup


async def connector_after_lookups(endpoints: list[str], tls: Tls | None, guard: Connector | None = None) -> Connector:
    """Wait for the lookups as long as the system does. One that has failed fails the dials of its name."""
    names = {place: _LookedUp(*place) for place in set(map(split_endpoint, endpoints))}
    await asyncio.gather(*(name.lookup for name in names.values()), return_exceptions=True)
    connect = (guard or connect_tcp) if tls is None else connect_tls(tls)

    async def connector(
        protocol_factory: Callable[[], asyncio.Protocol], host: str, port: int
    ) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
        if (host, port) in names:
            NAMES.set({(host, port): names[host, port]})
        return await connect(protocol_factory, host, port)

    return connector


def is_unanswered(problem: BaseException | None) -> bool:
    """Whether a lookup has failed without a name server saying that there is no such name."""
    return isinstance(problem, socket.gaierror) and problem.errno == socket.EAI_AGAIN
