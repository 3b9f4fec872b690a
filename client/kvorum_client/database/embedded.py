"""A database in this process: a node of the service, without ports, in a thread of its own."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Protocol, cast

from kvorum_client.client import KvorumClient
from kvorum_client.database import beside_gevent
from kvorum_client.errors import DatabaseInUseError, KvorumError
from kvorum_client.tokens import Token

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

    from kvorum_client.observer import Observer

ENDPOINT = "embedded:1"
"""What the client calls the node; nothing listens there."""


class EmbeddedNode(Protocol):
    """`kvorum.app.embedded.EmbeddedNode`, as far as the client needs it."""

    async def connect(
        self, protocol_factory: Callable[[], asyncio.Protocol], host: str, port: int
    ) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
        """Open a connection to it."""
        ...

    async def close(self) -> None:
        """Leave it; the last one who does stops it."""
        ...


def open_embedded(directory: str | None) -> EmbeddedNode:
    """
    Start the node of a directory, or join it if this process has opened it already; None keeps it in memory.

    Raises:
        ImportError: Only the client is installed.
        DatabaseInUseError: Another process uses the directory.
        KvorumError: It cannot be opened; the text says why.
    """
    if beside_gevent.is_patched():
        msg = (
            "gevent has patched the threads that a database in this process needs: start kvorum serve, and connect to "
            "kvorum://localhost"
        )
        raise KvorumError(msg)
    try:
        # By name: the client can be installed without the service.
        module = import_module("kvorum.app.embedded")
    except ModuleNotFoundError as error:
        msg = f"a database in this process needs the whole of kvorum ({error}): pip install '.[server]' in the clone"
        raise ImportError(msg) from error
    try:
        return cast("EmbeddedNode", module.open_embedded(directory))
    except module.DirectoryInUseError as error:
        msg = (
            f"process {error.holder} has opened {directory}. For several processes, start a server on it with "
            f"KVORUM_DATABASE__BASE_PATH={directory} kvorum serve, and connect to kvorum://localhost"
        )
        raise DatabaseInUseError(msg) from None
    except module.KvorumError as error:  # also of a full or broken disk
        raise KvorumError(str(error)) from None


class EmbeddedClient(KvorumClient):
    """A client of one embedded node, which ends with it."""

    def __init__(self, node: EmbeddedNode, *, timeout_s: float, observer: Observer | None = None) -> None:
        super().__init__([ENDPOINT], timeout_s=timeout_s, connector=node.connect, token=Token(), observer=observer)
        self._node = node

    async def close(self) -> None:
        """Close the connections, then the node. Others in this process may share it, so it is left only once."""
        if not self._caller.closed:
            await super().close()
            await self._node.close()
