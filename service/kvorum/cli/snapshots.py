"""``kvorum snapshot``: saves the data of a cluster to a file, and makes a new cluster from it."""

from __future__ import annotations

import asyncio
import os
import socket
import sys
from contextlib import closing, contextmanager
from datetime import UTC, datetime
from typing import IO, TYPE_CHECKING, Final, NoReturn, cast

from kvorum.backup.chunks import SnapshotFileError, SnapshotSummary, read_chunks, verify_file, write_file
from kvorum.cli.admin_client import AdminClient, AdminError, end, http_endpoints
from kvorum.cli.output import OutputFormat, console, fail, print_json
from kvorum.config.endpoints import join_endpoint
from kvorum.core.errors import KvorumError, StartupError
from kvorum.core.exit_codes import ExitCode
from kvorum.core.life import BIRTH_TERM

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

    from rich.console import Console
    from rich.progress import Progress, TaskID

    from kvorum.config.settings import Flags, Settings

READ_TIMEOUT_S: Final = 60.0
"""How long a node may send nothing before the transfer counts as broken."""


def save(path: Path, *, endpoints: str, https: str | None, stale: bool, force: bool, output: OutputFormat) -> NoReturn:
    """Write the data of the cluster to a file; with ``stale``, whatever the first node that answers has."""
    _must_be_writable(path, force=force)
    client = AdminClient(http_endpoints(endpoints, https), READ_TIMEOUT_S)
    with _one_line_if_it_fails(), client.open("GET", "/snapshot?stale=true" if stale else "/snapshot") as response:
        summary = _write(path, read_chunks(cast("IO[bytes]", response)))
    note = f"kvorum snapshot status {path} reads it again"
    if stale:
        note = (
            f"index {summary.manifest.index:,} is what {client.answered_by} alone had applied; acknowledged writes "
            "after it may be missing. If the majority is lost for good, stop the node and save its directory, which "
            "holds more: --from-directory"
        )
    _print_summary(path, summary, output, note)
    raise SystemExit(ExitCode.DONE)


def save_directory(path: Path, directory: Path, *, up_to: int | None, force: bool, output: OutputFormat) -> NoReturn:
    """
    Write the content of a data directory to a file, up to an entry of its log or to the end.

    No node may run on it.
    """
    from kvorum.app.directory_snapshot import directory_snapshot

    _must_be_writable(path, force=force)
    with _one_line_if_it_fails(), closing(directory_snapshot(directory, up_to)) as chunks:
        summary = _write(path, chunks)
    where = "the end" if up_to is None else "an entry"
    note = (
        f"index {summary.manifest.index:,} is {where} of the log in {directory}; acknowledged writes after it may be "
        "missing, and the last ones before it may never have been acknowledged"
    )
    if up_to is None:
        note += ". Nothing is missing if this was the only node, as with a file: database"
    _print_summary(path, summary, output, note)
    raise SystemExit(ExitCode.DONE)


@contextmanager
def _one_line_if_it_fails() -> Iterator[None]:
    try:
        yield
    except AdminError as problem:
        end(problem, change=False)
    except KvorumError as problem:
        fail(str(problem))
    except KeyboardInterrupt:
        fail("interrupted; no file was written", ExitCode.INTERRUPTED)


def _must_be_writable(path: Path, *, force: bool) -> None:
    if path.is_dir():
        fail(f"{path} is a directory; give the name of a file in it", ExitCode.USAGE)
    if path.exists() and not path.is_file():
        fail(f"{path} is no regular file, and would be replaced by one; give another name", ExitCode.USAGE)
    if path.exists() and not force:
        fail(f"{path} exists; give another name, or --force to replace it", ExitCode.USAGE)


def _write(path: Path, chunks: Iterable[bytes]) -> SnapshotSummary:
    with _progress(total=False) as progress:
        task = progress.add_task("saving", total=None, rows=0)
        return write_file(path, chunks, lambda size, rows: progress.update(task, advance=size, rows=rows))


def status(path: Path, output: OutputFormat) -> NoReturn:
    """Check a file completely, and print what it holds."""
    _print_summary(path, _verified(path), output, note=None)
    raise SystemExit(ExitCode.DONE)


def restore(
    path: Path,
    *,
    config: Path | None,
    node_id: int | None,
    port: int | None,
    db_path: Path | None,
    force: bool,
    keep_expired: bool,
    output: OutputFormat,
) -> NoReturn:
    """Fill the data directory of a new cluster's first node; the flags are those with which the node will start."""
    from kvorum.app.node import first_configuration
    from kvorum.app.restore import restore as fill
    from kvorum.config.settings import Flags

    settings = _settings(config, Flags(port=port, node_id=node_id, db_path=db_path))
    directory = settings.data_directory
    _must_be_free(directory)
    if not force:
        _must_be_alone(settings)
    # Find damage before anything is written.
    summary = _verified(path)
    if summary.newer is not None:
        fail(f"{summary.newer}; restore it with the release that saved it, or a later one")
    try:
        with path.open("rb") as file, _progress(total=True) as progress:
            task = progress.add_task("restoring", total=path.stat().st_size, rows=0)
            chunks = _counted(read_chunks(file), progress, task)
            configuration, algorithm = first_configuration(settings), settings.consensus.algorithm
            engine = settings.database.engine
            manifest = fill(
                chunks, directory, configuration, settings.node_id, algorithm, engine, keep_expired=keep_expired
            )
    except (KvorumError, OSError) as problem:
        left = f"; {directory} is not usable as it is: remove what is in it before you try again"
        fail(f"{problem}{left if directory.exists() else ''}")
    except KeyboardInterrupt:
        fail(f"interrupted; remove what is in {directory} before you try again", ExitCode.INTERRUPTED)
    document = {
        "data_directory": str(directory),
        "node_id": settings.node_id,
        "cluster_id": manifest.cluster_id.hex(),
        "index": manifest.index,
        "rows": summary.rows,
        "from_cluster_id": summary.manifest.cluster_id.hex(),
        "from_index": summary.manifest.index,
    }
    if output is OutputFormat.JSON:
        print_json(document)
    else:
        _print_restored(
            document, settings.node_id, others=len(settings.client_endpoints) > 1 or settings.pod is not None
        )
    raise SystemExit(ExitCode.DONE)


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
    if directory.exists() and (
        not directory.is_dir() or {entry.name for entry in directory.iterdir()} - {"lost+found"}
    ):
        fail(
            f"{directory} is not an empty directory; a snapshot is restored only into an empty one: move it aside, or "
            "name another with --db-path",
            ExitCode.USAGE,
        )


