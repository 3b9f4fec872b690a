"""
Answers an HTTP request whose work grows with the store. The work is cancelled when its caller has gone.

With ``?progress=true``, an answer that takes long has the status 200 and consists of JSON lines: ``{"progress": ...}``
while the work runs, and then ``{"status": ..., "body": ...}`` with the ordinary answer. The lines also keep proxies
from closing a silent connection. `admin.client.read_answer` reads them.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Mapping

    from aiohttp import web

LINES: Final = "application/x-ndjson"

LOOK_S: Final = 0.05
"""How soon a caller's absence is noticed. `kvorum verify` asks again after a quarter of a second."""

LOOKS_PER_LINE: Final = 20


async def answer_long(
    request: web.Request, work: Coroutine[Any, Any, web.Response], progress: Callable[[], Mapping[str, object]]
) -> web.StreamResponse:
    """Run the work for as long as the caller waits."""
    from aiohttp import web  # noqa: PLC0415  # already loaded by the server

    lines = web.StreamResponse(headers={"Content-Type": LINES, "Cache-Control": "no-store"})

    async def send(**line: object) -> None:
        await lines.prepare(request)
        await lines.write(json.dumps(line).encode() + b"\n")

    task = asyncio.create_task(work)
    try:
        with contextlib.suppress(ConnectionError):
            while not await _ends_before_next_line(task, request):
                if request.query.get("progress") == "true":
                    await send(progress=progress())
            answer = task.result()
            if not lines.prepared:
                return answer
            await send(status=answer.status, body=answer.text)
        return lines
    finally:
        task.cancel()


async def _ends_before_next_line(task: asyncio.Task[web.Response], request: web.Request) -> bool:
    """Raises ConnectionError if the caller has gone."""
    for _ in range(LOOKS_PER_LINE):
        await asyncio.wait([task], timeout=LOOK_S)
        if task.done():
            return True
        if request.transport is None:
            raise ConnectionResetError
    return False
