"""Declares the sub-commands of ``kvorum snapshot``."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from kvorum.cli.options import LOCALHOST, Endpoints, HttpEndpoints, Output
from kvorum.cli.output import OutputFormat, fail
from kvorum.core.exit_codes import ExitCode

snapshot = typer.Typer(help="Backups of a cluster: save, list, check, prove, restore.", no_args_is_help=True)

_PLACES = "A file, - or a URL (s3://, gs://, az://, file://)."
Dest = Annotated[
    str, typer.Argument(metavar="DEST", help=f"{_PLACES} With / at its end, the backup gets a name of its own there.")
]
Source = Annotated[str, typer.Argument(metavar="SOURCE", help=f"{_PLACES} With / at its end, the newest backup there.")]
Identities = Annotated[
    list[Path] | None,
    typer.Option(
        "--identity", envvar="KVORUM_IDENTITY", help="File with the secret age key of an encrypted backup; repeatable."
    ),
]
CloudCredentials = Annotated[
    bool,
    typer.Option(
        "--cloud-credentials",
        envvar="KVORUM_CLOUD_CREDENTIALS",
        help="Without keys in the environment, use the cloud's identity of this machine or pod.",
    ),
]
Recipients = Annotated[
    list[str] | None,
    typer.Option(
        "--encrypt-to",
        envvar="KVORUM_ENCRYPT_TO",
        metavar="RECIPIENT",
        help="Encrypt for this public age key; repeat it, or separate several by commas.",
    ),
]
Keep = Annotated[
    int | None,
    typer.Option(
        "--keep", envvar="KVORUM_KEEP", min=1, help="Afterwards delete this cluster's backups in DEST/ but so many."
    ),
]
KeepFor = Annotated[
    str | None,
    typer.Option(
        "--keep-for",
        envvar="KVORUM_KEEP_FOR",
        metavar="TIME",
        help="Afterwards delete those older than this, for example 30d. With --keep, what either keeps stays.",
    ),
]


@snapshot.command("save")
def save_snapshot(
    *,
    file: Dest,
    encrypt_to: Recipients = None,
    keep: Keep = None,
    keep_for: KeepFor = None,
    cloud_credentials: CloudCredentials = False,
    force: Annotated[bool, typer.Option("--force", help="Replace a file of that name.")] = False,
    take_over: Annotated[
        bool,
        typer.Option(
            "--take-over",
            help="This cluster was restored at other addresses, and replaces the one whose backups are in DEST/.",
        ),
    ] = False,
    stale: Annotated[
        bool,
        typer.Option(
            "--stale",
            help="Save the data of the first node that answers, even if no majority confirms that it is complete: "
            "acknowledged writes may be missing. For a cluster that has lost its majority.",
        ),
    ] = False,
    from_directory: Annotated[
        Path | None,
        typer.Option(
            "--from-directory",
            help="Read this data directory instead of asking a node; no node may run on it. Everything in its log is "
            "saved, which may include writes that were never acknowledged.",
        ),
    ] = None,
    up_to: Annotated[
        int | None,
        typer.Option(
            "--up-to",
            help="With --from-directory: last log entry to include, for a cluster that cannot apply the next one.",
            min=0,
        ),
    ] = None,
    endpoints: Endpoints = LOCALHOST,
    http_endpoints: HttpEndpoints = None,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Write the data of the cluster to a file or bucket while it goes on serving. All checksums are checked."""
    from kvorum.cli.snapshot_save import SaveCommand

    if up_to is not None and from_directory is None:
        fail("--up-to needs --from-directory: a running node always saves its current data", ExitCode.USAGE)
    command = SaveCommand(
        file, encrypt_to or [], keep, keep_for, output, force=force, cloud=cloud_credentials, take_over=take_over
    )
    if from_directory is not None:
        command.from_directory(from_directory, up_to)
    else:
        command.from_cluster(endpoints, http_endpoints, stale=stale)


@snapshot.command("list")
def list_snapshots(
    *,
    prefix: Annotated[str, typer.Argument(help="A directory, or the URL of a prefix.")],
    cloud_credentials: CloudCredentials = False,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Show the backups that were saved to PREFIX/, oldest first, without reading them."""
    from kvorum.cli.snapshots import list_backups

    list_backups(prefix, output, cloud=cloud_credentials)


@snapshot.command("status")
def show_snapshot(
    *,
    file: Source,
    identity: Identities = None,
    cloud_credentials: CloudCredentials = False,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Check a backup completely, and show what it holds. Exit code 1 if it is damaged."""
    from kvorum.cli.snapshots import found, status

    status(found(file, identity, cloud=cloud_credentials), output)


@snapshot.command("prove")
def prove_snapshot(
    *,
    file: Source,
    scratch: Annotated[
        Path | None,
        typer.Option("--scratch", help="Where to restore for the while; default: the temporary directory."),
    ] = None,
    identity: Identities = None,
    cloud_credentials: CloudCredentials = False,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Restore a backup in a scratch directory. Exit code 1 unless its hash is that of the saved store."""
    from kvorum.cli.snapshots import found, prove

    prove(found(file, identity, cloud=cloud_credentials), scratch, output)


@snapshot.command("restore")
def restore_snapshot(
    *,
    file: Source,
    identity: Identities = None,
    cloud_credentials: CloudCredentials = False,
    config: Annotated[
        Path | None, typer.Option("--config", "-c", help="TOML configuration file of the new node.")
    ] = None,
    node_id: Annotated[
        int | None, typer.Option("--node-id", "-n", help="Its index in replica_endpoints.", min=0)
    ] = None,
    port: Annotated[int | None, typer.Option("--port", "-p", help="Its client port.", min=1, max=65535)] = None,
    db_path: Annotated[
        Path | None, typer.Option("--db-path", "-d", help="Its data directory, used as it is; missing or empty.")
    ] = None,
    force: Annotated[
        bool, typer.Option("--force", help="Do it although another listed node serves another cluster.")
    ] = False,
    keep_expired: Annotated[
        bool,
        typer.Option(
            "--keep-expired",
            help="Let keys go on with the time to live that they had left. By default the time since the snapshot "
            "counts, and keys that ran out meanwhile are gone.",
        ),
    ] = False,
    output: Output = OutputFormat.TEXT,
) -> None:
    """
    Create a new cluster from a backup, in the empty data directory of one node.

    Restore on one node only; start the others with empty data directories: they copy the data.
    """
    from kvorum.cli.snapshots import found, restore

    restore(
        found(file, identity, cloud=cloud_credentials),
        config=config,
        node_id=node_id,
        port=port,
        db_path=db_path,
        force=force,
        keep_expired=keep_expired,
        output=output,
    )