def _must_be_alone(settings: Settings) -> None:
    """Refuse if another listed node serves a cluster: clients would use both, and writes would seem to be lost."""
    from kvorum.cli.nodes import ask
    from kvorum_client import NodeStatus

    others = _other_nodes(settings)
    for endpoint, answer in asyncio.run(ask(others)).items() if others else ():
        # Empty nodes, which wait to be added, are at most in the birth term.
        if isinstance(answer, NodeStatus) and answer.term > BIRTH_TERM:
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
        text = f"cannot look for pods that still serve ({pod.service_host}: {problem}); see that none of them does"
        print(f"kvorum: {text}", file=sys.stderr)
        return []
    return [join_endpoint(str(address[0]), pod.client_port) for *_, address in found if address[0] != pod.ip]


def _counted(chunks: Iterator[bytes], progress: Progress, task: TaskID) -> Iterator[bytes]:
    for chunk in chunks:
        yield chunk
        progress.update(task, advance=len(chunk))


def _print_restored(document: dict[str, object], node_id: int, *, others: bool) -> None:
    print(f"{document['data_directory']} holds {document['rows']:,} rows of index {document['from_index']:,}")
    print(f"new cluster {document['cluster_id']}, which begins at index {document['index']:,}")
    print(f"next: start node {node_id} with the same flags (kvorum serve)", end="")
    print("; then the others" if others else "")
    if others:
        print("Restore on one node only; start the others with empty data directories: they copy the data")


def _verified(path: Path) -> SnapshotSummary:
    if not path.is_file():
        fail(f"{path} is no file; give a file that kvorum snapshot save wrote", ExitCode.USAGE)
    try:
        with _progress(total=True) as progress:
            task = progress.add_task("verifying", total=path.stat().st_size, rows=0)
            return verify_file(path, lambda size: progress.update(task, advance=size))
    except SnapshotFileError as problem:
        fail(str(problem))
    except KeyboardInterrupt:
        fail("interrupted", ExitCode.INTERRUPTED)


def _progress(*, total: bool) -> Progress:
    """Progress on a terminal: a bar if the size is known, else figures. Nothing otherwise."""
    from rich.console import Console
    from rich.progress import BarColumn, DownloadColumn, Progress, TextColumn, TransferSpeedColumn

    columns = [TextColumn("{task.description}"), DownloadColumn(), TransferSpeedColumn()]
    columns.insert(1, BarColumn() if total else TextColumn("{task.fields[rows]:,} rows"))
    terminal = Console(stderr=True)
    return Progress(*columns, console=terminal, transient=True, disable=not terminal.is_terminal)


def _print_summary(path: Path, summary: SnapshotSummary, output: OutputFormat, note: str | None) -> None:
    manifest = summary.manifest
    if summary.newer is not None:
        text = f"every checksum of {path} holds, but only a newer release can restore it ({summary.newer})"
        print(f"kvorum: {text}", file=sys.stderr)
    if output is OutputFormat.JSON:
        print_json(
            {
                "file": str(path),
                "file_bytes": path.stat().st_size,
                "cluster_id": manifest.cluster_id.hex(),
                "index": manifest.index,
                "term": manifest.term,
                "time_ms": manifest.time_ms,
                "members": [
                    {
                        "node_id": member.node_id,
                        "client_endpoint": member.client_endpoint,
                        "peer_endpoint": member.peer_endpoint,
                        "voter": member.voter,
                    }
                    for member in summary.members
                ],
                "rows": summary.rows,
                "bytes": summary.bytes,
                "sha256": summary.sha256,
            }
        )
        return
    _print_text(console(), path, summary)
    if note is not None:
        console().print(note, markup=False)


def _print_text(terminal: Console, path: Path, summary: SnapshotSummary) -> None:
    from rich.table import Table

    manifest = summary.manifest
    when = (
        datetime.fromtimestamp(manifest.time_ms / 1000, UTC).isoformat(timespec="seconds") if manifest.time_ms else "-"
    )
    members = ", ".join(
        f"{member.node_id} at {member.client_endpoint}{'' if member.voter else ' (learner)'}"
        for member in summary.members
    )
    table = Table(show_header=False)
    for name, value in (
        ("file", f"{path}, {path.stat().st_size:,} bytes, every checksum holds"),
        ("applied index", f"{manifest.index:,}"),
        ("term", str(manifest.term)),
        ("time of that entry", when),
        ("cluster", manifest.cluster_id.hex()),
        ("members", members),
        ("rows", f"{summary.rows:,} with {summary.bytes:,} bytes"),
        ("SHA-256 of the rows", summary.sha256),
    ):
        table.add_row(name, value)
    terminal.print(table)
