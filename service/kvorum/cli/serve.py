"""``kvorum serve`` and ``kvorum check-config``."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated

import typer

from kvorum.cli import _collector
from kvorum.cli.declare import command
from kvorum.cli.output import fail
from kvorum.config.exposure import check_exposure
from kvorum.config.load import Flags, load_settings
from kvorum.config.member_list import effective_endpoint
from kvorum.core.engines import DEFAULT
from kvorum.core.errors import StartupError
from kvorum_idl.extras import advice

Config = Annotated[Path | None, typer.Option("--config", "-c", help="TOML configuration file.")]
HttpPort = Annotated[
    int | None,
    typer.Option(
        "--http-port",
        help=(
            "Open this port for metrics, health checks and the console. Without this option, a node "
            "with peers opens the client port minus 1000, and a single node opens no HTTP port."
        ),
        min=1,
        max=65535,
    ),
]
Listen = Annotated[
    list[str] | None,
    typer.Option(
        "--listen",
        metavar="HOST",
        help="Open all ports on this address, or with '*' on every interface. May be repeated. Default: localhost.",
    ),
]


@command("serve")
def serve(
    port: Annotated[
        int | None,
        typer.Option("--port", "-p", help="The client port. THRIFT_PORT overrides this option.", min=1, max=65535),
    ] = None,
    config: Config = None,
    node_id: Annotated[
        int | None, typer.Option("--node-id", "-n", help="This node's index in replica_endpoints.", min=0)
    ] = None,
    db_path: Annotated[
        Path | None, typer.Option("--db-path", "-d", help="The data directory. The path is used as given.")
    ] = None,
    log_dir: Annotated[
        Path | None, typer.Option("--log-dir", help="The directory for log files, or - for no files. Default: logs.")
    ] = None,
    http_port: HttpPort = None,
    listen: Listen = None,
    verbose: Annotated[bool, typer.Option("--verbose", "-v", help="Log at debug level.")] = False,
    form_without: Annotated[
        list[int] | None,
        typer.Option(
            "--form-without",
            help=(
                "Form a new cluster without this node, which will never start. Give the option to the "
                "cluster's first node. Any data on the omitted node is lost. May be repeated, for fewer "
                "than half of the nodes."
            ),
        ),
    ] = None,
) -> int:
    """
    Run one node until SIGTERM.

    Without a configuration file, the node runs alone on localhost:9090 and keeps its data below the current directory.
    The port for peers is the client port minus 2000.
    """
    _collector.pause()
    from kvorum.app.run import run
    from kvorum.console import on_node

    _collector.resume()
    flags = Flags(
        port=port,
        node_id=node_id,
        db_path=db_path,
        log_dir=log_dir,
        http_port=http_port,
        listen=tuple(listen or ()),
        verbose=verbose,
        form_without=tuple(form_without or ()),
    )
    try:
        settings, warnings = load_settings(config_file=config, environment=os.environ, flags=flags)
        if settings.database.engine == DEFAULT and (lack := advice("a node", ("rocksdict",), "server")):
            fail(lack)
        check_exposure(settings)
        # The file of a pod is no part of its revision, so one mistake would keep every pod from restarting.
        if settings.access.file is not None and settings.pod is None:
            from kvorum.app.offline.precheck import check_declared

            check_declared(settings)
    except StartupError as problem:
        fail(str(problem))
    return run(settings, warnings, on_node)


@command("check-config")
def check_config(
    config: Config = None,
    node_id: Annotated[
        int | None, typer.Option("--node-id", "-n", help="The node's index in replica_endpoints.", min=0)
    ] = None,
    listen: Listen = None,
) -> None:
    """
    Check whether a node could start with this file and environment. Nothing is started or written.

    The data directory is checked too, except in a pod, where the check may run without the volume.
    """
    from kvorum.app.offline.packages import check_packages

    flags = Flags(node_id=node_id, listen=tuple(listen or ()))
    try:
        settings, warnings = load_settings(config_file=config, environment=os.environ, flags=flags)
        check_exposure(settings)
        warnings = [*warnings, *check_packages(settings)]
        if settings.pod is None:  # whatever checks the file of a pod need not have its volume
            from kvorum.app.offline.precheck import check_certificates, check_declared, check_directory, check_listen

            check_listen(settings)
            warnings = [*warnings, *check_certificates(settings), *check_declared(settings), *check_directory(settings)]
        elif settings.tls.cert_file is not None and os.access(settings.tls.cert_file, os.F_OK):
            from kvorum.app.offline.precheck import check_certificates

            warnings = [*warnings, *check_certificates(settings)]
    except StartupError as problem:
        fail(str(problem))
    for warning in warnings:
        print(f"warning: {warning}")
    ports = ", ".join(
        f"{use} {port}"
        for use, port in (("client", settings.client_port), ("peer", settings.peer_port), ("http", settings.http_port))
        if port is not None
    )
    print(f"good: node {settings.node_id} at {effective_endpoint(settings)}, ports {ports}")
    print(f"data directory: {settings.data_directory.absolute()}")
