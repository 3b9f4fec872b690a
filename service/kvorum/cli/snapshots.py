"""``kvorum snapshot``: lists, checks and proves backups, and makes a new cluster from one."""

from __future__ import annotations

import os
import socket
import sys
import tempfile
import time
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from kvorum.backup.archive import Listing
from kvorum.backup.catalogue import Moment
from kvorum.backup.chunks import SnapshotFileError
from kvorum.backup.places import PIPE, locate
from kvorum.backup.source import NoBackupError, find_backup
from kvorum.cli._lookups import is_unanswered
from kvorum.cli.declare import command
from kvorum.cli.nodes import fail_in_doubt, running_nodes
from kvorum.cli.output import fail, note, print_json, usage_error
from kvorum.cli.progress import progress
from kvorum.cli.snapshot_output import one_line_if_it_fails, print_list, print_summary
from kvorum.cli.snapshot_save import PLACES, CloudCredentials
from kvorum.cli.target import OUTPUT, Target, target_from
from kvorum.config.moment import END, is_end, read_time_ms, show_time
from kvorum.core.errors import StartupError
from kvorum.core.exit_codes import ExitCode
from kvorum.core.life import BIRTH_TERM
from kvorum_idl.endpoints import join_endpoint

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum.backup.chunks import SnapshotSummary
    from kvorum.backup.source import Backup
    from kvorum.backup.tail import Tail
    from kvorum.config.settings import Flags, Settings
    from kvorum.core.snapshot import Manifest


Source = Annotated[
    str, typer.Argument(metavar="SOURCE", help=f"{PLACES} If the name ends with /, the newest backup there is used.")
]
Identities = Annotated[
    list[Path] | None,
    typer.Option(
        "--identity",
        envvar="KVORUM_IDENTITY",
        help="A file with the secret age key of an encrypted backup. May be repeated.",
    ),
]
TIMES = "2030-01-31T14:05:00Z, '2030-01-31 14:05 Europe/Berlin' or '10m ago'"
At = Annotated[
    str | None,
    typer.Option(
        "--at",
        metavar="TIME",
        help=(
            f"Point-in-time recovery: replay the archive up to this time. Examples are {TIMES}. With "
            f"'{END}', replay the whole archive."
        ),
    ),
]
AtVersion = Annotated[
    int | None, typer.Option("--at-version", min=1, help="Replay the archive up to and including this version.")
]
NoArchive = Annotated[
    bool, typer.Option("--no-archive", help="Use the newest backup of a prefix, and do not replay the archive.")
]


