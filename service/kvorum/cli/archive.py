"""``kvorum archive``: copies the log to the place of the backups, until it is stopped."""

from __future__ import annotations

import gc
import sys
import threading
from contextlib import suppress
from datetime import timedelta
from pathlib import Path
from typing import Annotated, Final, TextIO, cast

import structlog
import typer

from kvorum.app.administration.last_backup import HOLD_S
from kvorum.archiver.copier import Copier
from kvorum.archiver.health import VARIABLE, Health
from kvorum.archiver.keeper import Keeper
from kvorum.archiver.nodes import Nodes
from kvorum.archiver.process import run_until_stopped
from kvorum.archiver.secret import Secret
from kvorum.archiver.supervisor import Supervisor
from kvorum.backup.chunks import SnapshotFileError
from kvorum.backup.destination import Destination, PlainFileError
from kvorum.backup.retention import Retention
from kvorum.cli.declare import command
from kvorum.cli.http_ports import http_endpoints
from kvorum.cli.output import fail, usage_error
from kvorum.cli.snapshot_save import CloudCredentials, Keep, Recipients, TakeOver, given_recipients, split_recipients
from kvorum.cli.target import Target, cluster
from kvorum.config.moment import read_duration

BACKUP_EVERY: Final = timedelta(days=1)
EVERY_S_MAX: Final = HOLD_S / 3
"""Reports renew the nodes' hold on their logs, and an alert misses them after half an hour."""
BACKUPS_PER_AGE: Final = 4
"""Retention deletes from backup to backup, so a short age needs them more often."""

BackupEvery = Annotated[
    str | None,
    typer.Option(
        "--backup-every",
        metavar="TIME",
        help=(
            "Take a backup when the newest backup reaches this age. Default: a day, or a quarter of "
            "--keep-for if that is less."
        ),
    ),
]
KeepFor = Annotated[
    str | None,
    typer.Option(
        "--keep-for",
        envvar="KVORUM_KEEP_FOR",
        metavar="TIME",
        help=(
            "Keep this span of time restorable, for example 7d. Backups and log segments that the span "
            "does not need are deleted."
        ),
    ),
]
CredentialsDirectory = Annotated[
    Path | None,
    typer.Option(
        "--credentials-directory",
        envvar="KVORUM_CREDENTIALS_DIRECTORY",
        help=(
            "A directory with one file for each environment variable of the object store and for "
            "KVORUM_ENCRYPT_TO, as in a mounted Secret. Changes need no restart."
        ),
    ),
]
HealthFile = Annotated[
    Path | None, typer.Option("--health-file", envvar=VARIABLE, help="Write into this file whether archiving works.")
]
Linger = Annotated[
    str | None,
    typer.Option(
        "--linger",
        envvar="KVORUM_LINGER",
        metavar="TIME",
        help="Continue for this long after SIGTERM, for nodes that are stopped at the same time.",
    ),
]


@command("archive", cluster())
def archive(
    target: Target,
    prefix: Annotated[
        str, typer.Argument(metavar="DEST", help="The directory or bucket prefix of the backups. It ends with /.")
    ],
    every: Annotated[str, typer.Option("--every", metavar="TIME", help="How often new commits are stored.")] = "5s",
    backup_every: BackupEvery = None,
    keep_for: KeepFor = None,
    keep: Keep = None,
    encrypt_to: Recipients = None,
    cloud_credentials: CloudCredentials = False,
    take_over: TakeOver = False,
    credentials_directory: CredentialsDirectory = None,
    health_file: HealthFile = None,
    linger: Linger = None,
) -> None:
    """
    Copy the log to DEST/ continuously, for point-in-time recovery.

    The archiver also takes the backups from which a recovery starts. If the nodes or the object store are down, the
    archiver waits. On SIGTERM or Ctrl-C, it stores all writes that were acknowledged until then.
    """
    try:
        every_s = read_duration(every, "--every").total_seconds()
        linger_s = read_duration(linger, "--linger").total_seconds() if linger else 0.0
        retention = Retention(keep, read_duration(keep_for, "--keep-for") if keep_for else None)
        oldest = min(BACKUP_EVERY, retention.age / BACKUPS_PER_AGE) if retention.age else BACKUP_EVERY
        oldest = read_duration(backup_every, "--backup-every") if backup_every else oldest
        secret = Secret(credentials_directory, given_recipients(encrypt_to), split_recipients)
        to = Destination(
            prefix,
            encrypt_to=secret.recipients,
            cloud_credentials=cloud_credentials,
            take_over=take_over,
            environment=secret.variables,
        )
        health = Health(health_file)
    except OSError as problem:
        usage_error(f"--health-file: {health_file} cannot be written: {problem.strerror}")
    except (ValueError, SnapshotFileError) as problem:
        usage_error(str(problem))
    if to.folder is None or to.name:
        usage_error("an archive needs a directory or prefix, with / at its end")
    supervisor = Supervisor(min(every_s, EVERY_S_MAX), linger_s, health, secret)
    gc.set_threshold(100_000)  # above the entries of one answer, which would each be traced
    _log_to_stderr(as_json=target.json)
    _remark_on(retention, every_s)
    nodes = Nodes(http_endpoints(target.endpoints, target.http_endpoints), target.admin)
    while True:  # once for each set of recipients
        stop, folder = threading.Event(), to.folder
        assert folder is not None
        copier, keeper = Copier(nodes, folder, to.recipients, to.keys), Keeper(nodes, to, retention, oldest, stop)
        try:
            failure = run_until_stopped(copier, keeper, supervisor, stop)
        except PlainFileError as problem:
            fail(str(problem))
        if supervisor.is_stopping:
            break
        to = to.for_recipients(secret.recipients)
    if failure:
        fail(f"stopped, and the last commits may not be archived or restorable: {failure}")


def _remark_on(retention: Retention, every_s: float) -> None:
    if retention == Retention():
        structlog.get_logger().info("without --keep-for or --keep, this process deletes no backup")
    if every_s > EVERY_S_MAX:
        structlog.get_logger().warning("--every counts as 20m: nodes keep their logs only for an archiver that reports")


class _Terminal:
    """Drops the lines for a terminal that has closed. Their errors would end a thread before its last piece."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    def write(self, text: str) -> None:
        with suppress(OSError):
            self._stream.write(text)

    def flush(self) -> None:
        with suppress(OSError):
            self._stream.flush()


def _log_to_stderr(*, as_json: bool) -> None:
    renderer = structlog.processors.JSONRenderer() if as_json else structlog.dev.ConsoleRenderer(colors=False)
    output = cast("TextIO", _Terminal(sys.stderr)) if sys.stderr and sys.stderr.isatty() else sys.stderr
    structlog.configure(
        processors=[structlog.processors.add_log_level, structlog.processors.TimeStamper("iso"), renderer],
        wrapper_class=structlog.make_filtering_bound_logger("info"),
        logger_factory=structlog.WriteLoggerFactory(output),
    )
