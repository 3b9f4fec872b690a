"""A small web server, to be a proxy or another site."""

import threading
from contextlib import contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


@contextmanager
def site(answer):
    """Gives its port. ``answer`` gives the status, the headers and the body for a request."""

    class Handler(BaseHTTPRequestHandler):
        def reply(self):
            status, headers, body = answer(self)
            self.send_response_only(status)
            for header in headers:
                self.send_header(*header)
            self.end_headers()
            self.wfile.write(body)

        do_GET = do_POST = reply  # noqa: N815

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=partial(server.serve_forever, 0.05)).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()
