"""Sends requests of the operators' commands to nodes over HTTP, and finds their HTTP ports."""

from __future__ import annotations

import json
from http.client import HTTPException, HTTPResponse
from typing import TYPE_CHECKING, Any, Final, NoReturn

from kvorum.cli.encryption import NodeConnection, authorization
from kvorum.cli.output import fail, read_endpoints, usage_error
from kvorum.core.exit_codes import ExitCode
from kvorum_client import KvorumError, split_endpoint

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

HTTP_PORT_DISTANCE: Final = 1000
"""A node's HTTP port is its client port minus this, unless it is configured otherwise."""

HTTP_HINT: Final = "a node started without a list of nodes serves HTTP only with --http-port"

CONNECT_TIMEOUT_S: Final = 3.0
_OK: Final = 200
HTTPS_ONLY: Final = 403
"""The status of an answer to a plain request, if it is no JSON."""

NO_CLUSTER: Final = frozenset({"UNAVAILABLE", "TIMEOUT", "NOT_LEADER", "OVERLOADED"})
"""Codes of refusals that have nothing to do with the request itself."""
_NOTHING_DONE: Final = frozenset({"UNAVAILABLE", "PERMISSION_DENIED", "UNAUTHENTICATED"})


class AdminError(Exception):
    """A node refused, or none could be reached."""

    def __init__(self, text: str, code: str = "UNAVAILABLE") -> None:
        super().__init__(text)
        self.code = code


def end(problem: AdminError, *, change: bool) -> NoReturn:
    """End the command. The exit code says whether there is a cluster, and whether a change may have been made."""
    code = ExitCode.NO_CLUSTER if problem.code in NO_CLUSTER else ExitCode.FAILED
    fail(str(problem), ExitCode.UNKNOWN if change and problem.code == "TIMEOUT" else code)


def http_endpoint(endpoint: str) -> str:
    """Default HTTP endpoint of the node with this client endpoint."""
    host, port = split_endpoint(endpoint)
    if port <= HTTP_PORT_DISTANCE:
        usage_error(f"{endpoint} has no HTTP port by default; name it with --http-endpoints")
    return f"{host}:{port - HTTP_PORT_DISTANCE}"


def http_endpoints(endpoints: str, given: str | None) -> list[str]:
    """The HTTP endpoints to ask: those given, else those that belong to the client endpoints."""
    if given is not None:
        return read_endpoints(given)
    return [http_endpoint(endpoint) for endpoint in read_endpoints(endpoints)]


class AdminClient:
    """Sends requests to the first of several nodes that answers; any node takes any request."""

    def __init__(self, https: Sequence[str], timeout_s: float) -> None:
        self._https = https
        self._timeout_s = timeout_s
        self.answered_by = ""
        """HTTP endpoint of the node that the last answer came from."""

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
        connection = NodeConnection(http, CONNECT_TIMEOUT_S)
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
        token = _token() if connection.files is not None and not connection.is_loopback else {}
        try:
            return self._ask(http, connection, method, path, body, token)
        except AdminError as problem:
            if problem.code != "UNAUTHENTICATED" or not connection.is_loopback or not (token := _token()):
                raise
        # The connection has ended with the refusal, and opens again by itself.
        connection.timeout = self._timeout_s
        return self._ask(http, connection, method, path, body, token)

    def _ask(
        self, http: str, connection: NodeConnection, method: str, path: str, body: bytes | None, token: dict[str, str]
    ) -> HTTPResponse:
        headers = {"Connection": "close"} | token
        if body is not None:
            headers["Content-Type"] = "application/json"
        try:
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
            message = f"{http} broke off: {str(problem) or type(problem).__name__}; check with kvorum member list"
            raise AdminError(message, "TIMEOUT") from problem
        raise _refusal(http, response.status, text)


def _token() -> dict[str, str]:
    try:
        return authorization()
    except KvorumError as problem:
        raise AdminError(str(problem), "UNAUTHENTICATED") from problem


def _refusal(http: str, status: int, body: bytes) -> AdminError:
    try:
        document = json.loads(body)
        return AdminError(f"{document['error']} ({http}: {document['code']})", str(document["code"]))
    except (ValueError, KeyError, TypeError):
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
