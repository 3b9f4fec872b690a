"""``kvorum status``: shows the status of all nodes in one table."""

from __future__ import annotations

from dataclasses import asdict
from itertools import combinations
from typing import TYPE_CHECKING, Any, Final

from kvorum.cli._soundness import damage_lines, difference_lines, rebuild_lines, scan_lines
from kvorum.cli._status_limits import limit_lines
from kvorum.cli.declare import command
from kvorum.cli.last_backup import backup_lines
from kvorum.cli.members import SILENT_S
from kvorum.cli.nodes import Asked, newest_view, without_leader
from kvorum.cli.one_cluster import different_clusters
from kvorum.cli.output import console, print_json, show_behind
from kvorum.cli.status_pages import (
    access,
    access_lines,
    cluster_version,
    find_placement,
    read_consistency,
    read_pages,
)
from kvorum.cli.target import Target, cluster
from kvorum.core.exit_codes import ExitCode
from kvorum.core.status import Sickness
from kvorum.observe.obstacles import is_full, reasons
from kvorum.observe.placement import describe_placement
from kvorum.observe.sickness import describe_sickness
from kvorum_client import NodeStatus

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from rich.table import Table

    from kvorum.cli.nodes import Node
    from kvorum_client import KvorumError, Member

    Answers = Mapping[str, NodeStatus | KvorumError]
    Pages = Mapping[str, Mapping[str, Any]]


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

    A sentence names each sick node, and says why it is sick.

    The exit code is 4 if there is no leader, or the leader's disk is full or hangs. It is 1 if the nodes belong to
    different clusters.
    """
    nodes = await Asked(target).find_nodes()
    answers = {node.endpoint: node.answer for node in nodes}
    pages = await read_pages(nodes)
    leader = leader_of(answers)
    problem = different_clusters(pages) or two_leaders(answers)
    if target.json:
        _print_json(nodes, leader, pages, problem)
    else:
        _print_text(nodes, leader, pages, problem)
    if problem is not None:
        return ExitCode.FAILED
    serves = _leads_beyond_tunnel(nodes) if leader is None else _can_write(leader, pages.get(leader.endpoint, {}))
    return ExitCode.DONE if serves else ExitCode.NO_CLUSTER


def _leads_beyond_tunnel(nodes: Sequence[Node]) -> bool:
    """Whether a follower behind a port-forward hears a leader; one whose disk is full or hangs falls silent."""
    view = newest_view(node.answer for node in nodes)
    return view is not None and view.leader_endpoint in _beyond_tunnel(nodes)


def _can_write(leader: NodeStatus, page: Mapping[str, Any]) -> bool:
    """A slow leader still can, but not one whose disk is full or hangs."""
    return not is_full(page) and leader.sickness != Sickness.FULL and page.get("checks", {}).get("log_writable", True)


def _print_text(nodes: Sequence[Node], leader: NodeStatus | None, pages: Pages, problem: str | None) -> None:
    _print_table(nodes, pages)
    versions = cluster_version(pages, None if leader is None else leader.endpoint)
    facts = [*versions, *read_consistency(pages), *access_lines(*access(pages)), *backup_lines(pages)]
    facts += scan_lines(pages)
    facts += describe_placement(find_placement(pages))
    for line in facts:
        console().print(line, markup=False, soft_wrap=True)
    _print_reasons(nodes, leader, pages)
    for line in limit_lines(nodes, leader, pages):
        console().print(line, style="yellow", markup=False, soft_wrap=True)
    for line in (
        *_sick_lines(nodes, pages),
        *damage_lines(pages),
        *rebuild_lines(pages),
        *difference_lines(pages),
        *_unready_lines(pages),
        *_stopping_lines(pages),
        *_certificate_lines(pages),
    ):
        console().print(line, style="yellow", markup=False, soft_wrap=True)
    if problem is not None:
        console().print(problem, style="red", markup=False)
    elif leader is not None:
        for line in _replaced_lines(nodes, leader):
            console().print(line, markup=False, soft_wrap=True)


def _as_member(node: Node, nodes: Sequence[Node]) -> Member | None:
    """The node in its own list of members; if it does not answer, in the list of the peer that knows most."""
    view = node.answer if isinstance(node.answer, NodeStatus) else newest_view(each.answer for each in nodes)
    return next((member for member in (view.members if view else ()) if member.node_id == node.node_id), None)


def _sick_lines(nodes: Sequence[Node], pages: Pages) -> Iterator[str]:
    """Nodes go by their own addresses here, because the address that was asked may stand for all of them."""
    without_inodes = {page["node_id"] for page in pages.values() if page.get("lacks_inodes")}
    for node in {node.node_id: node for node in nodes}.values():
        member = _as_member(node, nodes)
        if member is not None and member.sickness:
            name = f"node {member.node_id} at {member.kv_endpoint}"
            lacks_inodes = member.node_id in without_inodes
            text = describe_sickness(name, member.sickness, aside=member.aside, lacks_inodes=lacks_inodes)
            yield text if isinstance(node.answer, NodeStatus) else f"{text} Its peers say so."


def _certificate_lines(pages: Pages) -> Iterator[str]:
    for node_id in sorted({page["node_id"] for page in pages.values() if page.get("certificate_unusable")}):
        yield f"node {node_id} has unusable certificate files; its log says why. Replace the files before any restart"


def _unready_lines(pages: Pages) -> Iterator[str]:
    """The fault tolerance counts votes, but a disruption budget counts Ready pods."""
    if not find_placement(pages):
        return
    running = [page for page in pages.values() if "kubernetes" in page and not page.get("stopping")]
    unready = {page["kubernetes"]["pod"] for page in running if not all(page.get("checks", {}).values())}
    for pod in sorted(unready):
        yield f"pod {pod} is not Ready, so the disruption budget can block the drain of another pod's machine"


def _stopping_lines(pages: Pages) -> Iterator[str]:
    stopping = {page["node_id"]: page.get("kubernetes", {}) for page in pages.values() if page.get("stopping")}
    for node_id, pod in stopping.items():
        if missing := ", ".join(pod.get("missing_pods", ())):
            yield (
                f"node {node_id} is stopping, but the quorum needs it. "
                f"Bring pod {missing} back before {pod['stop_deadline']}: then node {node_id} stops anyway"
            )
        else:
            yield f"node {node_id} is stopping"


def _replaced_lines(nodes: Sequence[Node], leader: NodeStatus) -> Iterator[str]:
    for answer in (node.answer for node in nodes):
        if isinstance(answer, NodeStatus) and answer.role == "leader" and answer.node_id != leader.node_id:
            yield (
                f"node {answer.node_id} no longer leads, but has not noticed yet: "
                f"node {leader.node_id} has replaced it in term {leader.term}"
            )


def _print_json(nodes: Sequence[Node], leader: NodeStatus | None, pages: Pages, problem: str | None) -> None:
    rows: list[dict[str, object]] = []
    for node in nodes:
        if isinstance(node.answer, NodeStatus):
            rows.append(asdict(node.answer) | {"reachable": True})
        else:
            why = str(node.answer)
            rows.append({"endpoint": node.endpoint, "node_id": node.node_id, "reachable": False, "error": why})
            rows[-1] |= {"in_contact": True} if node.endpoint in _beyond_tunnel(nodes) else {}
            member = _as_member(node, nodes)
            rows[-1] |= {} if member is None else {"sickness": member.sickness, "aside": member.aside}
        page = pages.get(node.endpoint, {})
        rows[-1] |= {name: page[name] for name in _FROM_PAGES if name in page}
    more = {"placement": placement} if (placement := find_placement(pages)) else {}
    print_json({"leader": None if leader is None else leader.endpoint, "problem": problem, "nodes": rows, **more})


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


def _state_without_answer(node: Node, page: Mapping[str, Any], beyond: set[str]) -> str:
    if page.get("stopping"):  # its client port has closed
        return _STOPPING
    if node.endpoint in beyond:
        return _IN_CONTACT
    return "[red]refuses[/red]" if node.refuses else "[red]unreachable[/red]"


def _cells(answer: NodeStatus, page: Mapping[str, Any], commit: int) -> list[str]:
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
