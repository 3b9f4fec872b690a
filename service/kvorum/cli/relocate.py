"""``kvorum member relocate``: lets a stopped cluster start at new addresses."""

from __future__ import annotations

import os
import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from kvorum.cli.declare import command
from kvorum.cli.nodes import running_nodes
from kvorum.cli.output import fail, print_json
from kvorum.cli.target import OUTPUT, Target, target_from
from kvorum.config.member_list import effective_endpoint
from kvorum.core.errors import KvorumError, StartupError
from kvorum.core.exit_codes import ExitCode

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum.config.settings import Settings
    from kvorum.core.cluster import Member


@command("member relocate", target_from(OUTPUT))
def relocate_members(
    target: Target,
    config: Annotated[
        Path | None, typer.Option("--config", "-c", help="TOML configuration file with the new addresses.")
    ] = None,
    node_id: Annotated[
        int | None,
        typer.Option("--node-id", "-n", help="Relocate only this node. Default: all nodes whose data is here.", min=0),
    ] = None,
    db_path: Annotated[
        Path | None, typer.Option("--db-path", "-d", help="The node's data directory. The path is used as given.")
    ] = None,
    force: Annotated[bool, typer.Option("--force", help="Relocate even if a node answers at an old address.")] = False,
) -> None:
    """
    Let a stopped cluster start at new addresses.

    Run the command on the data directory of every member, with the same list of addresses.

    The nodes keep their ids and all data. The cluster gets a new id, so a node that was not relocated cannot join.
    """
    from kvorum.app.offline.relocate import refuse_mount_points, relocate

    done = []
    try:
        here = _nodes_here(config, node_id, db_path)
        refuse_mount_points(here)
        for settings in here:
            cluster_id, changed = relocate(settings, (lambda _: None) if force else partial(_must_be_stopped, target))
            path, node_id = str(settings.data_directory), settings.node_id
            done.append(
                {"node_id": node_id, "data_directory": path, "cluster_id": cluster_id.hex(), "changed": changed}
            )
            if not target.json:
                state = "now" if changed else "already"
                print(f"{path} is {state} node {node_id} at {effective_endpoint(settings)}, cluster {cluster_id.hex()}")
    except KvorumError as problem:
        fail(str(problem))
    if target.json:
        print_json({"nodes": done})
    elif any(each["changed"] for each in done):
        others = "do the same for every other member, with the same list; then "
        print(f"next: {others if len(here) < len(here[0].client_endpoints) else ''}start all nodes")


def _nodes_here(config: Path | None, node_id: int | None, db_path: Path | None) -> list[Settings]:
    """The node that flags or settings name, or else every listed one whose data is on this machine."""
    from kvorum.config.load import Flags, load_settings
    from kvorum.storage.data_directory import DataDirectory

    flags = Flags(node_id=node_id, db_path=db_path)
    load = partial(load_settings, config_file=config, environment=os.environ)
    try:
        first, warnings = load(flags=flags)
        nodes = [first]
    except StartupError:
        if flags != Flags():
            raise
        # Nothing says which node this is. Any other mistake is raised again.
        first, warnings = load(flags=Flags(node_id=0))
        nodes = [load(flags=Flags(node_id=node_id))[0] for node_id in range(len(first.client_endpoints))]
    for warning in warnings:
        print(f"kvorum: {warning}", file=sys.stderr)
    if not first.multi_node:
        fail("no nodes are listed: give --config FILE with the new [deployment] replica_endpoints", ExitCode.USAGE)
    here = [settings for settings in nodes if DataDirectory.is_at(settings.data_directory)]
    if not here:
        fail(f"there is no data directory at {', '.join(str(each.data_directory) for each in nodes)}", ExitCode.USAGE)
    return here


def _must_be_stopped(target: Target, moving: Sequence[Member]) -> None:
    """Refuse while the cluster runs at its old addresses: this directory is a copy, or would be cut off."""
    for endpoint, answer in running_nodes(target, [member.client_endpoint for member in moving]).items():
        fail(
            f"node {answer.node_id} still answers at the old address {endpoint}: stop all nodes first. To move "
            "one node of a running cluster, use kvorum member replace; to make a second cluster from copied "
            "volumes, kvorum snapshot restore. If the node there belongs to another cluster, add --force"
        )
