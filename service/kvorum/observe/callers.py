"""
Decides who may change something or read the data over HTTP. By default only the machine itself may.

Whoever may run a program as root or as the node's user, as with `kubectl exec`, has been authorised elsewhere: that is
the way back in for an operator who has lost all tokens. Such a program comes through the node's Unix socket. An address
proves nothing, because a port-forward or a TCP sidecar lends that of the machine to anybody: over TCP, an administrator
of a closed cluster shows a token.

An open cluster goes by the address. It refuses what a proxy or service mesh is seen to forward, and what a foreign web
page asks through a browser, even by a host name that it has pointed to this machine (DNS rebinding).
"""

from __future__ import annotations

import os
import socket
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from kvorum.core.errors import ErrorCode, Refusal
from kvorum.observe.socket_users import is_trusted, user_behind

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

    from aiohttp import web

LOCAL, ANYONE, NOBODY = "local", "anyone", "nobody"
"""Values of ``[http] admin``."""

_LOOPBACK: Final = frozenset({"127.0.0.1", "::1"})
"""Not all of 127.0.0.0/8: a service mesh forwards requests from outside with another address of that range."""

_BACKUP_PATHS: Final = frozenset({"/snapshot", "/log", "/admin/backup", "/admin/archive"})

_PROXY_HEADERS: Final = ("forwarded", "via", "x-forwarded-", "x-real-ip", "x-envoy-", "l5d-")
_OTHER_SITES: Final = frozenset({"cross-site", "same-site"})


async def _up_to_date(*, stale: bool) -> None:
    """For a server without a cluster."""


class Callers:
    """Allows or refuses requests by where they come from."""

    def __init__(
        self,
        allowed: str = LOCAL,
        names: Iterable[str] = (),
        *,
        closed: Callable[[], bool] = lambda: False,
        catch_up: Callable[..., Awaitable[Refusal | None]] = _up_to_date,
        administrator: Callable[[str], str | None] = lambda _token: None,
        saver: Callable[[str], str | None] = lambda _token: None,
        has_cluster: Callable[[], bool] = lambda: True,
    ) -> None:
        """
        Set the rule.

        Args:
            allowed: ``[http] admin``.
            names: Names of this machine, besides localhost.
            closed: Whether the cluster enforces rights: then neither an address nor `ANYONE` is enough.
            catch_up: Waits until ``closed`` can be trusted, or says why it cannot; takes ``stale`` of `refusal`.
            administrator: Whom a token belongs to, if they have the right to admin.
            saver: Likewise for the right to back up.
            has_cluster: False while the node waits for one to be formed or restored.
        """
        self._has_cluster = has_cluster
        self._closed = closed
        self._catch_up = catch_up
        self._administrator = administrator
        self._saver = saver
        self._allowed = allowed
        self._names = frozenset({"localhost", *(name.lower().removesuffix(".") for name in names)})

    async def refusal(self, request: web.Request, *, stale: bool = False) -> Refusal | None:
        """
        Why a request may neither change anything nor take the data; None if it may.

        Args:
            request: What is asked.
            stale: It concerns only what this node holds, and is served without a leader too.
        """
        if self._allowed == NOBODY:
            text = f'changes and snapshots over HTTP are switched off on this node ([http] admin = "{NOBODY}")'
            return Refusal(ErrorCode.PERMISSION_DENIED, f"{text}; ask a node where they are on")
        if "Origin" in request.headers or request.headers.get("Sec-Fetch-Site") in _OTHER_SITES:
            return Refusal(ErrorCode.PERMISSION_DENIED, "a web page may neither change anything here nor take the data")
        if _token(request) is not None:
            return self._refusal_of_token(request)
        if (user := _user_on_socket(request)) is not None and is_trusted(user, os.geteuid()):
            return None
        return await self._refusal_by_address(request, stale=stale)

    def _refusal_of_token(self, request: web.Request) -> Refusal | None:
        if self._owner(request) is not None:
            return None
        if not self._has_cluster():
            text = "this node belongs to no cluster yet, so it knows no users; its /status says what it waits for"
            return Refusal(ErrorCode.UNAVAILABLE, text)
        text = "the token in the request belongs to no administrator of this cluster"
        if request.path in _BACKUP_PATHS:
            text += ", nor to a user with the right to back up (kvorum grant NAME backup)"
        return Refusal(ErrorCode.PERMISSION_DENIED, text)

    async def _refusal_by_address(self, request: web.Request, *, stale: bool) -> Refusal | None:
        why = self.not_local(request) if self._allowed == LOCAL else None
        if why is None and not self._closed() and (unsure := await self._catch_up(stale=stale)) is not None:
            return unsure
        if self._closed():
            text = (
                "the cluster is closed, and this request carries no token of an administrator. Name one with "
                "KVORUM_TOKEN_FILE, or run the kvorum command on the machine of a node, as root or the node's user, "
                "with --endpoints localhost:PORT (in Kubernetes: kubectl exec POD -c kvorum -- kvorum ...)"
            )
            return Refusal(ErrorCode.UNAUTHENTICATED, text)
        if why is None:
            return None
        text = (
            f"changes and snapshots are served to the machine of the node itself only, and this request {why}. Run the "
            "command on that machine, with --endpoints localhost:PORT (in Kubernetes: kubectl exec POD -c kvorum -- "
            f'kvorum ...), or allow everybody who reaches this port with [http] admin = "{ANYONE}"'
        )
        return Refusal(ErrorCode.PERMISSION_DENIED, text)

    def name_of(self, request: web.Request) -> str:
        """Who asks, for the log: the owner of its token, or "nobody"."""
        return self._owner(request) or "nobody"

    def _owner(self, request: web.Request) -> str | None:
        """Whom the token belongs to, if they may ask this."""
        token = _token(request) or ""
        return self._administrator(token) or (self._saver(token) if request.path in _BACKUP_PATHS else None)

    def not_local(self, request: web.Request) -> str | None:
        """Why a request does not count as coming from this machine; None if it does."""
        transport = request.transport
        if transport is None:
            return "has lost its connection"
        caller, own = (str((transport.get_extra_info(end) or "?")[0]) for end in ("peername", "sockname"))
        if caller not in _LOOPBACK and caller != own and _user_on_socket(request) is None:
            return f"comes from {caller}"
        if (passed_on := _proxy_header(request)) is not None:
            return f"was passed on by a proxy (header {passed_on})"
        host = request.headers.get("Host", "localhost")
        return None if self.is_own(host) else f"asks for {host[:100]!r}, which is no name of this machine"

    def is_own(self, host: str) -> bool:
        """Whether the Host header is a name of this machine, or any address: DNS rebinding works only with names."""
        try:
            name = urlsplit(f"//{host}").hostname or ""
            if name.removesuffix(".") in self._names:
                return True
            ip_address(name)
        except ValueError:
            return False
        return True


def _user_on_socket(request: web.Request) -> int | None:
    """The user who asks through the node's Unix socket; None over TCP."""
    raw = request.get_extra_info("socket")
    return user_behind(raw) if raw is not None and raw.family == socket.AF_UNIX else None


def _proxy_header(request: web.Request) -> str | None:
    return next((name for name in request.headers if name.lower().startswith(_PROXY_HEADERS)), None)


def _token(request: web.Request) -> str | None:
    scheme, _, token = request.headers.get("Authorization", "").partition(" ")
    return token.strip() if scheme.lower() == "bearer" else None
