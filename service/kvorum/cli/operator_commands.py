"""Declares the sub-commands for operators: members and leader."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from kvorum.cli.options import LOCALHOST, Endpoints, HttpEndpoints, Output
from kvorum.cli.output import OutputFormat

member = typer.Typer(
    help="Members of the cluster: list, add, promote, remove, replace, relocate.", no_args_is_help=True
)
leader = typer.Typer(help="The leader: show or move it.", no_args_is_help=True)

NodeId = Annotated[int, typer.Argument(help="The node's id, as kvorum member list shows it.", min=0)]
Wait = Annotated[float, typer.Option("--timeout", help="Seconds the change may take.", min=0.1, max=600.0)]
PeerEndpoint = Annotated[
    str | None, typer.Option("--peer-endpoint", help="Endpoint for peers, host:port; default: client port - 2000.")
]
Force = Annotated[
    bool, typer.Option("--force", help="Do it although too few voters answer, or the node is up or far behind.")
]


@member.command("list")
def list_members(
    *,
    endpoints: Endpoints = LOCALHOST,
    http_endpoints: HttpEndpoints = None,
    timeout: Wait = 10.0,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Show all members with role, health and progress. Exit code 4 if no leader is known."""
    from kvorum.cli.members import MemberCommand

    MemberCommand(endpoints, http_endpoints, timeout, output).list_members()


@member.command("add")
def add_member(
    *,
    endpoint: Annotated[str, typer.Argument(help="Client endpoint of the new node, host:port.")],
    peer_endpoint: PeerEndpoint = None,
    node_id: Annotated[int | None, typer.Option("--node-id", "-n", help="Its id; default the next one.", min=0)] = None,
    endpoints: Endpoints = LOCALHOST,
    http_endpoints: HttpEndpoints = None,
    timeout: Wait = 30.0,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Add a node as a learner; it becomes a voter once it has caught up."""
    from kvorum.cli.members import MemberCommand

    MemberCommand(endpoints, http_endpoints, timeout, output).add(endpoint, peer_endpoint, node_id)


@member.command("promote")
def promote_member(
    *,
    node_id: NodeId,
    force: Force = False,
    endpoints: Endpoints = LOCALHOST,
    http_endpoints: HttpEndpoints = None,
    timeout: Wait = 30.0,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Make a learner a voter now; the leader also does this by itself once the learner has caught up."""
    from kvorum.cli.members import MemberCommand

    MemberCommand(endpoints, http_endpoints, timeout, output).promote(node_id, force=force)


@member.command("remove")
def remove_member(
    *,
    node_id: NodeId,
    force: Force = False,
    endpoints: Endpoints = LOCALHOST,
    http_endpoints: HttpEndpoints = None,
    timeout: Wait = 30.0,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Remove a node for good, whether it runs or not. Its data directory cannot be used again."""
    from kvorum.cli.members import MemberCommand

    MemberCommand(endpoints, http_endpoints, timeout, output).remove(node_id, force=force)


@member.command("replace")
def replace_member(
    *,
    node_id: NodeId,
    endpoint: Annotated[
        str | None, typer.Option("--endpoint", help="New client endpoint, host:port; default: the current one.")
    ] = None,
    peer_endpoint: PeerEndpoint = None,
    force: Force = False,
    endpoints: Endpoints = LOCALHOST,
    http_endpoints: HttpEndpoints = None,
    timeout: Wait = 30.0,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Let a node that has lost its disk come back with an empty data directory, as a learner."""
    from kvorum.cli.members import MemberCommand

    MemberCommand(endpoints, http_endpoints, timeout, output).replace(node_id, endpoint, peer_endpoint, force=force)


@member.command("relocate")
def relocate_members(
    *,
    config: Annotated[
        Path | None, typer.Option("--config", "-c", help="TOML configuration file with the new addresses.")
    ] = None,
    node_id: Annotated[
        int | None, typer.Option("--node-id", "-n", help="Only this node; default: all whose data is here.", min=0)
    ] = None,
    db_path: Annotated[Path | None, typer.Option("--db-path", "-d", help="Its data directory, used as it is.")] = None,
    force: Annotated[bool, typer.Option("--force", help="Do it although a node answers at an old address.")] = False,
    output: Output = OutputFormat.TEXT,
) -> None:
    """
    Let a stopped cluster start at new addresses. Run it on the data directory of every member, with the same list.

    The nodes keep their ids and all data. The cluster gets a new id, so nodes that were not relocated stay out.
    """
    from kvorum.cli.relocate import relocate_nodes
    from kvorum.config.settings import Flags

    relocate_nodes(config, Flags(node_id=node_id, db_path=db_path), force=force, output=output)


@leader.command("show")
def show_leader(
    *,
    endpoints: Endpoints = LOCALHOST,
    http_endpoints: HttpEndpoints = None,
    timeout: Wait = 10.0,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Show the leader, as the first node that answers knows it. Exit code 4 if no leader is known."""
    from kvorum.cli.members import MemberCommand

    MemberCommand(endpoints, http_endpoints, timeout, output).show_leader()


@leader.command("move")
def move_leader(
    *,
    node_id: Annotated[
        int | None, typer.Argument(help="Id of the next leader; default: the voter that has most of the log.", min=0)
    ] = None,
    endpoints: Endpoints = LOCALHOST,
    http_endpoints: HttpEndpoints = None,
    timeout: Wait = 10.0,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Move leadership to another voter, without an outage."""
    from kvorum.cli.members import MemberCommand

    MemberCommand(endpoints, http_endpoints, timeout, output).move_leader(node_id)
