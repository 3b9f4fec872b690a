"""
The HTTP paths for operators: members, leader, log compaction, and snapshots and entries as downloads.

Every answer is JSON; a refusal is ``{"code", "error"}`` with a status of 4xx or 5xx. Anybody may list the members;
`callers` decides who may do more. Requests must have the content type JSON: a web page of another origin cannot send
that without asking this server first.
"""

from __future__ import annotations

import asyncio
import json
import re
from typing import TYPE_CHECKING, Any, Final, Protocol

import structlog

from kvorum.core.errors import ErrorCode, Refusal, RemoteError
from kvorum.observe.long_answers import answer_long

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping

    from aiohttp import web

    from kvorum.observe.callers import Callers

BODY_BYTES_MAX: Final = 64 * 1024
"""An administrative request is a name and a few numbers."""

DOWNLOAD_STALL_S: Final = 3600.0
"""A download keeps old data in the store, so it is cut off; but a save reads nothing while it uploads a part."""

DOWNLOAD_BYTES_PER_S: Final = 8 * 1024
"""A download that stays slower than this is cut off as well; no part would reach a bucket in time."""

REFUSAL_LOG_S: Final = 1.0
"""A refused caller is logged at most this often; the others are counted."""

READER_LOG_S: Final = 3600.0
"""One caller who goes on reading the log is noted so often."""

log = structlog.get_logger("kvorum.audit")

ACTIONS: Final = {
    "/admin/members/add": "member-add",
    "/admin/members/promote": "member-promote",
    "/admin/members/remove": "member-remove",
    "/admin/members/replace": "member-replace",
    "/admin/members/rebuild": "member-rebuild",
    "/admin/members/rebuild/report": "rebuild-report",
    "/admin/leader/move": "leader-move",
    "/admin/log/compact": "log-compact",
    "/admin/reclaim": "reclaim",
    "/admin/backup": "backup-report",
    "/admin/archive": "archive-report",
    "/admin/access/close": "access-close",
    "/admin/access/open": "access-open",
    "/admin/users/add": "user-add",
    "/admin/users/token": "user-token",
    "/admin/users/end-tokens": "user-end-tokens",
    "/admin/roles/add": "role-add",
    "/admin/accounts/remove": "account-remove",
    "/admin/grants/add": "grant",
    "/admin/grants/remove": "revoke",
}
"""POST paths, and the action that each asks `AdminOperations.perform` for."""

_STATUS: Final = {
    ErrorCode.BAD_REQUEST: 400,
    ErrorCode.INVALID_ARGUMENT: 400,
    ErrorCode.INVALID_OPERATION: 409,
    ErrorCode.CONFLICT: 409,
    ErrorCode.NOT_LEADER: 409,
    ErrorCode.PERMISSION_DENIED: 403,
    ErrorCode.UNAUTHENTICATED: 401,
    ErrorCode.TOO_LARGE: 413,
    ErrorCode.UNSUPPORTED: 501,
    ErrorCode.UNAVAILABLE: 503,
    ErrorCode.OVERLOADED: 503,
    ErrorCode.TIMEOUT: 504,
}
_SERVER_ERROR: Final = 500


_TOKEN: Final = re.compile(r"(kvorum_|eyJ)[\w.-]+")
"""The tokens of users and those of Kubernetes, which are JSON in base64."""


class AdminOperations(Protocol):
    """Carries out the requests; any node takes any of them."""

    def members(self) -> Mapping[str, Any] | Refusal:
        """The members, with what is known of each, as JSON values; or why they are not known."""
        ...

    def accounts(self) -> Mapping[str, Any] | Refusal:
        """Users, roles and grants as JSON values, without secrets."""
        ...

    async def perform(self, action: str, arguments: Mapping[str, Any]) -> Mapping[str, Any] | Refusal:
        """Carry out one of `ACTIONS`; returns the outcome, or why it was refused."""
        ...

    def reclaim_progress(self) -> Mapping[str, object]:
        """How a reclaim under way stands, as JSON values."""
        ...

    async def snapshot(self, *, stale: bool, prefer_sound: bool = False) -> AsyncIterator[bytes] | Refusal:
        """
        A snapshot of the state applied here, in chunks; iterating raises RemoteError if it cannot be made now.

        Args:
            stale: False: the snapshot holds every write acknowledged before the call, or is refused. True: it holds
                whatever this node has.
            prefer_sound: The caller wants the cluster's data, so an outvoted node refuses.
        """
        ...

    async def entries(self, after: int | None) -> tuple[Mapping[str, Any], bytes] | Refusal:
        """Where the cluster stands, as JSON values, and some committed records above an index; None: the newest."""
        ...


