"""The sub-commands for leases."""

from __future__ import annotations

from typing import Annotated

import typer

from kvorum.cli.options import LOCALHOST, Endpoints, Output, Timeout
from kvorum.cli.output import OutputFormat

lease = typer.Typer(
    help="Leases, which end with their keys unless renewed: grant, renew, revoke, list.", no_args_is_help=True
)

LeaseId = Annotated[int, typer.Argument(help="Its id, as kvorum lease grant printed it.", min=1)]
Url = Annotated[
    str | None,
    typer.Option(
        "--url",
        "-u",
        metavar="URL",
        help="Instead of --endpoints: a cluster, or a file: directory. Its path does not count.",
    ),
]


@lease.command()
def grant(
    *,
    ttl: Annotated[float, typer.Argument(help="Seconds that it lives without being renewed; 1 to a year.", min=1)],
    url: Url = None,
    endpoints: Endpoints = LOCALHOST,
    timeout: Timeout = 15.0,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Make a lease and print its id: for kvorum set --lease."""
    from kvorum.cli.leases import LeaseCommand

    LeaseCommand(url, endpoints, timeout, output).grant(ttl)


@lease.command()
def renew(
    *,
    lease_id: LeaseId,
    url: Url = None,
    endpoints: Endpoints = LOCALHOST,
    timeout: Timeout = 15.0,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Give a lease its whole time again; exit code 3 if it has ended."""
    from kvorum.cli.leases import LeaseCommand

    LeaseCommand(url, endpoints, timeout, output).renew(lease_id)


@lease.command()
def revoke(
    *,
    lease_id: LeaseId,
    url: Url = None,
    endpoints: Endpoints = LOCALHOST,
    timeout: Timeout = 15.0,
    output: Output = OutputFormat.TEXT,
) -> None:
    """End a lease now, and delete its keys; exit code 3 if it has ended already."""
    from kvorum.cli.leases import LeaseCommand

    LeaseCommand(url, endpoints, timeout, output).revoke(lease_id)


@lease.command("list")
def list_leases(
    *,
    url: Url = None,
    endpoints: Endpoints = LOCALHOST,
    timeout: Timeout = 15.0,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Show all leases, one a line: id, its whole time to live, its keys."""
    from kvorum.cli.leases import LeaseCommand

    LeaseCommand(url, endpoints, timeout, output).list()
