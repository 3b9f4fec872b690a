"""Sends requests of the operators' commands to nodes over HTTP."""

from __future__ import annotations

import json
import os
import socket
import sys
from contextlib import suppress
from http.client import BadStatusLine, HTTPConnection, HTTPException, HTTPResponse
from ipaddress import ip_address
from typing import TYPE_CHECKING, Any, Final

from kvorum.config.endpoints import local_socket
from kvorum.observe.long_answers import LINES
from kvorum.observe.socket_users import is_trusted, user_behind
from kvorum_client import KvorumError, Tls, Token
from kvorum_idl.endpoints import split_endpoint

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

HTTP_HINT: Final = "a node started without a list of nodes serves HTTP only with --http-port"

CONNECT_TIMEOUT_S: Final = 3.0
_OK: Final = 200
HTTPS_ONLY: Final = 403
"""The status of an answer to a plain request, if it is no JSON."""

NO_CLUSTER: Final = frozenset({"UNAVAILABLE", "TIMEOUT", "NOT_LEADER", "OVERLOADED"})
"""Codes of refusals that have nothing to do with the request itself."""
_NOTHING_DONE: Final = frozenset({"UNAVAILABLE", "PERMISSION_DENIED", "UNAUTHENTICATED"})
_addresses: Final[dict[tuple[str, int], str]] = {}
"""Where each name last led. A release that is deleted loses its names while its nodes still take writes."""


class AdminError(Exception):
    """A node refused, or none could be reached."""

    def __init__(self, text: str, code: str = "UNAVAILABLE") -> None:
        super().__init__(text)
        self.code = code


class NodeConnection(HTTPConnection):
    """A connection to the HTTP port of a node, not opened yet."""

    is_loopback = False
    """Whether it was made to a loopback address. Behind that may be a node, or a tunnel to one."""

    may_use_socket = True
    """False once a token is to be sent: any user of the machine can listen on a free name of such a socket."""

    def __init__(self, http: str, timeout_s: float, tls: Tls | None) -> None:
        super().__init__(*split_endpoint(http), timeout=timeout_s)
        self.files = tls

    def connect(self) -> None:
        """
        Connect; if the port is that of a node on this machine that trusts this user, go on through its Unix socket.

        That proves to the node who runs the command, and nothing is sent that another listener could pass on.
        """
        context = None if self.files is None else self.files.context()
        place = self.host, self.port
        try:
            super().connect()
        except socket.gaierror:
            # Safety: only a certificate shows that the address is still this node's.
            if context is None or (address := _addresses.pop(place, None)) is None:
                raise
            self.sock = socket.create_connection((address, self.port), self.timeout)
        peer = _addresses[place] = self.sock.getpeername()[0]
        self.is_loopback = ip_address(peer.removeprefix("::ffff:") if "." in peer else peer).is_loopback
        if self.is_loopback or peer == self.sock.getsockname()[0]:
            self._use_socket(peer)
        if context is not None:
            self.sock = context.wrap_socket(self.sock, server_hostname=self.host)

    def refusal(self, problem: Exception) -> str | None:
        """If this error is the node's refusal of the client's certificate, say so in words."""
        return None if self.files is None else self.files._refusal(problem)  # noqa: SLF001 - not promised to programs

    def _use_socket(self, peer: str) -> None:
        if sys.platform != "linux" or not self.may_use_socket:
            return
        local = _dial(local_socket(self.port, peer), self.timeout)
        if local is None and (other := _dial(local_socket(self.port, "127.0.0.1"), self.timeout)) is not None:
            other.close()  # that node does not listen at the address that has answered
        elif local := local or _dial(local_socket(self.port), self.timeout):
            if is_trusted(os.geteuid(), user_behind(local)):
                self.sock, local = local, self.sock
            local.close()


def _dial(name: str, timeout_s: float | None) -> socket.socket | None:
    local = socket.socket(socket.AF_UNIX)
    local.settimeout(timeout_s)
    if local.connect_ex(name) == 0:
        return local
    local.close()
    return None


