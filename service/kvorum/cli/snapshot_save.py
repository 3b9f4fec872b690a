"""``kvorum snapshot save``: writes a backup, tells the cluster, and deletes old backups."""

from __future__ import annotations

import os
import re
import shlex
import sys
from contextlib import closing, redirect_stdout, suppress
from pathlib import Path
from time import monotonic, time
from typing import TYPE_CHECKING, Annotated, Final

import typer

from kvorum.admin.backup_reports import (
    READ_TIMEOUT_S,
    REPORT_TIMEOUT_S,
    report_backup,
    report_failure,
    report_retention,
)
from kvorum.admin.client import AdminError
from kvorum.admin.download import download
from kvorum.archiver.nodes import Nodes, set_back
from kvorum.archiver.secret import RECIPIENTS
from kvorum.backup.archive import Listing
from kvorum.backup.chunks import SnapshotFileError
from kvorum.backup.destination import Destination, PlainFileError
from kvorum.backup.folders import Directory, name_is_taken
from kvorum.backup.links import file_behind, link_note
from kvorum.backup.names import SAVE
from kvorum.backup.retention import HOW_TO_END, Retention
from kvorum.cli._typed_words import refuse_empty_variable
from kvorum.cli.declare import command
from kvorum.cli.http_ports import http_endpoints
from kvorum.cli.output import OutputFormat, fail, note, usage_error
from kvorum.cli.progress import progress
from kvorum.cli.snapshot_output import one_line_if_it_fails, print_summary
from kvorum.cli.target import Target, cluster
from kvorum.config.moment import read_duration

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvorum.admin.client import AdminClient
    from kvorum.backup.catalogue import Timeline
    from kvorum.backup.destination import Saved
    from kvorum.backup.names import Listed

_INTERRUPTED: Final = "interrupted; no file was written"


PLACES = "A file, a URL (s3://, gs://, az://, file://), or - for a pipe."
Dest = Annotated[
    str, typer.Argument(metavar="DEST", help=f"{PLACES} If DEST ends with /, the backup gets a generated name there.")
]
CloudCredentials = Annotated[
    bool,
    typer.Option(
        "--cloud-credentials",
        envvar="KVORUM_CLOUD_CREDENTIALS",
        help="If the environment has no access keys, use the cloud identity of this machine or pod.",
    ),
]
Recipients = Annotated[
    list[str] | None,
    typer.Option(
        "--encrypt-to",
        envvar="KVORUM_ENCRYPT_TO",
        metavar="RECIPIENT",
        help=("Encrypt for this public age key. For several keys, repeat the option or separate the keys by commas."),
    ),
]
TakeOver = Annotated[
    bool,
    typer.Option(
        "--take-over",
        help=(
            "Continue the backups of another cluster in DEST/. Use this option when this cluster was "
            "restored at other addresses and replaces the original."
        ),
    ),
]
Keep = Annotated[
    int | None,
    typer.Option(
        "--keep",
        envvar="KVORUM_KEEP",
        min=1,
        help="After the save, keep only this many of the cluster's backups in DEST/.",
    ),
]
KeepFor = Annotated[
    str | None,
    typer.Option(
        "--keep-for",
        envvar="KVORUM_KEEP_FOR",
        metavar="TIME",
        help=(
            "After the save, delete the backups that are older than this, for example 30d. With --keep,"
            " a backup stays if either option keeps it."
        ),
    ),
]


@command("snapshot save", cluster())
def save_snapshot(
    target: Target,
    file: Dest,
    encrypt_to: Recipients = None,
    keep: Keep = None,
    keep_for: KeepFor = None,
    cloud_credentials: CloudCredentials = False,
    force: Annotated[bool, typer.Option("--force", help="Overwrite the file if it exists.")] = False,
    take_over: TakeOver = False,
    stale: Annotated[
        bool,
        typer.Option(
            "--stale",
            help=(
                "Save the data of the first node that answers, even if no majority confirms that the data "
                "is complete. Acknowledged writes may be missing. Use this option for a cluster that has "
                "lost its quorum."
            ),
        ),
    ] = False,
    from_directory: Annotated[
        Path | None,
        typer.Option(
            "--from-directory",
            help=(
                "Read this data directory instead of asking a node. No node may be running on the "
                "directory. The whole log is saved, which may include writes that were never acknowledged."
            ),
        ),
    ] = None,
    up_to: Annotated[
        int | None,
        typer.Option(
            "--up-to",
            help=(
                "With --from-directory, the last log entry to include. Use this option for a cluster that "
                "cannot apply the next entry."
            ),
            min=0,
        ),
    ] = None,
) -> None:
    """Back up a running cluster to a file or bucket. All checksums are verified."""
    if up_to is not None and from_directory is None:
        usage_error("--up-to needs --from-directory: a running node always saves its current data")
    save = SaveCommand(
        file, encrypt_to or [], keep, keep_for, target.output, force=force, cloud=cloud_credentials, take_over=take_over
    )
    if from_directory is not None:
        save.from_directory(from_directory, up_to)
    else:
        save.from_cluster(target, stale=stale)


