"""
Serves metrics, health and status over HTTP, on a port of its own, so that they work when the client port does not.

``/livez``: the event loop runs. It checks nothing else, because a restart would repair nothing else. ``/readyz``: every
named check holds; ``?verbose`` lists them. ``/metrics``: Prometheus text. ``/status``: JSON. ``/``: the status as a
page. ``/state-hash``: hash of the data at an applied index, to compare replicas. ``/admin/...`` and ``/snapshot``: see
`admin`. A Unix socket serves the same, for callers that must prove to be on this machine: see `callers`.
"""

from __future__ import annotations

import asyncio
import errno
import html
import json
import logging
from typing import TYPE_CHECKING, Any

import structlog

from kvorum.config.endpoints import local_socket
from kvorum.config.listening import WILDCARDS, listening_sockets
from kvorum.config.ports import http_port_error
from kvorum.core.errors import StartupError, StorageFailedError
from kvorum.observe.admin import AdminRoutes
from kvorum.observe.callers import Callers
from kvorum.observe.crowding import least_needed, noting
from kvorum.observe.long_answers import answer_long
from kvorum.observe.metrics import CONTENT_TYPE

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    from aiohttp import web

    from kvorum.observe.admin import AdminOperations

    Accept = Callable[[], asyncio.Protocol]
    Pages = Callable[[web.Application], None]

_STOP_SECONDS = 1.0

_INDEX_DIGITS_MAX = 20
"""Of a log index, which has 64 bits."""

_IDLE_SECONDS = 30.0
"""A connection without a complete request for this long is closed; Prometheus asks more often."""

_BACKLOG = 32
"""Connections that may be accepted in one turn of the loop."""


def _quiet_logger() -> logging.Logger:
    """A logger for errors of this node. Clients that send invalid HTTP get an answer, but must not fill the log."""
    from aiohttp.http_exceptions import HttpProcessingError  # noqa: PLC0415  # see `ObserveServer`

    def is_ours(record: logging.LogRecord) -> bool:
        return not (record.exc_info and isinstance(record.exc_info[1], HttpProcessingError))

    logger = logging.getLogger("kvorum.http")
    logger.filters = [is_ours]
    return logger


