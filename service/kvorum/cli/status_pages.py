"""Reads the ``/status`` pages of nodes, which tell their cluster and their problems. Not every node serves them."""

from __future__ import annotations

import asyncio
import json
from functools import partial
from http.client import HTTPConnection, HTTPException
from typing import TYPE_CHECKING, Any

from kvorum.admin.client import CONNECT_TIMEOUT_S, HTTPS_ONLY, AdminError, NodeConnection
from kvorum.admin.pages import page_of, tls_flags
from kvorum.cli.one_cluster import PAGE_TIMEOUT_S, different_clusters
from kvorum.status.advice import Options
from kvorum_client import KvorumError, NodeStatus
from kvorum_client._api.inspection import Inspector
from kvorum_idl.threads import in_own_thread

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from kvorum.cli.nodes import Node
    from kvorum.cli.target import Target
    from kvorum.status.page import Page


def visit(node: Node, timeout_s: float = PAGE_TIMEOUT_S) -> tuple[HTTPConnection, Page]:
    """
    Connect to a node and read its status page. The caller closes the connection.

    Raises:
        AdminError: None of its HTTP endpoints answers, or another node does.
    """
    problems = []
    for http in node.https:
        connection = NodeConnection(http, CONNECT_TIMEOUT_S, node.tls)
        try:
            connection.connect()
            connection.sock.settimeout(timeout_s)
            connection.request("GET", "/status")
            response = connection.getresponse()
            if response.status == HTTPS_ONLY:
                problems.append(f"{http} takes encrypted connections only: add --ca-file before the command")
                connection.close()
                continue
            page = json.loads(response.read())
            if node.node_id not in {None, page["node_id"]}:
                problems.append(f"{http} is node {page['node_id']}")
            elif node.cluster_id and page.get("cluster_id") and page["cluster_id"] != node.cluster_id:
                problems.append(f"{http} is a node of another cluster")
            else:
                return connection, page
        except OSError as problem:
            problems.append(f"{http}: {connection.refusal(problem) or problem.strerror or problem}")
        except HTTPException, ValueError, KeyError, TypeError:
            problems.append(f"{http} is no kvorum node")
        connection.close()
    raise AdminError("; ".join(problems) or "its HTTP port is not known")


async def read_pages(nodes: Iterable[Node]) -> dict[str, Page]:
    """The pages that can be read, by client endpoint."""

    def read(node: Node) -> Page:
        try:
            connection, page = visit(node)
        except AdminError:
            return {}
        connection.close()
        return page

    nodes = list(nodes)
    pages = await asyncio.gather(*(in_own_thread(partial(read, node)) for node in nodes))
    return {node.endpoint: page for node, page in zip(nodes, pages, strict=True) if page}


def must_be_one_cluster(pages: Mapping[str, Mapping[str, Any]]) -> None:
    """
    Check that all pages name the same cluster.

    Raises:
        KvorumError: They do not.
    """
    problem = different_clusters(pages)
    if problem is not None:
        raise KvorumError(problem)


async def complete_pages(target: Target, nodes: Sequence[Node], pages: Mapping[str, Page]) -> dict[str, Page]:
    """
    Add what the client ports tell, which is all that a console has. A node may serve no HTTP, or not to this machine.

    Both by client endpoint.
    """

    async def complete(node: Node) -> Page:
        page = pages.get(node.endpoint, {})
        if not isinstance(node.answer, NodeStatus):
            return page
        return page_of(node.answer, await _overview(target, node.endpoint)) | page

    found = await asyncio.gather(*map(complete, nodes))
    return {node.endpoint: page for node, page in zip(nodes, found, strict=True) if page}


async def _overview(target: Target, endpoint: str) -> Mapping[str, Any]:
    try:
        async with target.client([endpoint]) as client:
            return (await Inspector(client).overview())[1]
    except KvorumError:
        return {}


def options_of(target: Target, nodes: Sequence[Node]) -> Options:
    """What advised commands must repeat of this command's options."""
    known = nodes if target.http_endpoints else ()
    https = {node.node_id: node.https[-1] for node in known if node.node_id is not None and node.https}
    return Options(tls_flags(target.tls), https)
