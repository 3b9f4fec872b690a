"""``kvorum serve`` and ``kvorum check-config``."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from kvorum.cli.output import fail

if TYPE_CHECKING:
    from pathlib import Path
    from typing import NoReturn


def serve(
    *,
    port: int | None,
    config: Path | None,
    node_id: int | None,
    db_path: Path | None,
    log_dir: Path | None,
    http_port: int | None,
    verbose: bool,
    form_without: tuple[int, ...],
) -> NoReturn:
    """Run a node until it is told to stop."""
    from kvorum.app.run import run
    from kvorum.config.load import Flags, load_settings
    from kvorum.console import on_node
    from kvorum.core.errors import StartupError

    flags = Flags(
        port=port,
        node_id=node_id,
        db_path=db_path,
        log_dir=log_dir,
        http_port=http_port,
        verbose=verbose,
        form_without=form_without,
    )
    try:
        settings, warnings = load_settings(config_file=config, environment=os.environ, flags=flags)
    except StartupError as problem:
        fail(str(problem))
    raise SystemExit(run(settings, warnings, on_node))


def check_config(config: Path | None, node_id: int | None) -> NoReturn:
    """Check the configuration file and the environment; exit code 1 if a node could not start with them."""
    from kvorum.config.load import Flags, load_settings
    from kvorum.core.errors import StartupError

    try:
        settings, warnings = load_settings(config_file=config, environment=os.environ, flags=Flags(node_id=node_id))
        if settings.pod is None:  # whatever checks the file of a pod need not have its volume
            from kvorum.app.precheck import check_certificates, check_declared, check_directory

            warnings = [*warnings, *check_certificates(settings), *check_declared(settings), *check_directory(settings)]
    except StartupError as problem:
        fail(str(problem))
    for warning in warnings:
        print(f"warning: {warning}")
    ports = ", ".join(
        f"{use} {port}"
        for use, port in (("client", settings.client_port), ("peer", settings.peer_port), ("http", settings.http_port))
        if port is not None
    )
    print(f"good: node {settings.node_id} at {settings.advertise_endpoint}, ports {ports}")
    print(f"data directory: {settings.data_directory.absolute()}")
    raise SystemExit(0)
