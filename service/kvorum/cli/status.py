"""``kvorum status``: shows the status of all nodes in one table."""

from __future__ import annotations

from dataclasses import asdict
from itertools import combinations
from typing import TYPE_CHECKING, Any, Final

from kvorum.cli.declare import command
from kvorum.cli.last_backup import backup_lines
from kvorum.cli.members import SILENT_S
from kvorum.cli.nodes import REFUSALS, Asked, newest_view, without_leader
from kvorum.cli.output import console, print_json, show_behind
from kvorum.cli.status_pages import (
    access,
    access_lines,
    cluster_version,
    different_clusters,
    is_full,
    read_pages,
    reasons,
)
from kvorum.cli.target import Target, cluster
from kvorum.config.compat import like_first_release
from kvorum.core.exit_codes import ExitCode
from kvorum_client import NodeStatus

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from kvorum.cli.nodes import Node
    from kvorum_client import KvorumError

    Answers = Mapping[str, NodeStatus | KvorumError]
    Pages = Mapping[str, Mapping[str, Any]]


_FROM_PAGES: Final = (
    "access",
    "advice",
    "algorithm",
    "archive",
    "backup_failure",
    "cluster_id",
    "cluster_version",
    "cluster_version_held_back_by",
    "engine",
    "last_backup",
    "membership",
    "restored_from",
    "waits_for",
    "refused_by",
    "called_from_cluster",
    "warning",
)


def leader_of(answers: Mapping[str, NodeStatus | KvorumError]) -> NodeStatus | None:
    """The node that reports to be the leader; if two do, the one with the higher term."""
    leaders = [status for status in answers.values() if isinstance(status, NodeStatus) and status.role == "leader"]
    return max(leaders, key=lambda status: status.term, default=None)


def two_leaders(answers: Answers) -> str | None:
    """A message if two nodes lead in the same term, have no member in common, or one of them runs alone."""
    leaders = [status for status in answers.values() if isinstance(status, NodeStatus) and status.role == "leader"]
    for one, other in combinations(leaders, 2):
        both = f"these nodes belong to different clusters: {one.endpoint} and {other.endpoint} both lead"
        if one.term == other.term and one.node_id != other.node_id:
            return f"{both} in term {one.term}"
        places, others = ({(m.node_id, m.kv_endpoint) for m in status.members} for status in (one, other))
        if places.isdisjoint(others):
            return f"{both}, and have no member in common"
        for alone, members in ((one, others), (other, places)):
            if len(alone.members) == 1 < len(members):
                return f"{both}, and {alone.endpoint} runs alone. Was it started without --config?"
    return None


@command("status", cluster())
async def status(target: Target) -> int:
    """
    Show the role, term and progress of all members. One endpoint is enough to find them.

    The exit code is 4 if there is no leader or the leader's disk is full. It is 1 if the nodes belong to different
    clusters.
    """
    nodes = await Asked(target).find_nodes()
    answers = {node.endpoint: node.answer for node in nodes}
    pages = await read_pages(nodes)
    leader = leader_of(answers)
    problem = different_clusters(pages) or two_leaders(answers)
    if target.json:
        _print_json(nodes, leader, pages, problem)
    else:
        _print_table(nodes, pages)
        versions = cluster_version(pages, None if leader is None else leader.endpoint)
        for line in () if like_first_release() else [*versions, *access_lines(*access(pages)), *backup_lines(pages)]:
            console().print(line, markup=False, soft_wrap=True)
        _print_reasons(nodes, leader, pages)
        if problem is not None:
            console().print(problem, style="red", markup=False)
    if problem is not None:
        return ExitCode.FAILED
    serves = leader is not None and not is_full(pages.get(leader.endpoint, {}))
    return ExitCode.DONE if serves else ExitCode.NO_CLUSTER


def _print_json(nodes: Sequence[Node], leader: NodeStatus | None, pages: Pages, problem: str | None) -> None:
    rows: list[dict[str, object]] = []
    for node in nodes:
        if isinstance(node.answer, NodeStatus):
            rows.append(asdict(node.answer) | {"reachable": True})
        else:
            why = str(node.answer)
            rows.append({"endpoint": node.endpoint, "node_id": node.node_id, "reachable": False, "error": why})
            rows[-1] |= {"in_contact": True} if node.endpoint in _beyond_tunnel(nodes) else {}
        page = pages.get(node.endpoint, {})
        rows[-1] |= {name: page[name] for name in _FROM_PAGES if name in page}
    print_json({"leader": None if leader is None else leader.endpoint, "problem": problem, "nodes": rows})