class ObserveServer:
    """
    The HTTP server of one node. It gets its answers from functions, and knows no other room.

    aiohttp is imported by `start`, so that a node without this port does not pay for it.
    """

    def __init__(
        self,
        hosts: Sequence[str],
        port: int,
        *,
        metrics: Callable[[], bytes],
        live: Callable[[], bool],
        ready: Callable[[], Sequence[tuple[str, bool]]],
        status: Callable[[], Mapping[str, Any]],
        started: Callable[[], bool] = lambda: True,
        state_hash: Callable[[int | None], Awaitable[tuple[int, str] | None]] | None = None,
        hash_progress: Callable[[], Mapping[str, object]] = dict,
        admin: AdminOperations | None = None,
        callers: Callers | None = None,
        connections_max: int = 256,
        entrance: Callable[[Accept], Accept] = lambda accept: accept,
        pages: Pages | None = None,
    ) -> None:
        """
        Store the functions that give the answers.

        Args:
            hosts: The addresses to listen on.
            port: 0 for any free one, see `port` afterwards.
            metrics: Prometheus text.
            live: False answers 503 on ``/livez``.
            ready: Named checks; all must hold.
            status: Plain values, and lists of dictionaries for tables.
            started: False answers 503 on ``/startupz``.
            state_hash: Takes an applied index (None: the current one); returns it with the hash of the state, or None
                if the node is not there.
            hash_progress: How far the hash under way is, as JSON values.
            admin: Carries out requests of operators; None: their paths do not exist.
            callers: Who may do more than list the members; None: only the machine itself.
            connections_max: With more, a new connection replaces another one (`crowding`).
            entrance: Stands before what makes the protocols of new connections: for TLS.
            pages: Adds further routes.
        """
        self.port = port
        self._hosts = hosts
        self._metrics = metrics
        self.more_metrics: Callable[[], Awaitable[bytes]] | None = None
        """Prometheus text that takes more than one turn of the loop to make."""
        self._live = live
        self._ready = ready
        self._status = status
        self._started = started
        self._state_hash = state_hash
        self._hash_progress = hash_progress
        self._admin = None if admin is None else AdminRoutes(admin, callers or Callers())
        self._connections_max = connections_max
        self._busy: set[web.RequestHandler] = set()
        self._entrance = entrance
        self._pages = pages
        self._runner: web.AppRunner | None = None
        self._listeners: list[asyncio.Server] = []

    async def start(self) -> None:
        """
        Listen.

        Raises:
            StartupError: The port cannot be opened, most often because another process uses it.
        """
        from aiohttp import web  # noqa: PLC0415  # see the class

        application = web.Application(middlewares=[noting(self._busy)])
        for path, answer in (
            ("/metrics", self._answer_metrics),
            ("/livez", self._answer_live),
            ("/readyz", self._answer_ready),
            ("/startupz", self._answer_started),
            ("/status", self._answer_status),
            ("/", self._answer_page),
        ):
            application.router.add_get(path, answer)
        if self._state_hash is not None:
            application.router.add_get("/state-hash", self._answer_state_hash)
        if self._admin is not None:
            self._admin.add_to(application)
        if self._pages is not None:
            self._pages(application)
        runner = web.AppRunner(application, handle_signals=False, shutdown_timeout=_STOP_SECONDS)
        await runner.setup()
        self._runner = runner
        try:
            await self._listen(self._entrance(self._acceptor(runner)))
        except StartupError:
            await self.stop()
            raise
        except OSError as error:
            await self.stop()
            raise http_port_error(self.port, error) from error

    async def _listen(self, accept: Accept) -> None:
        loop = asyncio.get_running_loop()
        addresses: list[str] = []
        for listener in listening_sockets(self._hosts, self.port, _BACKLOG):
            address, self.port, *_ = listener.getsockname()
            addresses.append(address)
            self._listeners.append(await loop.create_server(accept, sock=listener, backlog=_BACKLOG))
        names = [local_socket(self.port, address) for address in addresses if address not in WILDCARDS]
        if any(address in (*WILDCARDS, "127.0.0.1") for address in addresses):
            names.append(local_socket(self.port))
        try:
            for name in names:
                self._listeners.append(await loop.create_unix_server(accept, name, backlog=_BACKLOG))
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                raise  # commands would talk to whoever has it
            text = "no Unix socket: on a closed cluster, commands on this machine need a token too"
            structlog.get_logger("kvorum.app").warning(text, reason=str(error))

    def _acceptor(self, runner: web.AppRunner) -> Accept:
        from kvorum.observe.metering import HEADERS_MAX, MeteredConnection  # noqa: PLC0415  # it imports aiohttp

        loop, logger = asyncio.get_running_loop(), _quiet_logger()
        server = runner.server
        assert server is not None

        def accept() -> asyncio.Protocol:
            there = server.connections
            kept = self._admin.downloads if self._admin is not None else ()
            excess = len(there) + 1 - self._connections_max
            for connection in least_needed(there, excess, busy=self._busy, kept=kept):
                transport = connection.transport
                connection.force_close()
                if transport is not None:
                    transport.abort()  # closing would wait for a client that does not read
            return MeteredConnection(
                server,
                loop=loop,
                logger=logger,
                access_log=None,  # type: ignore[arg-type]  # the documented way to have none
                keepalive_timeout=_IDLE_SECONDS,
                max_headers=HEADERS_MAX,
                auto_decompress=False,
            )

        return accept

    async def stop(self) -> None:
        """Close the port; requests in progress get a second."""
        while self._listeners:
            self._listeners.pop().close()
        if self._runner is not None:
            runner, self._runner = self._runner, None
            await runner.cleanup()

    async def _answer_metrics(self, _request: web.Request) -> web.Response:
        more = b"" if self.more_metrics is None else await self.more_metrics()
        return _response(self._metrics() + more, 200, CONTENT_TYPE)

    async def _answer_live(self, _request: web.Request) -> web.Response:
        return _text("ok\n", 200) if self._live() else _text("the event loop does not run\n", 503)

    async def _answer_started(self, _request: web.Request) -> web.Response:
        return _text("started\n", 200) if self._started() else _text("starting\n", 503)

    async def _answer_ready(self, request: web.Request) -> web.Response:
        checks = list(self._ready())
        held = all(ok for _, ok in checks)
        if held and "verbose" not in request.query:
            return _text("ok\n", 200)
        lines = [f"[{'+' if ok else '-'}]{name} {'ok' if ok else 'failed'}\n" for name, ok in checks]
        lines.append("ready\n" if held else "not ready\n")
        return _text("".join(lines), 200 if held else 503)

    async def _answer_status(self, _request: web.Request) -> web.Response:
        body = json.dumps(self._status(), default=str, indent=2) + "\n"
        return _response(body.encode(), 200, "application/json; charset=utf-8")

    async def _answer_state_hash(self, request: web.Request) -> web.StreamResponse:
        return await answer_long(request, self._hash(request), self._hash_progress)

    async def _hash(self, request: web.Request) -> web.Response:
        assert self._state_hash is not None
        asked = request.query.get("at")
        if asked is not None and not (asked.isascii() and asked.isdigit() and len(asked) <= _INDEX_DIGITS_MAX):
            return _text("at must be the index of a log entry\n", 400)
        try:
            found = await self._state_hash(None if asked is None else int(asked))
        except StorageFailedError:
            return _text("its store is damaged; kvorum status says what to do\n", 500)
        if found is None:
            return _text(
                "this node is not at that index, or busy with other hashes; ask again with a later index\n", 409
            )
        body = json.dumps({"applied_index": found[0], "hash": found[1]}) + "\n"
        return _response(body.encode(), 200, "application/json; charset=utf-8")

    async def _answer_page(self, _request: web.Request) -> web.Response:
        return _response(status_page(self._status(), list(self._ready())).encode(), 200, "text/html; charset=utf-8")


