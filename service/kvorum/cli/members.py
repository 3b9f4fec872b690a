"""``kvorum member`` and ``kvorum leader``: show and change the members and the leader."""

from __future__ import annotations

import asyncio
import re
import threading
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal

import typer

from kvorum.admin.client import NO_CLUSTER, AdminError
from kvorum.cli.declare import command
from kvorum.cli.http_ports import end
from kvorum.cli.nodes import Asked, ask, newest_view, without_leader
from kvorum.cli.output import console, fail, note, print_json, read_endpoint, read_endpoints, say_waiting, show_behind
from kvorum.cli.target import Target, cluster, timeout_option
from kvorum.cluster.copies import KEEP_THE_DIRECTORY
from kvorum.config.member_list import KEEPS_ITS_PLACE
from kvorum.core.exit_codes import ExitCode

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

ANSWER_MARGIN_S: Final = 5.0
"""Added to the command's timeout when waiting for a node, so that the node's own answer is shown."""

NOTICE_S: Final = 1.5
"""After this long without an answer, tell the user if there is no leader."""

SILENT_S: Final = 3.0
"""A member that was not heard for this long is shown as silent; members report once a second."""

NodeId = Annotated[int, typer.Argument(help="The node's id, as kvorum member list shows it.", min=0)]
PeerEndpoint = Annotated[
    str | None,
    typer.Option("--peer-endpoint", help="The endpoint for peers, as host:port. Default: the client port minus 2000."),
]
Force = Annotated[
    bool,
    typer.Option(
        "--force",
        help=(
            "Make the change even if too few voters answer, if no sound copy of the data is left, or if the node is up "
            "or far behind."
        ),
    ),
]
_QUICK: Final = cluster(timeout_option(10.0, "Seconds the change may take."))
_CHANGE: Final = cluster(timeout_option(30.0, "Seconds the change may take."))


@command("member list", _QUICK)
def list_members(target: Target) -> int:
    """List all members with their role, health and progress. The exit code is 4 if no leader is known."""
    document = _members(target)
    if target.json:
        print_json(document)
    else:
        _print_members(document)
    return ExitCode.NO_CLUSTER if document.get("leader_id") is None else ExitCode.DONE


@command("member add", _CHANGE)
def add_member(
    target: Target,
    endpoint: Annotated[str, typer.Argument(help="The client endpoint of the new node, as host:port.")],
    peer_endpoint: PeerEndpoint = None,
    node_id: Annotated[
        int | None, typer.Option("--node-id", "-n", help="The id of the new node. Default: the next id.", min=0)
    ] = None,
) -> None:
    """Add a node as a learner, which does not vote. The learner becomes a voter once it has caught up."""
    arguments: dict[str, object] = {"client_endpoint": read_endpoint(endpoint)}
    if peer_endpoint is not None:
        arguments["peer_endpoint"] = read_endpoint(peer_endpoint)
    if node_id is not None:
        arguments["node_id"] = node_id
    document = _change(target, "/admin/members/add", arguments)
    added = document["node_id"]
    next_step = (
        f"start it with an empty data directory: kvorum serve -n {added}, with a file that lists all members "
        "and it; it becomes a voter by itself once it has caught up (kvorum member list)"
    )
    # Do not advise an empty directory for a node that was a member before: it may hold data.
    waits = any(
        member["node_id"] == added and not member["voter"] and member["incarnation"] is None
        for member in document["members"]
    )
    _done(target, document, next_step if waits else None)
    _explain_places(target)


@command("member promote", _CHANGE)
def promote_member(target: Target, node_id: NodeId, force: Force = False) -> None:
    """Make a learner a voter now. The leader also does this automatically once the learner has caught up."""
    _done(target, _change(target, "/admin/members/promote", {"node_id": node_id, "force": force}))


@command("member remove", _CHANGE)
def remove_member(target: Target, node_id: NodeId, force: Force = False) -> None:
    """Remove a node permanently, whether it runs or not. Its data directory cannot be used again."""
    document = _change(target, "/admin/members/remove", {"node_id": node_id, "force": force})
    deletion = (
        "" if KEEP_THE_DIRECTORY in document["text"] else " and delete its data directory, which cannot be used again"
    )
    _done(target, document, f"stop its process{deletion}")
    _explain_places(target)


@command("member replace", _CHANGE)
def replace_member(
    target: Target,
    node_id: NodeId,
    endpoint: Annotated[
        str | None,
        typer.Option("--endpoint", help="The new client endpoint, as host:port. Default: the current endpoint."),
    ] = None,
    peer_endpoint: PeerEndpoint = None,
    force: Force = False,
) -> None:
    """Let a node that has lost its disk rejoin as a learner, with an empty data directory."""
    arguments: dict[str, object] = {"node_id": node_id, "force": force}
    if endpoint is not None:
        arguments["client_endpoint"] = read_endpoint(endpoint)
    if peer_endpoint is not None:
        arguments["peer_endpoint"] = read_endpoint(peer_endpoint)
    document = _change(target, "/admin/members/replace", arguments)
    _done(
        target,
        document,
        f"start node {node_id} with an empty data directory; it becomes a voter by itself once it has caught up "
        "(kvorum member list)",
    )


@command("leader show", _QUICK)
def show_leader(target: Target) -> int:
    """Show the leader, as known to the first node that answers. The exit code is 4 if no leader is known."""
    document = _members(target, otherwise=_leader_by_client_ports)
    leader, term = document.get("leader_id"), document.get("term")
    endpoint = document.get("leader_endpoint")
    if target.json:
        print_json({"leader_id": leader, "leader_endpoint": endpoint, "term": term})
    elif leader is None:
        print("no leader is known; look at the nodes with kvorum status")
    else:
        print(f"node {leader} at {endpoint} leads in term {term}")
    return ExitCode.NO_CLUSTER if leader is None else ExitCode.DONE


