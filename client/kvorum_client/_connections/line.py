"""
A connection that the event loop has lent out: one thread at a time sends a request on it and waits for the reply.

A line knows nothing of failures. If the reply is late or strange, the loop takes the connection back with the call in
flight, and goes on as if it had sent that itself.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import select
import socket
import ssl
import weakref
from typing import TYPE_CHECKING, Any, Final, Protocol

from kvorum_client._base import times
from kvorum_client._base.interrupts import pass_on
from kvorum_client._connections.wire import MessageScanner
from kvorum_client.errors import KvorumError
from kvorum_idl.clock import monotonic

if TYPE_CHECKING:
    import selectors
    from collections.abc import Callable

    from kvorum_client._connections.connection import Connection

PATIENCE_S: Final = times.USUAL_REPLY_S
"""How long a thread waits for a reply before the loop does; a node that hangs is noticed this much later."""

LEND_S: Final = times.QUESTION_S
"""Idle lines go back to the loop as often as a node is probed. The loop then notices when a node hangs up."""

SEND_S: Final = times.QUESTION_S
"""For a request that the kernel does not take at once."""

STUCK_S: Final = LEND_S + 2 * SEND_S
"""A line whose reply is overdue for so long is in no call. The traceback of an interrupt may hold it for ever."""

_READ_BYTES: Final = 64 * 1024
_NO_SIGNAL: Final[int] = getattr(socket, "MSG_NOSIGNAL", 0)


class ReplyReader(Protocol):
    """What a line needs of a `wire.Method`."""

    def take(self, data: bytes, sequence: int, /) -> Any:
        """The reply if these bytes are exactly that, in its usual form; else None."""
        ...

    def decode(self, message: bytes, sequence: int, /) -> Any:
        """The reply in one whole message."""
        ...


class Line:
    """A connection that is lent to blocking threads, for one call at a time. It is made and ended on the loop."""

    def __init__(
        self,
        connection: Connection,
        selector: selectors.BaseSelector,
        loop: asyncio.AbstractEventLoop,
        on_end: Callable[[], None],
    ) -> None:
        """Take the socket of an idle connection away from the loop; raises OSError if there is no descriptor left."""
        self.connection = connection
        self._selector = selector
        self.loop = loop
        self.lent_at = loop.time()
        self._on_end = on_end
        self._tls: Any = connection.extra_info("ssl_object")
        self._original = connection.extra_info("socket")
        # A descriptor of its own: the loop may close the other one at any time, and its number may be used again.
        self.socket = self._original.dup()
        self._watched = selector.unregister(self._original.fileno())
        poller = select.poll()
        poller.register(self.socket, select.POLLIN)
        self._poll = poller.poll
        self._scanner = MessageScanner()
        self._process = os.getpid()
        self._broken = self._ended = False
        self.received: bytes | bytearray = b""
        """What has come of the reply to the latest request."""
        connection.lent = True

    def is_quiet(self) -> bool:
        """False if the node has hung up, or sent something, while nobody listened."""
        return not self._poll(0)

    def exchange(
        self, method: ReplyReader, sequence: int, request: bytes, meanwhile: Callable[[], None] | None = None
    ) -> Any:
        """Send a request; gives its reply, or None if that is not there in time, or anything else is."""
        self.received = b""
        until, left_s = monotonic() + PATIENCE_S, PATIENCE_S
        try:
            try:
                self.send(request)
            finally:
                if meanwhile is not None:
                    meanwhile()
            while left_s > 0 and self._poll(left_s * 1000) and (data := self.socket.recv(_READ_BYTES)):
                if self._tls is not None:
                    data = self._decrypted(data)
                if not self.received:
                    self.received = data
                    if (reply := method.take(data, sequence)) is not None:
                        return reply
                    self.received = bytearray()
                self.received += data
                if end := self._scanner.find_end(self.received, 0):
                    return self._only_reply(method, sequence, end)
                left_s = until - monotonic()
        except (OSError, KvorumError, UnicodeError) as problem:
            pass_on(problem)
            self._broken |= not isinstance(problem, BlockingIOError | KvorumError | UnicodeError)
        return None

    def _only_reply(self, method: ReplyReader, sequence: int, end: int) -> Any:
        return method.decode(bytes(self.received), sequence) if end == len(self.received) else None

    def receive(self, patience_s: float) -> bytes:
        """What comes first after a `send`. A short reply comes whole."""
        try:
            data = self.socket.recv(_READ_BYTES) if self._poll(patience_s * 1000) else b""
            self.received = data = data if self._tls is None else self._decrypted(data)
        except OSError as problem:
            pass_on(problem)
            self._broken, self.received = True, b""
            return b""
        return data

    def send(self, data: bytes) -> None:
        """Send a request, or raise OSError."""
        if self._tls is not None:
            self._tls.write(data)
            data = self._tls.outgoing.read()
        self._broken = True
        sent = self.socket.send(data, _NO_SIGNAL)
        while sent < len(data):
            writable = select.poll()
            writable.register(self.socket, select.POLLOUT)
            writable.poll(SEND_S * 1000)
            sent += self.socket.send(data[sent:], _NO_SIGNAL)
        self._broken = False

    def _decrypted(self, data: bytes) -> bytes:
        tls, parts = self._tls, []
        tls.incoming.write(data)
        try:
            while part := tls.read(_READ_BYTES):
                parts.append(part)
            self._broken = True  # the node has ended TLS
        except ssl.SSLWantReadError:
            pass
        return b"".join(parts)

    def end(self, *, idle: bool = False) -> None:
        """Have the loop watch the connection again; one that is ``idle`` and not quiet takes no further call."""
        if self._ended:
            return
        self._ended = True
        connection = self.connection
        broken = self._broken or connection.retired or self._original.fileno() < 0 or (idle and not self.is_quiet())
        self.socket.close()
        connection.lent = False
        if broken:
            connection.abort()
        else:
            self._selector.register(self._watched.fileobj, self._watched.events, self._watched.data)
        self._on_end()

    def drop(self) -> None:
        """Give it up with its connection, unless the loop has taken it back: its thread was interrupted."""
        if self._ended:
            return
        self._broken = True
        if self._process == os.getpid():
            with contextlib.suppress(RuntimeError):  # the loop is closed
                self.loop.call_soon_threadsafe(self.end)
                return
        self.socket.close()


class Lines:
    """The lines to one node. `take` and `give_back` are for any thread, the rest for the loop."""

    def __init__(self, wake: Callable[[], None]) -> None:
        self._wake = wake
        self.idle: list[Line] = []
        self.wanted = 0
        """Calls on the loop that wait for a connection; they come first."""
        self._lent: dict[Connection, tuple[weakref.ref[Line], socket.socket]] = {}
        """A thread that is interrupted may lose its line; a finalizer would swallow the next interrupt."""
        self._timer: asyncio.TimerHandle | None = None

    def take(self) -> Line | None:
        """An idle line, which the caller must give back, end or drop."""
        try:
            return None if self.wanted else self.idle.pop()
        except IndexError:
            return None

    def give_back(self, line: Line) -> None:
        """Let the next caller have it."""
        self.idle.append(line)
        if self.wanted:
            line.loop.call_soon_threadsafe(self._wake)

    def lend(self, connection: Connection, selector: selectors.BaseSelector) -> None:
        """Make a line of an idle connection, if there is a descriptor for it."""
        loop, raw = asyncio.get_running_loop(), connection.extra_info("socket")
        if raw is None or raw.fileno() < 0 or raw.fileno() not in selector.get_map():
            return  # the loop has seen its end, and will tell it in a moment
        with contextlib.suppress(OSError):
            line = Line(connection, selector, loop, self._wake)
            loop.call_soon(self.give_back, line)  # not at once: the loop may have found it readable in this very turn
            self._lent[connection] = weakref.ref(line), line.socket
            self._timer = self._timer or loop.call_later(LEND_S, self._recall_all)

    def _end_lost(self) -> bool:
        """Give up the connections of lines that nobody has any more; False if there are none."""
        lost = [connection for connection, (line, _) in self._lent.items() if connection.lent and line() is None]
        for connection in lost:
            self._lent[connection][1].close()
            connection.lent = False
            connection.abort()
        self._lent = {connection: loan for connection, loan in self._lent.items() if connection.lent}
        return bool(lost)

    def recall(self) -> bool:
        """End one idle line, or those that were lost; False if there is none."""
        try:
            line = self.idle.pop()
        except IndexError:
            return bool(self._lent) and self._end_lost()
        line.end(idle=True)
        return True

    def _abort_stuck(self) -> None:
        """Each line keeps its own descriptor: its thread may only be slow, and then repeats the call."""
        for connection, (loan, _) in self._lent.items():
            line = loan()
            if line is not None and line.loop.time() > max(line.lent_at, connection.heard_at) + PATIENCE_S + STUCK_S:
                connection.abort()

    def _recall_all(self) -> None:
        while self.recall():
            pass
        self._abort_stuck()
        self._timer = asyncio.get_running_loop().call_later(LEND_S, self._recall_all) if self._lent else None
