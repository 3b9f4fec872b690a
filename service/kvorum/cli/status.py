"""``kvorum status``: shows the status of all nodes in one table."""

from __future__ import annotations

import time
from dataclasses import asdict
from itertools import combinations
from typing import TYPE_CHECKING, Any, Final

from kvorum.cli.declare import command
from kvorum.cli.nodes import Asked, newest_view, without_leader
from kvorum.cli.one_cluster import different_clusters
from kvorum.cli.output import console, print_json, show_behind
from kvorum.cli.status_facts import fact_lines
from kvorum.cli.status_pages import complete_pages, options_of, read_pages
from kvorum.cli.target import Target, cluster
from kvorum.core.exit_codes import ExitCode
from kvorum.core.status import Sickness
from kvorum.status.placement import find_placement
from kvorum.status.problems import diagnose
from kvorum.status.survey import CRITICAL, SILENT_S
from kvorum_client import NodeStatus

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from rich.table import Table

    from kvorum.cli.nodes import Node
    from kvorum.status.page import Page
    from kvorum.status.survey import Problem
    from kvorum_client import KvorumError

    Answers = Mapping[str, NodeStatus | KvorumError]
    Pages = Mapping[str, Page]


_STOPPING: Final = "[yellow]stopping[/yellow]"
_IN_CONTACT: Final = "in contact"

