"""Finds the HTTP ports of nodes, and ends a command whose request there has failed."""

from __future__ import annotations

from typing import NoReturn

from kvorum.admin.client import NO_CLUSTER, AdminError
from kvorum.cli.output import fail, read_endpoints, usage_error
from kvorum.core.exit_codes import ExitCode
from kvorum_idl.endpoints import HTTP_PORT_DISTANCE, join_endpoint, split_endpoint


def end(problem: AdminError, *, change: bool) -> NoReturn:
    """End the command. The exit code says whether there is a cluster, and whether a change may have been made."""
    code = ExitCode.NO_CLUSTER if problem.code in NO_CLUSTER else ExitCode.FAILED
    fail(str(problem), ExitCode.UNKNOWN if change and problem.code == "TIMEOUT" else code)


def http_endpoint(endpoint: str) -> str:
    """Default HTTP endpoint of the node with this client endpoint."""
    host, port = split_endpoint(endpoint)
    if port <= HTTP_PORT_DISTANCE:
        usage_error(f"{endpoint} has no HTTP port by default; name it with --http-endpoints")
    return join_endpoint(host, port - HTTP_PORT_DISTANCE)


def http_endpoints(endpoints: str, given: str | None) -> list[str]:
    """The HTTP endpoints to ask: those given, else those that belong to the client endpoints."""
    if given is not None:
        return read_endpoints(given)
    return [http_endpoint(endpoint) for endpoint in read_endpoints(endpoints)]
