"""``kvorum member relocate``: lets a stopped cluster start at new addresses."""

from __future__ import annotations

import asyncio
import os
import sys
from functools import partial
from typing import TYPE_CHECKING

from kvorum.app.relocate import relocate
from kvorum.cli.nodes import ask
from kvorum.cli.output import OutputFormat, fail, print_json
from kvorum.config.load import Flags, load_settings
from kvorum.core.errors import KvorumError, StartupError
from kvorum.core.exit_codes import ExitCode
from kvorum.storage.data_directory import DataDirectory
from kvorum_client import NodeStatus

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from kvorum.config.settings import Settings
    from kvorum.core.cluster import Member


def relocate_nodes(config: Path | None, flags: Flags, *, force: bool, output: OutputFormat) -> None:
    """Relocate the node that flags or settings name, or else every listed one whose data is on this machine."""
    done = []
    try:
        here = _nodes_here(config, flags)
        for settings in here:
            cluster_id, changed = relocate(settings, (lambda _: None) if force else _must_be_stopped)
            path, node_id = str(settings.data_directory), settings.node_id
            done.append(
                {"node_id": node_id, "data_directory": path, "cluster_id": cluster_id.hex(), "changed": changed}
            )
            if output is OutputFormat.TEXT:
                state = "now" if changed else "already"
                print(f"{path} is {state} node {node_id} at {settings.advertise_endpoint}, cluster {cluster_id.hex()}")
    except KvorumError as problem:
        fail(str(problem))
    if output is OutputFormat.JSON:
        print_json({"nodes": done})
    elif any(each["changed"] for each in done):
        others = "do the same for every other member, with the same list; then "
        print(f"next: {others if len(here) < len(here[0].client_endpoints) else ''}start all nodes")


def _nodes_here(config: Path | None, flags: Flags) -> list[Settings]:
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


def _must_be_stopped(moving: Sequence[Member]) -> None:
    """Refuse while the cluster runs at its old addresses: this directory is a copy, or would be cut off."""
    for endpoint, answer in asyncio.run(ask([member.client_endpoint for member in moving])).items():
        if isinstance(answer, NodeStatus):
            fail(
                f"node {answer.node_id} still answers at the old address {endpoint}: stop all nodes first. To move "
                "one node of a running cluster, use kvorum member replace; to make a second cluster from copied "
                "volumes, kvorum snapshot restore. If the node there belongs to another cluster, add --force"
            )