@command("leader move", _QUICK)
def move_leader(
    target: Target,
    node_id: Annotated[
        int | None,
        typer.Argument(help="The id of the next leader. Default: the voter that has the most of the log.", min=0),
    ] = None,
) -> None:
    """Move leadership to another voter, without an outage."""
    _done(target, _change(target, "/admin/leader/move", {} if node_id is None else {"node_id": node_id}))


def _leader_by_client_ports(target: Target) -> dict[str, Any] | None:
    view = newest_view(asyncio.run(ask(target, read_endpoints(target.endpoints))).values())
    if view is None:
        return None
    endpoints = {member.node_id: member.kv_endpoint for member in view.members}
    endpoint = None if view.leader_id is None else endpoints.get(view.leader_id)
    return {"leader_id": view.leader_id, "leader_endpoint": endpoint, "term": view.term}


def _members(target: Target, otherwise: Callable[[Target], dict[str, Any] | None] = lambda _: None) -> dict[str, Any]:
    read_endpoints(target.endpoints)  # wrong ones are refused also beside --http-endpoints
    try:
        return target.admin(target.timeout + ANSWER_MARGIN_S).get("/admin/members")
    except AdminError as problem:
        may_be_elsewhere = target.http_endpoints is None and problem.code in NO_CLUSTER  # the HTTP ports were guessed
        if may_be_elsewhere and (found := otherwise(target)):
            return found
        end(problem, change=False)


def _change(target: Target, path: str, arguments: Mapping[str, object]) -> dict[str, Any]:
    """Ask for a change. If that takes long or fails, tell the user whether there is a leader."""
    client, asked = target.admin(target.timeout + ANSWER_MARGIN_S), Asked(replace(target, http_endpoints=None))
    answered = threading.Event()

    def leaderless() -> str | None:
        nodes = asyncio.run(asked.find_nodes())
        view = newest_view(node.answer for node in nodes)
        return without_leader(nodes) if view is None or view.leader_id is None else None

    def notice() -> None:
        while not answered.wait(NOTICE_S):
            if reason := leaderless():
                say_waiting(reason)
                return

    threading.Thread(target=notice, daemon=True).start()
    try:
        return client.post(path, {**arguments, "timeout_s": target.timeout})
    except AdminError as problem:
        reason = leaderless() if problem.code in NO_CLUSTER else None
        end(AdminError(f"{reason}; {problem}", problem.code) if reason else problem, change=True)
    except KeyboardInterrupt:
        fail("interrupted; the change may still be made: check with kvorum member list", ExitCode.INTERRUPTED)
    finally:
        answered.set()


def _done(target: Target, document: Mapping[str, Any], next_step: str | None = None) -> None:
    target.print(document["text"] + (f"\nnext: {next_step}" if next_step else ""), document)


def _explain_places(target: Target) -> None:
    if not target.json:
        note(KEEPS_ITS_PLACE)


def _print_members(document: Mapping[str, Any]) -> None:
    from rich.table import Table

    terminal, members = console(), document["members"]
    # The names of pods differ only in their first label. A terminal shows the rest once; scripts get all of it.
    domain = _common_domain(members) if terminal.is_terminal else ""
    table = Table(caption=f"host names end in {domain}" if domain else None, caption_justify="left")
    for heading in ("node", "role", "client endpoint", "peer endpoint", "data directory", "health", "behind", "heard"):
        justify: Literal["left", "right"] = "right" if heading in {"node", "behind", "heard"} else "left"
        table.add_column(heading, justify=justify, overflow="fold")
    for member in members:
        role = "voter" if member["voter"] else "learner"
        heard = member.get("last_contact_s")
        table.add_row(
            str(member["node_id"]),
            f"[green]{role}, leader[/green]" if member["node_id"] == document.get("leader_id") else role,
            member["client_endpoint"].replace(f"{domain}:", ":"),
            (member["peer_endpoint"] or "-").replace(f"{domain}:", ":"),
            member.get("incarnation") or "not seen yet",
            _show_health(member),
            show_behind(member.get("behind"), document.get("commit_index", 0)),
            "-" if heard is None else f"{heard:.1f} s",
        )
    terminal.print(table)
    if document.get("leader_id") is None:
        terminal.print("[red]no leader[/red]")


def _common_domain(members: Sequence[Mapping[str, Any]]) -> str:
    """What follows the first label in all host names, with its dot; empty if they differ, or are addresses."""
    endpoints = filter(None, (member[name] for member in members for name in ("client_endpoint", "peer_endpoint")))
    found = (re.fullmatch(r"[\w-]+(\.[\w.-]*[A-Za-z][\w.-]*):\d+", endpoint) for endpoint in endpoints)
    domains = {match[1] if match else "" for match in found}
    return domains.pop() if len(domains) == 1 else ""


def _show_health(member: Mapping[str, Any]) -> str:
    """The health to show. A silent member keeps its last health until the timeout, so show its silence instead."""
    health, heard = member.get("health", "-"), member.get("last_contact_s")
    if member.get("incarnation") is None:
        return "not seen yet"
    if health != "unreachable" and (heard or 0) >= SILENT_S:
        return f"silent for {heard:.0f} s"
    return f"sick ({member['sickness']})" if member.get("sickness") else health