def time_of(option: str, text: str, hint: str = "") -> int:
    """Milliseconds since 1970 of an option's value; the hint follows an error."""
    try:
        return read_time_ms(text, time.time_ns() // 1_000_000)
    except ValueError as problem:
        usage_error(f"{option}: {problem}{hint}")


def moment_of(at: str | None, at_version: int | None, no_archive: bool) -> Moment | None:
    """What these options ask for; None if that is the default, or no replay."""
    if (at is not None) + (at_version is not None) + no_archive > 1:
        usage_error("give only one of --at, --at-version and --no-archive")
    if at is None and at_version is None:
        return None
    hint = f". There are also --at {END} and --at-version"
    return Moment(None if at is None or is_end(at) else time_of("--at", at, hint), at_version)


@contextmanager
def reading(doing: str, backup: Backup, *, bar: bool = True) -> Iterator[tuple[Iterator[bytes], Tail | None]]:
    """The chunks of a backup and what follows them, whose progress is shown."""
    tail = backup.tail
    with (
        progress(doing, None if tail else backup.size, bar=bar) as advanced,
        closing(backup.chunks(advanced)) as chunks,
    ):
        yield chunks, tail and replace(tail, advanced=advanced)


def _replayed(tail: Tail, time_ms: int) -> tuple[dict[str, object], str]:
    """For JSON, and in words; the time is that of the last entry."""
    entries, when = tail.version - tail.backup.index, show_time(tail.time_ms or time_ms)
    text = f"replayed {entries:,} entries of the archive, to version {tail.version} of {when}"
    return {"entries": entries, "version": tail.version, "time": when}, text


def found(
    source: str, identities: list[Path] | None, *, cloud: bool, moment: Moment | None = None, replay: bool = False
) -> Backup:
    """The backup that a command's arguments name; see `find_backup`."""
    if source == PIPE and sys.stdin.isatty():
        usage_error("standard input is a terminal; pipe a backup into it, or name a file")
    with one_line_if_it_fails():
        try:
            backup = find_backup(
                source, identities=identities or (), cloud_credentials=cloud, moment=moment, replay=replay
            )
        except NoBackupError as problem:
            usage_error(str(problem))
        if replay and backup.tail is None and _is_beside_archive(backup):
            note(f"this takes the backup as it is; to replay the archive beside it too, add --at {END}")
        elif moment is not None and backup.tail is None:
            note(f"there is no archive of that cluster beside {backup.name}, so this takes the backup as it is")
    return backup


def _is_beside_archive(backup: Backup) -> bool:
    with suppress(SnapshotFileError):  # a backup that is named needs no right to list
        if listing := backup.listing:
            own = (each for each in listing.backups if backup.name.endswith(each.name))
            return any(listing.history(each.cluster_id).shelves for each in own)
    return False


@command("snapshot list", target_from(OUTPUT))
def list_snapshots(
    target: Target,
    prefix: Annotated[str, typer.Argument(help="A directory, or the URL of a prefix.")],
    cloud_credentials: CloudCredentials = False,
) -> None:
    """List the backups in PREFIX/, oldest first. The backups are not read."""
    with one_line_if_it_fails():
        folder, _ = locate(prefix.removesuffix("/") + "/", cloud_credentials=cloud_credentials)
        print_list(Listing(folder), target.output)


@command("snapshot status", target_from(OUTPUT))
def show_snapshot(
    target: Target, file: Source, identity: Identities = None, cloud_credentials: CloudCredentials = False
) -> None:
    """Verify a whole backup, and show what it holds. The exit code is 1 if the backup is damaged."""
    backup = found(file, identity, cloud=cloud_credentials)
    summary = _verified(backup)
    print_summary(backup.name, backup.size or 0, summary, target.output)


@command("snapshot prove", target_from(OUTPUT))
def prove_snapshot(
    target: Target,
    file: Source,
    scratch: Annotated[
        Path | None,
        typer.Option("--scratch", help="The directory for the trial restore. Default: the temporary directory."),
    ] = None,
    identity: Identities = None,
    cloud_credentials: CloudCredentials = False,
    at: At = None,
    at_version: AtVersion = None,
    no_archive: NoArchive = False,
) -> None:
    """
    Test a backup by restoring it in a scratch directory.

    The exit code is 1 if the hash of the restored data differs from the saved hash, or if the archive cannot be
    replayed.
    """
    from kvorum.restore.proof import prove

    moment = moment_of(at, at_version, no_archive)
    backup = found(file, identity, cloud=cloud_credentials, moment=moment, replay=not no_archive)
    with (
        one_line_if_it_fails(),
        tempfile.TemporaryDirectory(prefix="kvorum-prove-", dir=scratch) as directory,
        reading("proving", backup) as (chunks, tail),
    ):
        proof = prove(chunks, Path(directory), tail)
    assert backup.summary is not None
    text = f"proven: the restored store has the hash of the saved one; state hash {proof.state_hash}"
    more: dict[str, object] = {"state_hash": proof.state_hash}
    if tail is not None and proof.replayed is not None:
        replayed, words = _replayed(tail, proof.replayed.time_ms)
        more["replayed"] = replayed | {"state_hash": proof.replayed_hash}
        text += f"\n{words}; state hash {proof.replayed_hash}"
    print_summary(backup.name, backup.size or 0, backup.summary, target.output, text, **more)


def _verified(backup: Backup) -> SnapshotSummary:
    with one_line_if_it_fails(), progress("verifying", backup.size) as advanced:
        return backup.verify(advanced)


@command("snapshot restore", target_from(OUTPUT))
def restore_snapshot(
    target: Target,
    file: Source,
    identity: Identities = None,
    cloud_credentials: CloudCredentials = False,
    config: Annotated[
        Path | None, typer.Option("--config", "-c", help="TOML configuration file of the new node.")
    ] = None,
    node_id: Annotated[
        int | None, typer.Option("--node-id", "-n", help="The new node's index in replica_endpoints.", min=0)
    ] = None,
    port: Annotated[
        int | None, typer.Option("--port", "-p", help="The new node's client port.", min=1, max=65535)
    ] = None,
    db_path: Annotated[
        Path | None,
        typer.Option(
            "--db-path",
            "-d",
            help="The new node's data directory, which must be missing or empty. The path is used as given.",
        ),
    ] = None,
    force: Annotated[
        bool, typer.Option("--force", help="Restore even if another listed node serves another cluster.")
    ] = False,
    keep_expired: Annotated[
        bool,
        typer.Option(
            "--keep-expired",
            help=(
                "Give each key the TTL that it had left at the backup. By default, the time since the "
                "backup is subtracted, so keys may have expired."
            ),
        ),
    ] = False,
    at: At = None,
    at_version: AtVersion = None,
    no_archive: NoArchive = False,
) -> None:
    """
    Create a new cluster from a backup, in the empty data directory of one node.

    If SOURCE is a prefix with an archive, the archive is replayed to its end. For point-in-time recovery, give --at or
    --at-version.

    Restore on one node only. Start the other nodes with empty data directories, and they copy the data.
    """
    from kvorum.config.settings import Flags

    moment = moment_of(at, at_version, no_archive)
    backup = found(file, identity, cloud=cloud_credentials, moment=moment, replay=not no_archive)
    settings = _settings(config, Flags(port=port, node_id=node_id, db_path=db_path))
    _must_be_free(settings.data_directory)
    if not force:
        _must_be_alone(target, settings)
    _restore(target, backup, settings, keep_expired=keep_expired)


def _restore(target: Target, backup: Backup, settings: Settings, *, keep_expired: bool) -> None:
    if backup.is_local:  # find damage before anything is written; other backups are fetched only once
        summary = _verified(backup)
        if summary.newer is not None:
            fail(f"{summary.newer}; restore it with the release that saved it, or a later one")
    with one_line_if_it_fails("interrupted; nothing was restored"):
        manifest = _fill(backup, settings, keep_expired=keep_expired)
    assert backup.summary is not None
    summary = backup.summary
    document: dict[str, object] = {
        "from": backup.name,
        "data_directory": str(settings.data_directory),
        "node_id": settings.node_id,
        "cluster_id": manifest.cluster_id.hex(),
        "index": manifest.index,
        "rows": summary.rows,
        "from_cluster_id": summary.manifest.cluster_id.hex(),
        "from_index": summary.manifest.index,
    }
    text = None
    if backup.tail is not None:
        document["replayed"], text = _replayed(backup.tail, manifest.time_ms)
    if target.json:
        print_json(document)
    else:
        _print_restored(
            document, text, settings.node_id, others=len(settings.client_endpoints) > 1 or settings.pod is not None
        )


def _fill(backup: Backup, settings: Settings, *, keep_expired: bool) -> Manifest:
    from kvorum.app.room_settings import first_configuration
    from kvorum.restore.new_cluster import restore as fill
    from kvorum.storage.layout import RESTORING
    from kvorum.storage.places import remove_data_directory

    try:
        with reading("restoring", backup) as (chunks, tail):
            manifest = fill(
                chunks,
                settings.data_directory,
                first_configuration(settings),
                settings.node_id,
                settings.consensus.algorithm,
                settings.database.engine,
                keep_expired=keep_expired,
                closed=settings.forms_closed,
                name=backup.name,
                tail=tail,
                above=backup.highest_version(),
            )
    except StartupError:
        raise  # it says what to do, and the draft may be that of another restore
    except BaseException:
        with suppress(OSError):
            remove_data_directory(settings.data_directory / RESTORING)
        raise
    if remark := backup.note_restored(manifest.index, first_configuration(settings)):
        note(remark)
    return manifest


def _settings(config: Path | None, flags: Flags) -> Settings:
    from kvorum.config.load import load_settings

    try:
        settings, warnings = load_settings(config_file=config, environment=os.environ, flags=flags)
    except StartupError as problem:
        fail(str(problem))
    for warning in warnings:
        print(f"kvorum: {warning}", file=sys.stderr)
    return settings


def _must_be_free(directory: Path) -> None:
    from kvorum.storage.places import contents, listed

    names = contents(directory) if directory.is_dir() else set()
    if names or (directory.exists() and not directory.is_dir()):
        held = f". It holds {listed(directory, names)}" if names else ""
        fail(
            f"{directory} is not an empty directory; a snapshot is restored only into an empty one: move it aside, or "
            f"name another with --db-path{held}",
            ExitCode.USAGE,
        )


def _must_be_alone(target: Target, settings: Settings) -> None:
    """Refuse if another listed node serves a cluster: clients would use both, and writes would seem to be lost."""
    for endpoint, answer in running_nodes(target, _other_nodes(settings)).items():
        # Empty nodes, which wait to be added, are at most in the birth term.
        if answer.term > BIRTH_TERM:
            fail(
                f"node {answer.node_id} at {endpoint} serves another cluster: a restored node beside it would make two "
                "clusters behind one list of endpoints. Stop the old nodes and move their data directories aside "
                "first, or list other endpoints; --force restores all the same"
            )


def _other_nodes(settings: Settings) -> list[str]:
    """Client endpoints of the other listed nodes, or of the pods that run now."""
    pod = settings.pod
    if pod is None:
        return [endpoint for number, endpoint in enumerate(settings.client_endpoints) if number != settings.node_id]
    try:
        found = socket.getaddrinfo(f"{pod.service_host}.", pod.client_port, type=socket.SOCK_STREAM)
    except OSError as problem:
        if is_unanswered(problem):
            fail_in_doubt(pod.service_host, problem)
        return []
    return [join_endpoint(str(address[0]), pod.client_port) for *_, address in found if address[0] != pod.ip]


def _print_restored(document: dict[str, object], replayed: str | None, node_id: int, *, others: bool) -> None:
    if replayed:
        print(f"{document['data_directory']} holds {document['from']}\n{replayed}")
    else:
        print(f"{document['data_directory']} holds {document['rows']:,} rows of index {document['from_index']:,}")
    print(f"new cluster {document['cluster_id']}, which begins at index {document['index']:,}")
    print(f"next: start node {node_id} with the same flags (kvorum serve)", end="")
    print("; then the others" if others else "")
    if others:
        print("Restore on one node only; start the others with empty data directories: they copy the data")
