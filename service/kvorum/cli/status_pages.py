"""Reads the ``/status`` pages of nodes, which tell their cluster and their problems. Not every node serves them."""

from __future__ import annotations

import asyncio
import json
from http.client import HTTPConnection, HTTPException
from typing import TYPE_CHECKING, Any

from kvorum.admin.client import CONNECT_TIMEOUT_S, HTTPS_ONLY, AdminError, NodeConnection
from kvorum.cli.one_cluster import PAGE_TIMEOUT_S, different_clusters
from kvorum.observe.placement import best_informed
from kvorum_client import KvorumError

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from kvorum.cli.nodes import Node
    from kvorum.observe.placement import Placement


def visit(node: Node, timeout_s: float = PAGE_TIMEOUT_S) -> tuple[HTTPConnection, dict[str, Any]]:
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
        except (HTTPException, ValueError, KeyError, TypeError):
            problems.append(f"{http} is no kvorum node")
        connection.close()
    raise AdminError("; ".join(problems) or "its HTTP port is not known")


async def read_pages(nodes: Iterable[Node]) -> dict[str, dict[str, Any]]:
    """The pages that can be read, by client endpoint."""

    def read(node: Node) -> dict[str, Any]:
        try:
            connection, page = visit(node)
        except AdminError:
            return {}
        connection.close()
        return page

    nodes = list(nodes)
    pages = await asyncio.gather(*(asyncio.to_thread(read, node) for node in nodes))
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


def cluster_version(pages: Mapping[str, Mapping[str, Any]], leader: str | None) -> list[str]:
    """The cluster version, who holds it back, the algorithm, and the storage engines; from the leader if it answers."""
    telling = [page for page in (pages.get(leader or "", {}), *pages.values()) if "cluster_version" in page]
    if not telling:
        return []
    algorithm, warning = telling[0].get("algorithm"), telling[0].get("warning")
    version = max(page["cluster_version"] for page in telling)  # an empty node says 1
    # A leader of an earlier release knows no higher version, so it names nobody.
    named = (page.get("cluster_version_held_back_by") for page in telling if page["cluster_version"] == version)
    held_back: Mapping[str, str] = next(filter(None, named), {})
    lines = [f"it is held back by node {node}: {why}" for node, why in held_back.items()]
    running = [] if algorithm is None else [f"consensus algorithm {algorithm}" + (f": {warning}" if warning else "")]
    engines = ", ".join(sorted({page["engine"] for page in pages.values() if "engine" in page}))
    running += [f"storage engine {engines}"] if engines else []
    return [f"cluster version {version}", *lines, *running]


def read_consistency(pages: Mapping[str, Mapping[str, Any]]) -> list[str]:
    """The default level of reads. It is named for each node if the nodes differ."""
    levels = {page["node_id"]: page["read_consistency"] for page in pages.values()}
    distinct = set(levels.values())
    if not distinct:
        return []
    by_node = ", ".join(f"{level} on node {node}" for node, level in sorted(levels.items()))
    return [f"read consistency {by_node if len(distinct) > 1 else distinct.pop()}"]


def find_placement(pages: Mapping[str, Mapping[str, Any]]) -> Placement:
    """How the voters are spread over machines and zones. Only nodes on Kubernetes know that."""
    return best_informed(page.get("kubernetes", {}).get("placement", {}) for page in pages.values())


def access(pages: Mapping[str, Mapping[str, Any]]) -> tuple[bool | None, list[str]]:
    """Whether the cluster is closed, as the node says that has applied most, and what is not as it was asked for."""
    telling = sorted((page for page in pages.values() if "access" in page), key=lambda page: -page["applied_index"])
    said = [page["access"] for page in telling]
    closed = next((each["closed"] for each in said if each["closed"] is not None), None)
    problems = list(dict.fromkeys(problem for each in said for problem in each["problems"]))
    if closed is False and any(each["closed_wanted"] for each in said):
        problems.append(
            "the cluster is OPEN although its settings ask for a closed one; give its programs rights, then "
            "kvorum access close (Helm: access.closeExisting=true, or closed=false if it is meant to be open)"
        )
    return closed, problems


def access_lines(closed: bool | None, problems: list[str]) -> list[str]:
    """The same for people."""
    state = {True: ["closed: a request needs a right"], False: ["open: everybody may do everything"], None: []}
    return [f"access: {line}" for line in (*state[closed], *problems)]
