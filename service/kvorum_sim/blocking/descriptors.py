"""What a `Line` needs of the system, on simulated TCP: a socket with a second descriptor, a selector, and `poll`."""

from __future__ import annotations

import asyncio
import errno
import select
import selectors
import socket
from typing import TYPE_CHECKING, cast

from kvorum_sim.blocking.threads import block

if TYPE_CHECKING:
    from collections.abc import Callable


class Selector:
    """The sockets of one blocking program, as its loop watches them."""

    def __init__(self) -> None:
        self._sockets: dict[int, Socket] = {}

    def add(self, new: Socket) -> int:
        """Give a socket its number."""
        number = len(self._sockets)
        self._sockets[number] = new
        return number

    def get_map(self) -> dict[int, Socket]:
        """The sockets that the loop watches."""
        return {number: each for number, each in self._sockets.items() if each.is_watched}

    def unregister(self, number: int) -> selectors.SelectorKey:
        """From now on the loop notices nothing on this socket, not even its end."""
        self._sockets[number].is_watched = False
        return selectors.SelectorKey(number, number, selectors.EVENT_READ, None)

    def register(self, number: int, *_: object) -> None:
        """Undo `unregister`."""
        self._sockets[number].watch()


class Socket(asyncio.Protocol, asyncio.Transport):
    """
    Stands between a `sockets.End` and the client's protocol, and keeps what arrives while the loop does not watch.

    It is also its own second descriptor. It takes a request of any size at once.
    """

    family = socket.AF_UNSPEC
    _end: asyncio.Transport

    def __init__(self, selector: Selector, protocol: asyncio.Protocol) -> None:
        asyncio.Transport.__init__(self, {"socket": self})
        self.protocol = protocol
        self.is_watched = True
        self.on_readable: Callable[[], object] = lambda: None
        self._loop = asyncio.get_running_loop()
        self._number = selector.add(self)
        self._unread = b""
        self._has_ended = self._is_end_told = False
        self._error: Exception | None = None

    def watch(self) -> None:
        """In its next turn, the loop finds what has arrived."""
        self.is_watched = True
        self._loop.call_soon(self._pass_on)

    def _pass_on(self) -> None:
        if self.is_readable:
            self.on_readable()
        if self.is_watched and self._unread:
            self.protocol.data_received(self.recv(len(self._unread)))
        if self.is_watched and self._has_ended and not self._is_end_told:
            self._number, self._is_end_told = -1, True
            self.protocol.connection_lost(self._error)

    # --- the protocol of the simulated connection ---

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """As asyncio's."""
        self._end = cast("asyncio.Transport", transport)
        self.protocol.connection_made(self)

    def data_received(self, data: bytes) -> None:
        """As asyncio's."""
        self._unread += data
        self._pass_on()

    def connection_lost(self, exc: Exception | None) -> None:
        """As asyncio's."""
        self._has_ended, self._error = True, exc
        self._pass_on()

    # --- the transport of the client ---

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """As asyncio's."""
        self._end.write(data)

    def is_closing(self) -> bool:
        """As asyncio's."""
        return self._number < 0

    def abort(self) -> None:
        """As asyncio's."""
        self._number, self._unread = -1, b""
        self._end.abort()
        self.watch()

    # --- the socket of a line ---

    @property
    def is_readable(self) -> bool:
        """Whether `recv` has bytes, or the end."""
        return bool(self._unread) or self._has_ended

    def fileno(self) -> int:
        """Negative once the loop has closed its descriptor."""
        return self._number

    def dup(self) -> Socket:
        """The second descriptor."""
        return self

    def close(self) -> None:
        """Closing the second descriptor leaves the connection open."""

    def shutdown(self, _how: int) -> None:
        """End the connection for both descriptors."""
        self._end.abort()

    def send(self, data: bytes, _flags: int) -> int:
        """As the system's."""
        if self._error is not None:
            raise self._error
        self._end.write(data)
        return len(data)

    def recv(self, size: int) -> bytes:
        """As the system's, on a socket that does not block."""
        if not self.is_readable:
            raise BlockingIOError(errno.EAGAIN, "nothing has arrived")
        if not self._unread and self._error is not None:
            raise self._error
        data, self._unread = self._unread[:size], self._unread[size:]
        return data


class Poller:
    """What `select.poll` gives. It waits for any number of sockets to become readable."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._sockets: list[Socket] = []

    def register(self, watched: Socket, events: int) -> None:
        """As the system's."""
        assert events == select.POLLIN, "a simulated socket is always writable"
        self._sockets.append(watched)

    def poll(self, timeout_ms: float) -> list[tuple[int, int]]:
        """As the system's."""
        if timeout_ms and not self._events():
            woken = self._loop.create_future()
            timer = self._loop.call_later(timeout_ms / 1000, woken.cancel)
            for each in self._sockets:
                each.on_readable = woken.cancel  # unlike `set_result`, this may be called again
            block(woken)
            timer.cancel()
        return self._events()

    def _events(self) -> list[tuple[int, int]]:
        return [(each.fileno(), select.POLLIN) for each in self._sockets if each.is_readable]