class AdminRoutes:
    """The administrative paths of one node's HTTP server."""

    def __init__(self, operations: AdminOperations, callers: Callers) -> None:
        self._operations = operations
        self._callers = callers
        self.downloads: set[web.RequestHandler] = set()
        """Connections on which a snapshot is being sent; the state can be held for few at a time, so they are few."""
        self._refusal_logged = -REFUSAL_LOG_S
        self._unlogged = 0
        self._reader, self._reader_logged = ("", ""), 0.0

    def add_to(self, application: web.Application) -> None:
        """Register the paths."""
        application.router.add_get("/admin/members", self._answer_members)
        application.router.add_get("/admin/accounts", self._answer_accounts)
        application.router.add_get("/snapshot", self._answer_snapshot)
        application.router.add_get("/log", self._answer_log)
        for path in ACTIONS:
            application.router.add_post(path, self._answer_action)

    async def _answer_members(self, _request: web.Request) -> web.Response:
        return _answered(self._operations.members())

    async def _answer_accounts(self, request: web.Request) -> web.Response:
        forbidden = await self._forbidden(request, stale=True)
        return _refused(forbidden) if forbidden is not None else _answered(self._operations.accounts())

    async def _answer_action(self, request: web.Request) -> web.StreamResponse:
        action = ACTIONS[request.path]
        forbidden = await self._forbidden(request, stale=action in {"log-compact", "reclaim"})
        if forbidden is not None:
            return _refused(forbidden)
        arguments = await _arguments(request)
        if isinstance(arguments, Refusal):
            return _refused(arguments)
        work = self._perform(request, action, arguments)
        if action == "reclaim":
            return await answer_long(request, work, self._operations.reclaim_progress)
        return await work

    async def _perform(self, request: web.Request, action: str, arguments: Mapping[str, Any]) -> web.Response:
        user = self._callers.name_of(request)  # the action may remove it
        try:
            outcome = await self._operations.perform(action, arguments)
        except asyncio.CancelledError:
            _note(request, user, action, Refusal(ErrorCode.TIMEOUT, "nobody waits for the outcome"), arguments)
            raise
        if action not in {"archive-report", "rebuild-report"} or isinstance(outcome, Refusal):  # those come often
            _note(request, user, action, outcome, arguments)
        return _answered(outcome)

    async def _forbidden(self, request: web.Request, *, stale: bool) -> Refusal | None:
        """Why the caller may not ask this; that is logged, but not so often that callers could fill the disk."""
        refusal = await self._callers.refusal(request, stale=stale)
        if refusal is not None:
            now = asyncio.get_running_loop().time()
            if now - self._refusal_logged >= REFUSAL_LOG_S:
                self._refusal_logged = now
                log.warning("refused", peer=_peer(request), path=request.path, code=refusal.code, more=self._unlogged)
                self._unlogged = 0
            else:
                self._unlogged += 1
        return refusal

    async def _answer_log(self, request: web.Request) -> web.Response:
        from aiohttp import web  # noqa: PLC0415  # already loaded by the server

        if (forbidden := await self._forbidden(request, stale=False)) is not None:
            return _refused(forbidden)
        after = request.query.get("after")
        if after is not None and not re.fullmatch(r"[0-9]{1,19}", after):
            return _refused(Refusal(ErrorCode.INVALID_ARGUMENT, "after must be the index of a log entry"))
        found = await self._operations.entries(None if after is None else int(after))
        reader, now = (self._callers.name_of(request), _peer(request)), asyncio.get_running_loop().time()
        if reader != self._reader or now - self._reader_logged >= READER_LOG_S:
            self._reader, self._reader_logged = reader, now
            _note(request, reader[0], "log-read", found)
        if isinstance(found, Refusal):
            return _refused(found)
        headers = {"Content-Type": "application/octet-stream", "Cache-Control": "no-store"}
        return web.Response(body=found[1], headers=headers | {"Kvorum-Log": json.dumps(found[0])})

    async def _answer_snapshot(self, request: web.Request) -> web.StreamResponse:
        from aiohttp import web  # noqa: PLC0415  # already loaded by the server

        asked = request.query.get("stale", "false")
        forbidden = await self._forbidden(request, stale=asked == "true")
        if forbidden is not None:
            return _refused(forbidden)
        if asked not in {"true", "false"}:
            return _refused(Refusal(ErrorCode.INVALID_ARGUMENT, f"stale is true or false, not {asked[:100]!r}"))
        user = self._callers.name_of(request)
        prefer_sound = request.query.get("prefer_sound") == "true"
        chunks = await self._operations.snapshot(stale=asked == "true", prefer_sound=prefer_sound)
        _note(request, user, "snapshot", chunks)
        if isinstance(chunks, Refusal):
            return _refused(chunks)
        response = web.StreamResponse(headers={"Content-Type": "application/octet-stream", "Cache-Control": "no-store"})
        try:
            try:
                first = await anext(chunks)
            except RemoteError as error:
                return _refused(Refusal(ErrorCode.UNAVAILABLE, str(error)))
            self.downloads.add(request.protocol)
            await response.prepare(request)
            patience_s = await _write(response, first, DOWNLOAD_STALL_S)
            async for chunk in chunks:
                patience_s = await _write(response, chunk, patience_s)
            await response.write_eof()
        except TimeoutError:
            # Closing would wait until the client has read everything, which may be never.
            if request.transport is not None:
                request.transport.abort()
        except RemoteError, OSError:
            # The status was sent already. The client notices that the body is cut short.
            if request.transport is not None:
                request.transport.close()
        finally:
            self.downloads.discard(request.protocol)
            close = getattr(chunks, "aclose", None)
            if close is not None:
                await close()
        return response


