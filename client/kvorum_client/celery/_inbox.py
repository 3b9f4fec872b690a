"""Carries messages from the client's event loop to the program's, which waits for a socket."""

from __future__ import annotations

import _socket  # not gevent's, which belongs to one thread
import contextlib
import selectors
from collections import deque


class Inbox:
    """Each item has a queue, a delivery tag (none after a fan-out) and a body."""

    def __init__(self) -> None:
        self.items: deque[tuple[str, str, bytes | None]] = deque()
        self.error: Exception | None = None
        self.listening = False
        """Whether the program waits for a message. It does not while the solo pool runs a task."""
        self.reader, self._writer = _socket.socketpair()
        self.reader.setblocking(False)
        self._writer.setblocking(False)

    def put(self, *items: tuple[str, str, bytes | None]) -> None:
        """Add items."""
        self.items.extend(items)
        if items:
            self._ring()

    def fail(self, error: Exception) -> None:
        """Have the program raise an error."""
        self.error = error
        self._ring()

    def _ring(self) -> None:
        with contextlib.suppress(OSError):
            self._writer.send(b".")

    def take(self) -> tuple[str, str, bytes | None] | None:
        """The next item, if any. The socket stays readable while there are more."""
        item = self.items.popleft() if self.items else None
        if not self.items:
            with contextlib.suppress(BlockingIOError):
                self.reader.recv(4096)
            if self.items or self.error:
                self._ring()
        return item

    def wait(self, seconds: float) -> bool:
        """Wait until the socket is readable; False if it is not."""
        with selectors.DefaultSelector() as selector:
            selector.register(self.reader, selectors.EVENT_READ)
            return bool(selector.select(seconds))

    def close(self) -> None:
        """Close the sockets."""
        self.reader.close()
        self._writer.close()
