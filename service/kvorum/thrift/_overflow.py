"""
Connections for which the table has no room. None of their calls is done.

A client whose first call asks for it hears why. Any other client would take an answer for a working connection, so its
connection is closed without one.
"""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING, Final, cast

from kvorum.core.errors import ErrorCode
from kvorum.security import handshakes
from kvorum.thrift.protocol.codec import encode_reply

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.thrift.routes import Routes
    from kvorum.thrift.settings import ThriftSettings

WAIT_S: Final = 2.0
"""How long a client has to ask, and to read the answer."""

WAITING_MIN: Final = 4
TABLE_PARTS: Final = 64
"""Each waiting connection takes a descriptor. So only one may wait for so many places of the table."""

HANDSHAKES_PER_S: Final = 50
"""Refused clients keep dialling, and each TLS handshake takes a millisecond from the clients that are served."""


class Overflow:
    """The refused connections of one port."""

    def __init__(self, settings: ThriftSettings, routes: Routes, clock: Callable[[], float]) -> None:
        self._routes, self._clock = routes, clock
        self._waiting_max = max(WAITING_MIN, settings.connections_max // TABLE_PARTS)
        self._waiting: dict[asyncio.Transport, asyncio.TimerHandle] = {}
        """Oldest first, each with the timer that closes it."""
        self._second_ends_at, self._handshakes = -math.inf, 0
        self._why = (
            f"the node has reached its limit of {settings.connections_max:,} connections; "
            f"close some, or raise its {settings.connections_set_by}"
        )

    def protocol(self, tls: handshakes.Handshakes | None = None) -> asyncio.Protocol:
        """The protocol of one refused connection. With ``tls``, the connection may begin with a handshake."""
        return _Refused(self, tls)

    def hold(self, transport: asyncio.Transport) -> None:
        """Keep a connection for `WAIT_S`; the oldest one may have to leave."""
        if len(self._waiting) >= self._waiting_max:
            self._close(next(iter(self._waiting)))
        self._waiting[transport] = asyncio.get_running_loop().call_later(WAIT_S, self._close, transport)

    def forget(self, transport: asyncio.Transport) -> None:
        """A connection has ended, or has another owner."""
        if timer := self._waiting.pop(transport, None):
            timer.cancel()

    def answer(self, transport: asyncio.Transport, data: bytes, tls: handshakes.Handshakes | None) -> None:
        """Act on the first bytes of a connection."""
        if data[0] == handshakes.START and tls is not None and self._may_shake_hands():
            self.forget(transport)
            tls.begin(transport, data, lambda above, secured: tls.adopt(above, secured, self.protocol()))
        elif reply := self._reply_to(data):
            transport.write(reply)  # the client closes: a reset from here could overtake the reply
        else:
            self._close(transport)

    def stop(self) -> None:
        """Close all."""
        for transport in list(self._waiting):
            self._close(transport)

    def _reply_to(self, data: bytes) -> bytes | None:
        call = self._routes.read(data, 0)
        if call is None:
            return None
        route, (_, seqid, request) = call
        if route.method.name != "getStatus" or not request.hears_refusal:
            return None
        fields = {"success": False, "error": self._why, "error_code": ErrorCode.UNAVAILABLE, "turned_away": True}
        return encode_reply("getStatus", seqid, fields)

    def _may_shake_hands(self) -> bool:
        now = self._clock()
        if now >= self._second_ends_at:
            self._second_ends_at, self._handshakes = now + 1, 0
        self._handshakes += 1
        return self._handshakes <= HANDSHAKES_PER_S

    def _close(self, transport: asyncio.Transport) -> None:
        self.forget(transport)
        transport.abort()


class _Refused(asyncio.Protocol):
    """Passes the first bytes on, and drops the rest."""

    _transport: asyncio.Transport
    _has_spoken = False

    def __init__(self, overflow: Overflow, tls: handshakes.Handshakes | None) -> None:
        self._overflow, self._tls = overflow, tls

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._overflow.hold(self._transport)

    def data_received(self, data: bytes) -> None:
        if not self._has_spoken:
            self._has_spoken = True
            self._overflow.answer(self._transport, data, self._tls)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - a reset is a way to leave
        self._overflow.forget(self._transport)