def _note(
    request: web.Request, user: str, action: str, outcome: object, arguments: Mapping[str, Any] | None = None
) -> None:
    """Log what an administrator has done. No argument is a secret, but somebody may give a token as a name."""
    said = {
        f"asked_{_without_tokens(name)[:40]}": _without_tokens(str(value))[:200]
        for name, value in list((arguments or {}).items())[:10]
    }
    code = outcome.code if isinstance(outcome, Refusal) else "OK"
    log.info("administration", action=action, user=user, peer=_peer(request), code=code, **said)


def _peer(request: web.Request) -> str:
    return request.remote or "local"  # the Unix socket has no addresses


def _without_tokens(text: str) -> str:
    return _TOKEN.sub(r"\1...", text)


async def _write(response: web.StreamResponse, chunk: bytes, patience_s: float) -> float:
    """
    Send one chunk, and wait until the client has room for another.

    Returns:
        Seconds that the client may take for the next chunk: fewer by the time this one took, more by its size.

    Raises:
        TimeoutError: The client had no room in time.
    """
    loop = asyncio.get_running_loop()
    began = loop.time()
    async with asyncio.timeout(patience_s):
        await response.write(chunk)
    return min(DOWNLOAD_STALL_S, patience_s - (loop.time() - began) + len(chunk) / DOWNLOAD_BYTES_PER_S)


async def _arguments(request: web.Request) -> dict[str, Any] | Refusal:
    """The JSON object of a request; no body is an empty one."""
    parts: list[bytes] = []
    size = 0
    async for part in request.content.iter_any():
        size += len(part)
        if size > BODY_BYTES_MAX:
            return Refusal(ErrorCode.TOO_LARGE, f"the request is larger than {BODY_BYTES_MAX} bytes")
        parts.append(part)
    if request.content_type != "application/json":
        text = f"the request says it is {request.content_type}; send JSON with Content-Type: application/json"
        return Refusal(ErrorCode.BAD_REQUEST, text)
    try:
        document = json.loads(b"".join(parts) or b"{}")
    except (ValueError, RecursionError) as error:
        return Refusal(ErrorCode.BAD_REQUEST, f"the request is no JSON: {error}")
    if not isinstance(document, dict):
        return Refusal(ErrorCode.BAD_REQUEST, "the request must be a JSON object, for example {}")
    return document


def _json(value: Mapping[str, Any], status: int) -> web.Response:
    from aiohttp import web  # noqa: PLC0415  # already loaded by the server

    headers = {"Content-Type": "application/json; charset=utf-8", "Cache-Control": "no-store"}
    return web.Response(body=(json.dumps(value, default=str) + "\n").encode(), status=status, headers=headers)


def _answered(outcome: Mapping[str, Any] | Refusal) -> web.Response:
    return _refused(outcome) if isinstance(outcome, Refusal) else _json(outcome, 200)


def _refused(refusal: Refusal) -> web.Response:
    document: dict[str, Any] = {"code": refusal.code, "error": refusal.text}
    if refusal.leader_id is not None:
        document |= {"leader_id": refusal.leader_id, "leader_endpoint": refusal.leader_endpoint}
    return _json(document, _STATUS.get(refusal.code, _SERVER_ERROR))