class AdminClient:
    """Sends requests to the first of several nodes that answers; any node takes any request."""

    def __init__(
        self, https: Sequence[str], timeout_s: float, tls: Tls | None = None, token: Token | None = None
    ) -> None:
        self._https = https
        self._tls, self._token = tls, token
        self._timeout_s = timeout_s
        self.answered_by = ""
        """HTTP endpoint of the node that the last answer came from."""

    @property
    def has_several_nodes(self) -> bool:
        """Whether another node can be asked after a refusal."""
        return len(self._https) > 1

    def pass_over(self) -> bool:
        """From now on, ask only the nodes after the one that has answered last; False if there are none."""
        rest = self._https[self._https.index(self.answered_by) + 1 :]
        self._https = rest or self._https
        return bool(rest)

    def get(self, path: str) -> dict[str, Any]:
        """
        JSON document at a path.

        Raises:
            AdminError: No node answers, or the node refused.
        """
        with self.open("GET", path) as response:
            return _document(response)

    def post(self, path: str, arguments: Mapping[str, object]) -> dict[str, Any]:
        """
        Request a change. Another node is asked only if the one before has certainly done nothing.

        Raises:
            AdminError: As `get`. With the code TIMEOUT the change may have happened.
        """
        with self.open("POST", path, json.dumps(arguments).encode()) as response:
            return _document(response)

    def post_long(
        self, path: str, arguments: Mapping[str, object], on_progress: Callable[[dict[str, Any]], None]
    ) -> dict[str, Any]:
        """As `post`, for work on which the node reports. Each report starts this client's timeout again."""
        with self.open("POST", f"{path}?progress=true", json.dumps(arguments).encode()) as response:
            try:
                status, body = read_answer(response, on_progress)
                if status == _OK:
                    return dict(json.loads(body))
            except (OSError, HTTPException, ValueError, KeyError, TypeError) as problem:
                message = f"{self.answered_by} broke off: {problem}; check with kvorum member list"
                raise AdminError(message, "TIMEOUT") from problem
        raise _refusal(self.answered_by, status, body)

    def open(self, method: str, path: str, body: bytes | None = None) -> HTTPResponse:
        """
        A response whose body has not been read; close it.

        If a node refuses, the next one is asked. For a change, only if the refusal proves that nothing was done: the
        node is UNAVAILABLE, or takes changes only from its own machine.

        Raises:
            AdminError: As `get`; the last refusal if there were several.
        """
        problems = []
        refusal: AdminError | None = None
        for http in self._https:
            try:
                connection = self._connect(http)
            except OSError as problem:
                problems.append(f"{http}: {problem.strerror or problem}")
                continue
            try:
                response = self._ask_as_needed(http, connection, method, path, body)
            except AdminError as problem:
                connection.close()
                if method != "GET" and problem.code not in _NOTHING_DONE:
                    raise
                refusal = problem
            else:
                self.answered_by = http
                return response
        if refusal is not None:
            raise refusal
        text = "no node answers over HTTP (" + "; ".join(problems) + "); are the nodes running, and is this their "
        raise AdminError(text + f"HTTP port? Name others with --http-endpoints; {HTTP_HINT}")

    def _connect(self, http: str) -> NodeConnection:
        connection = NodeConnection(http, CONNECT_TIMEOUT_S, self._tls)
        connection.connect()
        assert connection.sock is not None
        connection.sock.settimeout(self._timeout_s)
        return connection

    def _ask_as_needed(
        self, http: str, connection: NodeConnection, method: str, path: str, body: bytes | None
    ) -> HTTPResponse:
        """
        Show the token to other machines over TLS, and at a loopback address only when it is asked for.

        A node on this machine needs none, and would refuse that of a user who is no administrator.
        """
        token = self._authorization() if connection.files is not None and not connection.is_loopback else {}
        try:
            return self._ask(http, connection, method, path, body, token)
        except AdminError as problem:
            if problem.code != "UNAUTHENTICATED" or not connection.is_loopback or not (token := self._authorization()):
                raise
        # The connection has ended with the refusal, and opens again by itself.
        connection.timeout, connection.may_use_socket = self._timeout_s, False
        return self._ask(http, connection, method, path, body, token)

    def _ask(
        self, http: str, connection: NodeConnection, method: str, path: str, body: bytes | None, token: dict[str, str]
    ) -> HTTPResponse:
        headers = {"Connection": "close"} | token
        if body is not None:
            headers["Content-Type"] = "application/json"
        try:
            with suppress(BrokenPipeError):  # a node can refuse and close before the body is sent; its answer says why
                connection.request(method, path, body, headers)
            response = connection.getresponse()
            if response.status == _OK:
                return response
            with response:
                text = response.read(1 << 16)
        except TimeoutError as problem:
            message = f"{http} did not answer within {self._timeout_s:g} s; check with kvorum member list"
            raise AdminError(message, "TIMEOUT") from problem
        except (OSError, HTTPException) as problem:
            if why := connection.refusal(problem):  # the node has read no request
                message = f"cannot connect to {http}: {why}"
                raise AdminError(message) from problem
            message = f"{http} broke off: {str(problem) or type(problem).__name__}; check with kvorum member list"
            if type(problem) is BadStatusLine:  # its subclass is a connection that was closed
                message = f"{http} is no HTTP port: --endpoints takes client ports, and --http-endpoints HTTP ports"
            raise AdminError(message, "TIMEOUT") from problem
        raise _refusal(http, response.status, text)

    def _authorization(self) -> dict[str, str]:
        """The header that says who asks; none without a token."""
        if self._token is None:
            return {}
        try:
            self._token.check()
        except KvorumError as problem:
            raise AdminError(str(problem), "UNAUTHENTICATED") from problem
        return {"Authorization": f"Bearer {self._token.current()}"}


def read_answer(response: HTTPResponse, on_progress: Callable[[dict[str, Any]], None]) -> tuple[int, bytes]:
    """The status and the body of an answer, which may follow lines of progress (`observe.long_answers`)."""
    if response.headers.get_content_type() != LINES:
        return response.status, response.read()
    for line in map(json.loads, response):
        if "status" in line:
            return line["status"], line["body"].encode()
        on_progress(line["progress"])
    message = "the connection ended before the work did"
    raise ConnectionError(message)


def _refusal(http: str, status: int, body: bytes) -> AdminError:
    try:
        document = json.loads(body)
        return AdminError(f"{document['error']} ({http}: {document['code']})", str(document["code"]))
    except ValueError, KeyError, TypeError:
        if status == 404:
            return AdminError(f"{http} does not know this request; it runs an older release, or is no kvorum node")
        if status == HTTPS_ONLY:
            return AdminError(
                f"{http} takes encrypted connections only: add --ca-file before the command", "PERMISSION_DENIED"
            )
        return AdminError(f"{http} answered {status}: {body[:200].decode(errors='replace')}", "INTERNAL")


def _document(response: HTTPResponse) -> dict[str, Any]:
    try:
        document = json.loads(response.read())
    except (OSError, HTTPException, ValueError) as problem:
        message = f"the answer cannot be read: {problem}"
        raise AdminError(message) from problem
    if not isinstance(document, dict):
        message = "the answer is no JSON object"
        raise AdminError(message)
    return document