_FROM_PAGES: Final = (
    "access",
    "advice",
    "algorithm",
    "archive",
    "backup_failure",
    "certificate_unusable",
    "cluster_id",
    "cluster_version",
    "cluster_version_held_back_by",
    "connections",
    "damage",
    "engine",
    "last_backup",
    "membership",
    "read_consistency",
    "rebuild",
    "restored_from",
    "scan",
    "stopping",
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

    Below the table, each problem has a sentence and its way out.

    The exit code is 4 if there is no leader, or the leader's disk is full or hangs. It is 1 if the nodes belong to
    different clusters.
    """
    nodes = await Asked(target).find_nodes()
    answers = {node.endpoint: node.answer for node in nodes}
    pages = await read_pages(nodes)
    leader = leader_of(answers)
    mixed = different_clusters(pages) or two_leaders(answers)
    complete = await complete_pages(target, nodes, pages)
    problems = diagnose(complete.values(), time.time() * 1000, options_of(target, nodes), without_leader(nodes))
    if target.json:
        _print_json(nodes, leader, pages, mixed, problems)
    else:
        _print_text(nodes, leader, pages, mixed, problems)
    if mixed is not None:
        return ExitCode.FAILED
    serves = _leads_beyond_tunnel(nodes) if leader is None else _can_write(leader, pages.get(leader.endpoint, {}))
    return ExitCode.DONE if serves else ExitCode.NO_CLUSTER


def _leads_beyond_tunnel(nodes: Sequence[Node]) -> bool:
    """Whether a follower behind a port-forward hears a leader; one whose disk is full or hangs falls silent."""
    view = newest_view(node.answer for node in nodes)
    return view is not None and view.leader_endpoint in _beyond_tunnel(nodes)


def _can_write(leader: NodeStatus, page: Page) -> bool:
    """A slow leader still can, but not one whose disk is full or hangs."""
    checks = page.get("checks", {})
    return leader.sickness != Sickness.FULL and checks.get("disk_space", True) and checks.get("log_writable", True)


def _print_text(
    nodes: Sequence[Node], leader: NodeStatus | None, pages: Pages, mixed: str | None, problems: list[Problem]
) -> None:
    _print_table(nodes, pages)
    terminal = console()
    for line in (*([] if mixed else _leader_lines(nodes, leader)), *fact_lines(list(pages.values()))):
        terminal.print(line, markup=False, soft_wrap=True)
    for problem in problems:
        style = "red" if problem.level == CRITICAL else "yellow"
        terminal.print(str(problem), style=style, markup=False, emoji=False, highlight=False, soft_wrap=True)
    if mixed:
        terminal.print(mixed, style="red", markup=False)


def _leader_lines(nodes: Sequence[Node], leader: NodeStatus | None) -> Iterator[str]:
    """Explain a table without a leader, or with two."""
    answers = [node.answer for node in nodes if isinstance(node.answer, NodeStatus)]
    if leader is None:
        named = {each.leader_id: each.leader_endpoint for each in answers if each.leader_id is not None}
        yield from (f"none of these leads; node {node_id} at {place} is said to" for node_id, place in named.items())
        return
    for former in {each.node_id for each in answers if each.role == "leader"} - {leader.node_id}:
        yield (
            f"node {former} no longer leads, but has not noticed yet: "
            f"node {leader.node_id} has replaced it in term {leader.term}"
        )


def _print_json(
    nodes: Sequence[Node], leader: NodeStatus | None, pages: Pages, mixed: str | None, problems: list[Problem]
) -> None:
    rows = []
    for node in nodes:
        page: Mapping[str, Any] = pages.get(node.endpoint, {})
        rows.append(_row(node, nodes) | {name: page[name] for name in _FROM_PAGES if name in page})
    document = {"leader": leader and leader.endpoint, "problem": mixed, "nodes": rows}
    more = {"placement": placement} if (placement := find_placement(pages.values())) else {}
    print_json({**document, **more, "problems": list(map(asdict, problems))})


def _row(node: Node, nodes: Sequence[Node]) -> dict[str, object]:
    """For a node that does not answer, the peer speaks that knows most."""
    if isinstance(node.answer, NodeStatus):
        return asdict(node.answer) | {"reachable": True}
    row: dict[str, object] = {"endpoint": node.endpoint, "node_id": node.node_id, "reachable": False}
    row |= {"error": str(node.answer)} | ({"in_contact": True} if node.endpoint in _beyond_tunnel(nodes) else {})
    view = newest_view(each.answer for each in nodes)
    member = next((member for member in (view.members if view else ()) if member.node_id == node.node_id), None)
    return row if member is None else row | {"sickness": member.sickness, "aside": member.aside}


def _print_table(nodes: Sequence[Node], pages: Pages) -> None:
    table = _new_table()
    commit = max((node.answer.commit_index for node in nodes if isinstance(node.answer, NodeStatus)), default=0)
    beyond = _beyond_tunnel(nodes)
    problems, states = [], set()
    for node in nodes:
        page, number = pages.get(node.endpoint, {}), "" if node.node_id is None else str(node.node_id)
        if isinstance(node.answer, NodeStatus):
            table.add_row(node.endpoint, number, *_cells(node.answer, page, commit))
            continue
        state = _state_without_answer(node, page, beyond)
        states.add(state)
        table.add_row(node.endpoint, number, state)
        if state not in {_STOPPING, _IN_CONTACT}:
            problems.append(f"{node.endpoint}: {node.answer}")
    terminal = console()
    terminal.print(table)
    if _IN_CONTACT in states:
        problems.append("in contact: the node that answers hears them; their own addresses do not work from here")
    for problem in problems:
        terminal.print(problem, markup=False, soft_wrap=True)


def _new_table() -> Table:
    from rich.table import Table

    table = Table(title=None)
    for heading in ("endpoint", "node", "role", "term", "leader", "commit", "applied", "behind", "uptime", "version"):
        table.add_column(heading, justify="left" if heading in {"endpoint", "role", "version"} else "right")
    return table


def _state_without_answer(node: Node, page: Page, beyond: set[str]) -> str:
    if page.get("stopping"):  # its client port has closed
        return _STOPPING
    if node.endpoint in beyond:
        return _IN_CONTACT
    return "[red]refuses[/red]" if node.refuses else "[red]unreachable[/red]"


def _cells(answer: NodeStatus, page: Page, commit: int) -> list[str]:
    """The columns from the role on."""
    role = f"[green]{answer.role}[/green]" if answer.role == "leader" else answer.role
    if page.get("membership") in {"removed", "replaced"}:
        role = f"[red]{page['membership']}[/red]"
    return [
        role,
        str(answer.term),
        "-" if answer.leader_id is None else str(answer.leader_id),
        str(answer.commit_index),
        str(answer.applied_index),
        show_behind(max(0, commit - answer.applied_index), commit),
        _duration(answer.uptime_seconds),
        answer.server_version,
    ]


def _beyond_tunnel(nodes: Sequence[Node]) -> set[str]:
    """Members that are alive, if the cluster answers at none of its own addresses, as behind a port-forward."""
    view = newest_view(node.answer for node in nodes)
    if view is None or view.leader_id is None:
        return set()
    own = {member.kv_endpoint for member in view.members}
    failed = {node.endpoint for node in nodes if not (isinstance(node.answer, NodeStatus) or node.refuses)}
    if any(node.endpoint in own - failed for node in nodes):
        return set()
    return failed & _heard_by(view)


def _heard_by(view: NodeStatus) -> set[str]:
    ages_ms = {member.kv_endpoint: member.last_contact_ms for member in view.members}
    return {endpoint for endpoint, age_ms in ages_ms.items() if age_ms is not None and age_ms < SILENT_S * 1000}


def _duration(seconds: int) -> str:
    days, rest = divmod(seconds, 86400)
    hours, rest = divmod(rest, 3600)
    minutes, left = divmod(rest, 60)
    if days:
        return f"{days}d{hours}h"
    if hours:
        return f"{hours}h{minutes}m"
    return f"{minutes}m{left}s" if minutes else f"{left}s"
