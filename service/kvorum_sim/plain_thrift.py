"""A client as the Thrift compiler makes it: one connection, and no deadline, identity or retry."""

from __future__ import annotations

import asyncio
import io
import struct
from typing import TYPE_CHECKING, Any, Final, cast

from thriftpy2.protocol.binary import TBinaryProtocol
from thriftpy2.thrift import TMessageType

import kvorum_idl

if TYPE_CHECKING:
    from kvorum.core.ids import NodeId
    from kvorum_sim.sockets import SimulatedSockets

IDL: Final[Any] = kvorum_idl.load()
_Protocol: Final[Any] = TBinaryProtocol
PATIENCE_S: Final = 12.0
"""Longer than a node may take for a call."""


class _Connection(asyncio.Protocol):
    """Carries one call."""

    transport: asyncio.Transport

    def __init__(self) -> None:
        self._received = b""
        self._news = asyncio.Event()
        self.is_lost = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        self._received += data
        self._news.set()

    def connection_lost(self, _: Exception | None) -> None:
        self.is_lost = True
        self._news.set()

    async def read_into(self, result: Any) -> None:
        while not self.is_lost:
            await self._news.wait()
            self._news.clear()
            protocol = _Protocol(io.BytesIO(self._received), decode_response=False)
            try:
                protocol.read_message_begin()
                protocol.read_struct(result)
            except struct.error:
                continue  # the reply has not come whole yet
            self._received = b""
            return
        raise ConnectionResetError


class PlainClient:
    """Stays with one node, and connects again after a failure."""

    def __init__(self, sockets: SimulatedSockets, place: str, node_id: NodeId) -> None:
        self._sockets, self._place, self._host = sockets, place, f"node-{node_id}"
        self._connection: _Connection | None = None

    async def call(self, method: str, **fields: object) -> Any:
        """The reply; None if none has come, so that a write may have taken effect."""
        arguments = getattr(IDL.TransactionalKV, f"{method}_args")()
        arguments.request = arguments.thrift_spec[1][2](**fields)
        protocol = _Protocol(message := io.BytesIO())
        protocol.write_message_begin(method, TMessageType.CALL, 0)
        protocol.write_struct(arguments)
        result = getattr(IDL.TransactionalKV, f"{method}_result")()
        try:
            async with asyncio.timeout(PATIENCE_S):
                connection = await self._connected()
                connection.transport.write(message.getvalue())
                await connection.read_into(result)
        except OSError:
            self.close()
            return None
        return result.success

    async def _connected(self) -> _Connection:
        if self._connection is None or self._connection.is_lost:
            _, made = await self._sockets.connect(self._place, _Connection, self._host, 9090)
            self._connection = cast("_Connection", made)
        return self._connection

    def close(self) -> None:
        """End the connection."""
        if self._connection is not None:
            self._connection.transport.abort()
            self._connection = None