def _response(body: bytes, status: int, content_type: str) -> web.Response:
    from aiohttp import web  # noqa: PLC0415  # already loaded by `start`

    headers = {"Content-Type": content_type, "Cache-Control": "no-store", "X-Content-Type-Options": "nosniff"}
    return web.Response(body=body, status=status, headers=headers)


def _text(body: str, status: int) -> web.Response:
    return _response(body.encode(), status, "text/plain; charset=utf-8")


_PAGE = """\
<!doctype html>
<html lang="en"><head><meta charset="utf-8"><meta http-equiv="refresh" content="2"><title>{title}</title>
<style>
body {{ font: 15px/1.5 system-ui, sans-serif; max-width: 60rem; margin: 2rem auto; padding: 0 1rem; color: #1c2330 }}
table {{ border-collapse: collapse; margin: 0 0 1.5rem }}
td, th {{ text-align: left; padding: .2rem 1rem .2rem 0; border-bottom: 1px solid #dde2ea; vertical-align: top }}
</style></head><body><h1>{title}</h1>
<p><b>{verdict}</b> &middot; <a href="console/">console</a> &middot; <a href="/readyz?verbose">checks</a>
&middot; <a href="/metrics">metrics</a> &middot; <a href="/status">status as JSON</a></p>
{tables}</body></html>
"""


def status_page(status: Mapping[str, Any], checks: Sequence[tuple[str, bool]]) -> str:
    """The status as HTML: a table of plain values, then one table for each list."""
    failed = [name for name, ok in checks if not ok]
    plain = {key: value for key, value in status.items() if not _is_rows(value) and not isinstance(value, dict)}
    tables = [_table([("", "")], [[key, value] for key, value in plain.items()])] if plain else []
    for key, rows in status.items():
        if _is_rows(rows):
            columns = list(dict.fromkeys(column for row in rows for column in row))
            heads = [(column, column) for column in columns]
            tables.append(f"<h2>{_cell(key)}</h2>")
            tables.append(_table(heads, [[row.get(column) for column in columns] for row in rows]))
    title = f"kvorum node {_cell(status['node_id'])}" if "node_id" in status else "kvorum"
    verdict = "ready" if not failed else f"not ready: {_cell(', '.join(failed))}"
    return _PAGE.format(title=title, verdict=verdict, tables="\n".join(tables))


def _is_rows(value: object) -> bool:
    return isinstance(value, list | tuple) and bool(value) and all(isinstance(row, dict) for row in value)


def _cell(value: object) -> str:
    return html.escape("–" if value is None else str(value))


def _table(heads: Sequence[tuple[str, str]], rows: Sequence[Sequence[object]]) -> str:
    head = "".join(f"<th>{_cell(name)}</th>" for name, _ in heads if name)
    body = "".join(f"<tr>{''.join(f'<td>{_cell(value)}</td>' for value in row)}</tr>" for row in rows)
    return f"<table>{f'<tr>{head}</tr>' if head else ''}{body}</table>"