class SaveCommand:
    """One save. Wrong arguments end the command before a node is asked."""

    def __init__(
        self,
        place: str,
        encrypt_to: list[str],
        keep: int | None,
        keep_for: str | None,
        output: OutputFormat,
        *,
        force: bool,
        cloud: bool,
        take_over: bool,
    ) -> None:
        self._output = output
        recipients = split_recipients(given_recipients(encrypt_to))
        try:
            self._retention = Retention(keep, None if keep_for is None else read_duration(keep_for, "--keep-for"))
            self._to = Destination(
                place, encrypt_to=recipients, replace=force, cloud_credentials=cloud, take_over=take_over
            )
        except (ValueError, SnapshotFileError) as problem:
            usage_error(str(problem))
        folder, name = self._to.folder, self._to.name
        if name and self._retention != Retention():
            usage_error("--keep and --keep-for need a directory or prefix, with / at its end")
        if folder is None and sys.stdout.isatty():
            usage_error("standard output is a terminal; pipe the backup into a program, or name a file")
        if isinstance(folder, Directory) and name:
            must_be_writable(folder.path / name, force=force)

    def from_cluster(self, target: Target, *, stale: bool) -> None:
        """Save the data of the cluster; with ``stale``, whatever the first node that answers has."""
        client, began = target.admin(READ_TIMEOUT_S), monotonic()
        nodes = Nodes(http_endpoints(target.endpoints, target.http_endpoints), target.admin)
        path = "/snapshot?stale=true" if stale else "/snapshot"
        with one_line_if_it_fails(_INTERRUPTED):
            try:
                saved = self._download(client, path)
            except SnapshotFileError as problem:
                if not stale and not self._to.name:  # a mistyped file name is no news for the cluster
                    report_failure(target.admin(REPORT_TIMEOUT_S), problem)
                    self._make_room(nodes, problem)
                raise
        manifest = saved.summary.manifest
        listing, doubt = self._listed(saved, None if stale else nodes)
        if stale:
            text = (
                f"index {manifest.index:,} is what {client.answered_by} alone had applied; acknowledged writes "
                "after it may be missing. If the majority is lost for good, stop the node and save its directory, "
                "which holds more: --from-directory"
            )
        else:
            key = " --identity KEY_FILE" if self._to.recipients else ""
            text = f"kvorum snapshot status {shlex.quote(saved.name) if self._to.folder else '-'}{key} reads it again"
            with one_line_if_it_fails("interrupted; the backup is good"):
                if remark := report_backup(client, saved, monotonic() - began, doubtful=doubt is not None):
                    note(remark)
        self._finish(saved, text, listing, doubt, cluster=nodes.client(REPORT_TIMEOUT_S))

    def from_directory(self, directory: Path, up_to: int | None) -> None:
        """Save a data directory on which no node runs, up to an entry of its log or to the end."""
        from kvorum.restore.directory_snapshot import directory_snapshot

        with one_line_if_it_fails(_INTERRUPTED), closing(directory_snapshot(directory, up_to)) as chunks:
            saved = self._write(chunks)
        where = "the end" if up_to is None else "an entry"
        text = (
            f"index {saved.summary.manifest.index:,} is {where} of the log in {directory}; acknowledged writes after "
            "it may be missing, and the last ones before it may never have been acknowledged"
        )
        if up_to is None:
            text += ". Nothing is missing if this was the only node, as with a file: database"
        self._finish(saved, text, *self._listed(saved, None), cluster=None)

    def _download(self, client: AdminClient, path: str) -> Saved:
        is_pipe = self._to.folder is None
        is_routine = not (is_pipe or self._to.name)
        return download(client, path, self._write, note, can_start_over=not is_pipe, is_routine=is_routine)

    def _write(self, chunks: Iterable[bytes]) -> Saved:
        with progress("saving") as advanced:
            return self._to.write(chunks, advanced)

    def _make_room(self, nodes: Nodes, problem: SnapshotFileError) -> None:
        """Apply retention although the save has failed: a full store takes no backup until then."""
        if isinstance(problem, PlainFileError):
            return
        with suppress(AdminError, SnapshotFileError):
            if self._retention and self._to.folder is not None:
                listing, answer = Listing(self._to.folder), nodes.entries(None)
                backups = [each for each in listing.history(answer.cluster_id).backups if each.size]
                if backups and not listing.catalogue().set_back(answer.cluster_id):
                    self._tidy(listing, backups[-1], answer.time_ms, nodes.client(REPORT_TIMEOUT_S), declare=False)

    def _listed(self, saved: Saved, nodes: Nodes | None) -> tuple[Listing | SnapshotFileError | None, str | None]:
        """The prefix or why it is not known, if the save went to one; and why a restore would not take this cluster."""
        if self._to.folder is None or self._to.name:
            return None, None
        cluster_id = saved.summary.manifest.cluster_id.hex()
        with one_line_if_it_fails("interrupted; the backup is good"):
            try:
                listing = Listing(self._to.folder)
                timeline = listing.history(cluster_id).outline
                with suppress(AdminError, SnapshotFileError):
                    if nodes and timeline.backups and _is_passed(timeline, saved) and set_back(nodes, timeline):
                        listing.note_set_back(cluster_id, timeline.last)
                return listing, listing.catalogue().doubt(cluster_id)
            except SnapshotFileError as problem:
                return problem, None

    def _tidy(
        self, listing: Listing, saved: Listed, cluster_ms: int, cluster: AdminClient | None, *, declare: bool
    ) -> None:
        now_ms, before, has_deleted = int(time() * 1000), listing.history(saved.cluster_id).timeline, False
        try:
            for deleted in self._retention.apply(listing, saved, SAVE, now_ms, cluster_ms):
                note(f"deleted {deleted}")
                has_deleted = True
        finally:
            if has_deleted and cluster is not None and before.end is not None:
                with suppress(SnapshotFileError):
                    report_retention(cluster, before, Listing(listing.folder).history(saved.cluster_id).timeline)
        if others := self._retention.others(listing, SAVE, now_ms, saved.cluster_id):
            note(f"other retention policies keep more backups than this one: {', '.join(others)}. {HOW_TO_END}")
        if declare and (remark := self._retention.declare(listing, saved.cluster_id, SAVE, now_ms)):
            note(remark)

    def _finish(
        self,
        saved: Saved,
        text: str,
        listing: Listing | SnapshotFileError | None,
        doubt: str | None,
        *,
        cluster: AdminClient | None,
    ) -> None:
        folder = self._to.folder
        with redirect_stdout(sys.stdout if folder else sys.stderr):
            print_summary(saved.name, saved.size, saved.summary, self._output, text)
        if folder is not None and doubt:
            note(f"{folder.show('')} {doubt}")
        if folder is None or listing is None or not self._retention:
            return
        with one_line_if_it_fails("interrupted; the backup is good"):
            try:
                if isinstance(listing, SnapshotFileError):
                    raise listing
                for own in (each for each in listing.backups if folder.show(each.name) == saved.name):
                    may_be_archived = cluster is not None or bool(listing.history(own.cluster_id).shelves)
                    self._tidy(listing, own, saved.summary.manifest.time_ms, cluster, declare=may_be_archived)
            except SnapshotFileError as problem:
                fail(f"the backup is good, but old ones remain: {problem}")