def _print_table(nodes: Sequence[Node], pages: Pages) -> None:
    from rich.table import Table

    commit = max((node.answer.commit_index for node in nodes if isinstance(node.answer, NodeStatus)), default=0)
    table = Table(title=None)
    for heading in ("endpoint", "node", "role", "term", "leader", "commit", "applied", "behind", "uptime", "version"):
        table.add_column(heading, justify="left" if heading in {"endpoint", "role", "version"} else "right")
    problems, beyond = [], _beyond_tunnel(nodes)
    for node in nodes:
        answer, number = node.answer, "" if node.node_id is None else str(node.node_id)
        if node.endpoint in beyond:
            table.add_row(node.endpoint, number, "in contact", *[""] * 7)
            continue
        if not isinstance(answer, NodeStatus):
            state = "refuses" if isinstance(answer, REFUSALS) else "unreachable"
            table.add_row(node.endpoint, number, f"[red]{state}[/red]", *[""] * 7)
            problems.append(f"{node.endpoint}: {answer}")
            continue
        role = f"[green]{answer.role}[/green]" if answer.role == "leader" else answer.role
        membership = pages.get(node.endpoint, {}).get("membership")
        if membership in {"removed", "replaced"}:
            role = f"[red]{membership}[/red]"
        table.add_row(
            node.endpoint,
            number,
            role,
            str(answer.term),
            "-" if answer.leader_id is None else str(answer.leader_id),
            str(answer.commit_index),
            str(answer.applied_index),
            show_behind(max(0, commit - answer.applied_index), commit),
            _duration(answer.uptime_seconds),
            answer.server_version,
        )
    terminal = console()
    terminal.print(table)
    if beyond:
        problems.append("in contact: the node that answers hears them; their own addresses do not work from here")
    for problem in problems:
        terminal.print(problem, markup=False)


def _beyond_tunnel(nodes: Sequence[Node]) -> set[str]:
    """Members that are alive, if the cluster answers at none of its own addresses, as behind a port-forward."""
    view = newest_view(node.answer for node in nodes)
    if view is None or view.leader_id is None:
        return set()
    own = {member.kv_endpoint for member in view.members}
    failed = {node.endpoint for node in nodes if not isinstance(node.answer, (NodeStatus, *REFUSALS))}
    if any(node.endpoint in own - failed for node in nodes):
        return set()
    heard = (
        each for each in view.members if each.last_contact_ms is not None and each.last_contact_ms < SILENT_S * 1000
    )
    return failed & {member.kv_endpoint for member in heard}


def _print_reasons(nodes: Sequence[Node], leader: NodeStatus | None, pages: Pages) -> None:
    """Print why nodes are in no cluster, and which node leads if none of these does."""
    terminal = console()
    for endpoint, page in pages.items():
        for reason in reasons(endpoint, page):
            terminal.print(reason, markup=False)
    if leader is not None:
        return
    statuses = [node.answer for node in nodes if isinstance(node.answer, NodeStatus)]
    named = {status.leader_id: status.leader_endpoint for status in statuses if status.leader_id is not None}
    for node_id, leader_endpoint in named.items():
        terminal.print(f"none of these leads; node {node_id} at {leader_endpoint} is said to", markup=False)
    if not named:
        terminal.print(without_leader(nodes), style="red", markup=False)
        for node in nodes:
            if isinstance(node.answer, NodeStatus) and node.endpoint not in pages and node.https:
                address = f"http://{node.https[0]}/status"
                terminal.print(f"{node.endpoint}: {address} says why, if the node serves HTTP there", markup=False)


def _duration(seconds: int) -> str:
    days, rest = divmod(seconds, 86400)
    hours, rest = divmod(rest, 3600)
    minutes, left = divmod(rest, 60)
    if days:
        return f"{days}d{hours}h"
    if hours:
        return f"{hours}h{minutes}m"
    return f"{minutes}m{left}s" if minutes else f"{left}s"
