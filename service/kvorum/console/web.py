"""
The console's routes: its files, and ``api/NAME``, which takes and gives JSON by POST.

There are no cookies, and every request needs a header that no other site's page can send. A refusal that the page
expects has status 200 and a field ``error``, so that proxies pass it on as it is.
"""

from __future__ import annotations

import asyncio
import json
import threading
from importlib import import_module
from importlib.resources import files
from pathlib import PurePath
from typing import TYPE_CHECKING, Any, Final

from aiohttp import web

from kvorum.console.source import BUSY, STRANGER, RefusedError, Visitor

if TYPE_CHECKING:
    from kvorum.console.api import Api
    from kvorum.console.source import Source

HEADER: Final = "X-Kvorum-Console"
"""Its value is ``token=`` and the token, if there is one. Proxies use ``Authorization`` for logins of their own."""

BODY_BYTES_MAX: Final = 60 * 1024
"""With its headers, such a request fits into what a connection may send (`observe.metering`)."""
BODY_S: Final = 10.0
WAITING_MAX: Final = 64
STOP_S: Final = 2.0

_HEADERS: Final = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-store",
}
_TYPES: Final = {
    ".html": "text/html",
    ".js": "text/javascript",
    ".css": "text/css",
    ".svg": "image/svg+xml",
    ".txt": "text/plain",
}


def add_console(application: web.Application, source: Source, path: str = "") -> None:
    """Serve it below a path. Its own links are relative, so a proxy may put another path in front."""
    routes = _Routes(source)
    if path:
        moved = {"Location": f"{PurePath(path).name}/"}

        async def redirect(_request: web.Request) -> web.Response:
            return web.Response(status=302, headers=moved)

        application.router.add_get(path, redirect)
    application.router.add_get(f"{path}/{{name:[^/]*}}", routes.file)
    application.router.add_post(f"{path}/api/{{name}}", routes.ask)
    application.on_shutdown.append(routes.close)  # so that no request waits for a node that has stopped
    application.on_cleanup.append(routes.stop)


class _Routes:
    def __init__(self, source: Source) -> None:
        self._source = source
        self._files = {each.name: each for each in (files(__package__) / "assets").iterdir()}
        self._loop: asyncio.AbstractEventLoop | None = None
        self._api: Api | None = None
        self._waiting = 0

    async def file(self, request: web.Request) -> web.Response:
        name = request.match_info["name"] or "index.html"
        kind = _TYPES.get(PurePath(name).suffix)
        if name not in self._files or kind is None:
            raise web.HTTPNotFound
        return web.Response(body=self._files[name].read_bytes(), content_type=kind, charset="utf-8", headers=_HEADERS)

    async def ask(self, request: web.Request) -> web.Response:
        if HEADER not in request.headers or request.headers.get("Sec-Fetch-Site", "same-origin") != "same-origin":
            return web.Response(status=403, text="only the console's own page may ask this\n", headers=_HEADERS)
        visitor = Visitor(request.remote or "local", request.headers[HEADER].removeprefix("token=").strip())
        name = request.match_info["name"]
        try:
            arguments = await _arguments(request)  # first: a slow sender takes no place, and is judged as of now
            self._source.admit(request, visitor, for_data=name != "cluster")
            if name == "cluster":
                try:
                    self._source.admit(request, visitor, for_data=True)
                except RefusedError:  # where nobody may log in, a token counts for nothing
                    visitor = STRANGER
            body = await self._pass_on(name, arguments, visitor)
        except RefusedError as refusal:
            body = json.dumps({"error": refusal.fields})
        return web.Response(text=body, content_type="application/json", headers=_HEADERS)

    async def _pass_on(self, name: str, arguments: dict[str, Any], visitor: Visitor) -> str:
        if self._waiting >= WAITING_MAX:
            raise RefusedError("busy", BUSY)
        self._waiting += 1
        try:
            work = asyncio.run_coroutine_threadsafe(self._answer(name, arguments, visitor), self._own_loop())
            return await asyncio.wrap_future(work)
        finally:
            self._waiting -= 1

    def _own_loop(self) -> asyncio.AbstractEventLoop:
        if self._loop is None:
            self._loop = asyncio.new_event_loop()
            threading.Thread(target=_run, args=(self._loop,), name="kvorum console", daemon=True).start()
        return self._loop

    async def _answer(self, name: str, arguments: dict[str, Any], visitor: Visitor) -> str:
        if self._api is None:  # the client is loaded when somebody looks, and not on the loop of a node
            self._api = import_module("kvorum.console.api").Api(self._source)
        return json.dumps(await self._api.answer(name, arguments, visitor))

    async def close(self, _application: web.Application) -> None:
        if self._loop is None:
            await self._source.close()
        else:
            closing = asyncio.run_coroutine_threadsafe((self._api or self._source).close(), self._loop)
            await asyncio.wait([asyncio.wrap_future(closing)], timeout=STOP_S)

    async def stop(self, _application: web.Application) -> None:
        if self._loop is not None:
            self._loop.call_soon_threadsafe(self._loop.stop)


def _run(loop: asyncio.AbstractEventLoop) -> None:
    with asyncio.Runner(loop_factory=lambda: loop) as runner:  # at its end, it cancels what is left
        runner.get_loop().run_forever()


async def _arguments(request: web.Request) -> dict[str, Any]:
    if not 0 < (request.content_length or 0) <= BODY_BYTES_MAX:
        msg = f"A request needs a Content-Length of at most {BODY_BYTES_MAX:,} bytes."
        raise RefusedError("invalid", msg)
    try:
        async with asyncio.timeout(BODY_S):
            found = json.loads(await request.read())
    except ValueError, RecursionError, OSError:
        found = None
    if not isinstance(found, dict):
        raise RefusedError("invalid", "A request must be a JSON object.")
    return found
