"""
Limits the bytes that one HTTP connection may send.

aiohttp would keep 32 requests of a megabyte each for every connection. Ours are small, so a connection that has sent
many bytes is asked to end with its next answer, and is cut off if it goes on.
"""

from __future__ import annotations

from typing import Final

from aiohttp import web

KEEP_ALIVE_BYTES_MAX: Final = 16 * 1024
"""After so many, answers say ``Connection: close``. Prometheus then connects again, about every 50 requests."""

CONNECTION_BYTES_MAX: Final = 96 * 1024

HEADERS_MAX: Final = 48
"""Of one request; a browser behind a proxy sends about thirty."""


class MeteredConnection(web.RequestHandler):
    """An HTTP connection that is asked to end once it has sent many bytes, and is cut off if it goes on."""

    _received = 0

    def data_received(self, data: bytes) -> None:
        """Take bytes, unless they are too many."""
        self._received += len(data)
        if self._received <= CONNECTION_BYTES_MAX:
            super().data_received(data)
        elif self.transport is not None:
            self.transport.abort()

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        """Send an answer."""
        if self._received > KEEP_ALIVE_BYTES_MAX:
            resp.force_close()
        return await super().finish_response(request, resp, start_time)
