"""What a port-forward does."""

from __future__ import annotations

import select
import socket
import socketserver
import threading
from contextlib import contextmanager, suppress


@contextmanager
def tunnel(port):
    """Passes bytes on to a port, as a port-forward does; gives its own port, and all that callers have sent."""
    heard = bytearray()

    class Relay(socketserver.BaseRequestHandler):
        def handle(self):
            outer = self.request
            with socket.create_connection(("127.0.0.1", port)) as inner, suppress(OSError):
                while data := (side := select.select([outer, inner], [], [])[0][0]).recv(65536):
                    heard.extend(data if side is outer else b"")
                    (inner if side is outer else outer).sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server.server_address[1], heard
        finally:
            server.shutdown()
            thread.join()
