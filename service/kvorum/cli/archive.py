"""``kvorum archive``: copies the log to the place of the backups, until it is stopped."""

from __future__ import annotations

import gc
import sys
import threading
from contextlib import suppress
from datetime import timedelta
from typing import TYPE_CHECKING, Annotated, Final

import structlog
import typer

from kvorum.archiver.copier import Copier
from kvorum.archiver.keeper import Keeper
from kvorum.archiver.nodes import Nodes
from kvorum.archiver.process import run_until_stopped
from kvorum.backup.chunks import SnapshotFileError
from kvorum.backup.destination import Destination
from kvorum.backup.names import backups_in
from kvorum.backup.retention import Retention, parse_age
from kvorum.cli.declare import command
from kvorum.cli.http_ports import http_endpoints
from kvorum.cli.output import fail, usage_error
from kvorum.cli.snapshot_save import CloudCredentials, Keep, Recipients, TakeOver, split_recipients
from kvorum.cli.target import Target, cluster

if TYPE_CHECKING:
    from kvorum.backup.folders import Folder

BACKUP_EVERY: Final = timedelta(days=1)
BACKUPS_PER_AGE: Final = 4
"""Retention deletes from backup to backup, so a short age needs them more often."""


@command("archive", cluster())
def archive(
    target: Target,
    prefix: Annotated[str, typer.Argument(metavar="DEST", help="The backups' directory or prefix, with / at its end.")],
    every: Annotated[str, typer.Option("--every", metavar="TIME", help="How often new commits are stored.")] = "5s",
    backup_every: Annotated[
        str | None,
        typer.Option(
            "--backup-every",
            metavar="TIME",
            help="Take a backup when the newest is so old. Default: a day, or a quarter of --keep-for if that is less.",
        ),
    ] = None,
    keep_for: Annotated[
        str | None,
        typer.Option(
            "--keep-for",
            envvar="KVORUM_KEEP_FOR",
            metavar="TIME",
            help="Delete the backups and pieces that no moment of this span needs, for example 7d.",
        ),
    ] = None,
    keep: Keep = None,
    encrypt_to: Recipients = None,
    cloud_credentials: CloudCredentials = False,
    take_over: TakeOver = False,
) -> None:
    """
    Copy the log to DEST/ until stopped, so that any moment can be restored. It takes the backups that this needs.

    It waits for nodes and a store that are down. SIGTERM and Ctrl-C store what was acknowledged until then.
    """
    try:
        every_s, retention = (
            parse_age(every).total_seconds(),
            Retention(keep, parse_age(keep_for) if keep_for else None),
        )
        oldest = min(BACKUP_EVERY, retention.age / BACKUPS_PER_AGE) if retention.age else BACKUP_EVERY
        oldest = parse_age(backup_every) if backup_every else oldest
        recipients = split_recipients(encrypt_to or [])
        to = Destination(prefix, encrypt_to=recipients, cloud_credentials=cloud_credentials, take_over=take_over)
    except (ValueError, SnapshotFileError) as problem:
        usage_error(str(problem))
    if to.folder is None or to.name:
        usage_error("an archive needs a directory or prefix, with / at its end")
    gc.set_threshold(100_000)  # above the entries of one answer, which would each be traced
    _log_to_stderr(as_json=target.json)
    if retention == Retention():
        structlog.get_logger().info("without --keep-for or --keep, this process deletes no backup")
    if not to.recipients:
        threading.Thread(target=_warn_of_plain_text, args=[to.folder], daemon=True).start()
    nodes, stop = Nodes(http_endpoints(target.endpoints, target.http_endpoints), target.admin), threading.Event()
    copier, keeper = Copier(nodes, to.folder, to.recipients), Keeper(nodes, to, retention, oldest, stop)
    if failure := run_until_stopped(copier, keeper, every_s, stop):
        fail(f"stopped, and the last commits may not be archived: {failure}")


def _warn_of_plain_text(prefix: Folder) -> None:
    with suppress(SnapshotFileError):  # the copier tells of a store that fails
        if any(each.encrypted for each in backups_in(prefix)):
            structlog.get_logger().warning("DEST has encrypted backups, but --encrypt-to is missing")


def _log_to_stderr(*, as_json: bool) -> None:
    renderer = structlog.processors.JSONRenderer() if as_json else structlog.dev.ConsoleRenderer(colors=False)
    structlog.configure(
        processors=[structlog.processors.add_log_level, structlog.processors.TimeStamper("iso"), renderer],
        wrapper_class=structlog.make_filtering_bound_logger("info"),
        logger_factory=structlog.WriteLoggerFactory(sys.stderr),
    )
