"""Declares ``kvorum export`` and ``kvorum import``."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from kvorum.cli.options import Output
from kvorum.cli.output import OutputFormat, usage_error
from kvorum.cli.snapshot_commands import CloudCredentials, Identities

_URL = "A URL as for kvorum.connect: a cluster with a subspace, or file:DIRECTORY."


def export(
    *,
    file: Annotated[str, typer.Argument(help="Where to write; - is standard output.")] = "-",
    url: Annotated[str | None, typer.Option("--url", "-u", metavar="URL", help=_URL)] = None,
    backup: Annotated[
        str | None,
        typer.Option("--backup", metavar="SOURCE", help="Instead of --url: a backup, as for snapshot restore."),
    ] = None,
    subspace: Annotated[
        str, typer.Option("--subspace", help="Only this part, such as shop/eu; below the path of the URL.")
    ] = "",
    version: Annotated[
        int | None, typer.Option("--version", min=0, help="The keys as they were then, if history still has it.")
    ] = None,
    list_versions: Annotated[
        bool, typer.Option("--list-versions", help="Export nothing; list the commits to these keys that history has.")
    ] = False,
    family: Annotated[
        str | None, typer.Option("--family", "-f", help="Column family; the default one if absent.")
    ] = None,
    force: Annotated[bool, typer.Option("--force", help="Replace a file of that name.")] = False,
    scratch: Annotated[
        Path | None, typer.Option("--scratch", help="Where to unpack a backup; default: the temporary directory.")
    ] = None,
    identity: Identities = None,
    cloud_credentials: CloudCredentials = False,
) -> None:
    """Write the keys of a subspace as JSON Lines, all of one version, with their times to live."""
    from kvorum.cli.exports import Export
    from kvorum.cli.snapshots import found

    if (url is None) == (backup is None):
        usage_error("give either --url or --backup")
    command = Export(file, subspace, family, force=force)
    if url is None:
        if version is not None or list_versions:
            usage_error("a backup is exported as it was saved; --version and --list-versions need --url")
        command.from_backup(found(backup or "", identity, cloud=cloud_credentials), scratch)
    elif list_versions:
        command.list_versions(url)
    else:
        command.from_url(url, version)


def import_keys(
    *,
    file: Annotated[str, typer.Argument(help="An export; - is standard input.")],
    url: Annotated[str, typer.Option("--url", "-u", metavar="URL", help=_URL)],
    subspace: Annotated[str, typer.Option("--subspace", help="Into this part, below the path of the URL.")] = "",
    family: Annotated[
        str | None, typer.Option("--family", "-f", help="Column family; else that of the export.")
    ] = None,
    replace: Annotated[bool, typer.Option("--replace", help="First delete all keys of the subspace.")] = False,
    keep_expired: Annotated[
        bool, typer.Option("--keep-expired", help="Do not count the time since the export against times to live.")
    ] = False,
    persist: Annotated[bool, typer.Option("--persist", help="Write all keys without a time to live.")] = False,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Write the keys of an export into a subspace. An interrupted import can be repeated."""
    from kvorum.cli.imports import Import

    Import(file, url, subspace, family, keep_expired=keep_expired, persist=persist).run(output, replace=replace)