def _is_passed(timeline: Timeline, saved: Saved) -> bool:
    """Whether the prefix has anything else at the backup's version or above. If not, a restore takes the backup."""
    index = saved.summary.manifest.index
    return bool(timeline.end and timeline.end.last >= index) or timeline.last > index


def given_recipients(encrypt_to: list[str] | None) -> list[str]:
    """The words of ``--encrypt-to`` or its variable. An empty variable ends the command: the backup would be plain."""
    if not encrypt_to:
        refuse_empty_variable(RECIPIENTS)
    return encrypt_to or []


def split_recipients(encrypt_to: list[str]) -> list[str]:
    """One text for each key. Of the variable, an SSH key arrives in words."""
    words = " ".join(encrypt_to).replace(",", " ")
    return re.split(r"\s+(?=age1|ssh-|AGE-)", words.strip()) if encrypt_to else []


def must_be_writable(path: Path, *, force: bool, or_else: str = ", or end with / to have one chosen") -> None:
    """End the command unless a new file may get this name."""
    if path.is_dir():
        usage_error(f"{path} is a directory; give the name of a file in it{or_else}")
    try:
        file_behind(path)
    except OSError as problem:
        usage_error(f"{path} cannot be written: {problem.strerror}; give another name, or - for a pipe")
    if os.path.lexists(path) and not force:
        usage_error(f"{name_is_taken(str(path))}{link_note(path)}")
