"""An HTTP proxy before an object store, which is slow, breaks connections and refuses as a test tells it to."""

from __future__ import annotations

import socket
import ssl
import struct
import threading
import time
from contextlib import closing
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

_PIECE = 64 * 1024


class Relay(BaseHTTPRequestHandler):
    """Passes requests on unchanged, so that their signatures hold. Tests override the first three methods."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def refusal(self):
        """The status with which this request is refused, or None."""

    def moves(self, size):
        """Called before each piece of a body, in either direction; False breaks the connection."""
        return True

    def answered(self):
        """Called once the store has answered; False breaks the connection."""
        return True

    def relay(self):
        body, size = bytearray(), int(self.headers.get("Content-Length", 0))
        while len(body) < size:
            if not (piece := self.rfile.read(min(size - len(body), _PIECE))) or not self.moves(len(piece)):
                return self.reset()
            body += piece
        if status := self.refusal():
            text = b"<Error><Code>Refused</Code><Message>the proxy refuses</Message></Error>"
            self.begin(status, [("Content-Length", len(text))])
            return self.wfile.write(b"" if self.command == "HEAD" else text)
        with closing(HTTPConnection(self.server.store)) as store:
            target = urlsplit(self.path)._replace(scheme="", netloc="").geturl()
            store.request(self.command, target, bytes(body) or None, dict(self.headers))
            answer = store.getresponse()
            if not self.answered():
                return self.reset()
            self.close_connection |= answer.chunked
            self.begin(answer.status, [each for each in answer.getheaders() if each[0] != "Transfer-Encoding"])
            while piece := answer.read(_PIECE):
                if not self.moves(len(piece)):
                    return self.reset()
                self.wfile.write(piece)
        return None

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = relay  # noqa: N815

    def begin(self, status, headers):
        self.send_response_only(status)
        for name, value in headers:
            self.send_header(name, str(value))
        self.end_headers()

    def reset(self):
        self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.close_connection = True

    def log_message(self, *_):
        pass


class Proxy(ThreadingHTTPServer):
    """Serves on a free port of this machine until it is closed; with certificates, over TLS."""

    def __init__(self, weed, relay=Relay, certificates=None):
        super().__init__(("127.0.0.1", 0), relay)
        if certificates:
            context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
            context.load_cert_chain(certificates.certificate, certificates.key)
            self.socket = context.wrap_socket(self.socket, server_side=True)
        self.store = urlsplit(weed.endpoint).netloc
        self.endpoint = f"{'https' if certificates else 'http'}://127.0.0.1:{self.server_port}"
        self.variables = weed.variables | dict.fromkeys(("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"), self.endpoint)
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def handle_error(self, *_):
        """Clients go away in the middle of a request."""

    def server_close(self):
        self.shutdown()
        super().server_close()


class Weather:
    """A link of a fixed rate, which breaks at fixed distances, and answers only 503 for a while when told to."""

    def __init__(self, bytes_per_s, break_every):
        self.moved = self.breaks = self.refusals = 0
        self._outage_at, self._outage_s, self._outage_ends = float("inf"), 0, 0
        lock, weather = threading.Lock(), self

        class Bad(Relay):
            def refusal(self):
                with lock:
                    # The outage counts from its first request, which a busy machine may send seconds later.
                    weather._outage_ends = min(weather._outage_ends, time.monotonic() + weather._outage_s)
                    refuses = time.monotonic() < weather._outage_ends
                    weather.refusals += refuses
                return 503 if refuses else None

            def moves(self, size):
                with lock:
                    time.sleep(size / bytes_per_s)
                    weather.moved += size
                    breaks = weather.moved % break_every < size
                    if weather.moved >= weather._outage_at:
                        weather._outage_at = weather._outage_ends = float("inf")
                        breaks = True
                    weather.breaks += breaks
                return not breaks

        self.relay = Bad

    def plan_outage(self, after_bytes, seconds):
        """Also starts the counts anew."""
        self.moved = self.breaks = self.refusals = 0
        self._outage_at, self._outage_s = after_bytes, seconds
