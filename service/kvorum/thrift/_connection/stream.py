"""The stream of one connection: its transport, with or without TLS, and the back-pressure in both directions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.security.handshakes import write as write_secured

if TYPE_CHECKING:
    import asyncio

    from kvorum.security.handshakes import Secured

UNSENT_BYTES_MAX: Final = 32 * 1024
"""A write buffer with more blocks the stream. Less is counted in no budget, and there may be 10,000 clients."""


class Stream:
    """Without a transport, before `attach` and after `detach`, a stream ignores writes and pauses."""

    __slots__ = ("_socket", "is_blocked", "is_draining", "is_paused", "secured", "transport")

    _socket: asyncio.Transport
    """The transport below TLS. Back-pressure acts there, because a paused TLS layer reads on and keeps the bytes."""

    def __init__(self, secured: Secured | None = None) -> None:
        self.secured = secured
        """None on a connection without TLS."""
        self.transport: asyncio.Transport | None = None
        self.is_paused = False
        """Back-pressure on the client: the server does not read."""
        self.is_blocked = False
        """Back-pressure from the client: it does not take its replies, so the server makes no further ones."""
        self.is_draining = False
        """The stream is closed or about to close, and further input is ignored. This never ends."""

    def attach(self, transport: asyncio.Transport) -> None:
        """Take the transport of a new connection."""
        self.transport = transport
        self._socket = transport if self.secured is None else self.secured.socket
        self._socket.set_write_buffer_limits(high=UNSENT_BYTES_MAX)

    def detach(self) -> asyncio.Transport | None:
        """Give the transport up, without closing it."""
        self.is_draining = True
        transport, self.transport = self.transport, None
        return transport

    def write(self, data: bytes) -> None:
        """Write bytes. The transport calls `Connection.pause_writing` from here if its buffer overflows."""
        if self.transport is None:
            return
        if self.secured is None:
            self.transport.write(data)
        else:
            write_secured(self.transport, data)

    def write_parts(self, parts: list[bytes]) -> None:
        """Write the parts of a large reply without joining them."""
        if self.transport is not None and self.secured is None:
            self.transport.writelines(parts)
        else:
            for part in parts:
                self.write(part)

    def unsent_bytes(self) -> int:
        """The written bytes that the kernel has not taken."""
        if self.transport is None:
            return 0
        size = self.transport.get_write_buffer_size()
        return size if self.secured is None else size + self._socket.get_write_buffer_size()

    def pause_reading(self) -> None:
        """Stop reading from the socket."""
        self.is_paused = True
        if self.transport is not None:
            self._socket.pause_reading()

    def resume_reading(self) -> None:
        """Read from the socket again."""
        self.is_paused = False
        if self.transport is not None and not self.transport.is_closing():
            self._socket.resume_reading()

    def close(self) -> None:
        """Close once the written bytes are sent."""
        if self.transport is not None:
            self.transport.close()
            if self.secured is not None:
                self._socket.resume_reading()  # the end of TLS takes an answer

    def abort(self) -> None:
        """Close at once."""
        self.is_draining = True
        if self.transport is not None:
            self.transport.abort()
