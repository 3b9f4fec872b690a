"""What the commands of ``kvorum snapshot`` print, and how they fail."""

from __future__ import annotations

import signal
import sys
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from kvorum.admin.client import AdminError
from kvorum.cli.http_ports import end
from kvorum.cli.output import OutputFormat, console, fail, note, print_json
from kvorum.core.errors import KvorumError
from kvorum.core.exit_codes import ExitCode

if TYPE_CHECKING:
    from collections.abc import Iterator

    from rich.console import Console

    from kvorum.backup.archive import History, Listing
    from kvorum.backup.chunks import SnapshotSummary


@contextmanager
def one_line_if_it_fails(interrupted: str = "interrupted") -> Iterator[None]:
    """End the command after an error. SIGTERM, with which a job is stopped, cleans up like Ctrl-C."""
    with ExitStack() as stack:
        with suppress(ValueError):  # not the main thread
            stack.callback(signal.signal, signal.SIGTERM, signal.signal(signal.SIGTERM, signal.default_int_handler))
        try:
            yield
        except AdminError as problem:
            end(problem, change=False)
        except BrokenPipeError:
            raise
        except (KvorumError, OSError) as problem:
            fail(str(problem))
        except KeyboardInterrupt:
            fail(interrupted, ExitCode.INTERRUPTED)


def note_gap(archive: History, version: int) -> None:
    """Say so if a window ends at this version although the cluster went on."""
    ends = [each.last for each in archive.windows]
    if version in ends and version < archive.timeline.last:
        until = "and no backup follows it" if version == ends[-1] else "up to the next backup"
        note(f"{archive.folder.show('')} has a gap after version {version}, {until}")


def print_list(listing: Listing, output: OutputFormat) -> None:
    """Print one line for each backup, and one for each window of an archive."""
    folder, backups = listing.folder, listing.backups
    archives = [each for each in listing.histories if each.shelves]
    windows = [(each.cluster_id, window) for each in archives for window in each.windows]
    for archive in archives:
        for window in archive.windows:
            note_gap(archive, window.last)
    if why := listing.catalogue().doubt():
        note(f"{folder.show('')} {why}")
    if output is OutputFormat.JSON:
        rows = [
            {
                "file": folder.show(each.name),
                "file_bytes": each.size,
                "time": each.time.isoformat(),
                "cluster_id": each.cluster_id,
                "index": each.index,
                "encrypted": each.encrypted,
            }
            for each in backups
        ]
        print_json(
            {"backups": rows}
            | ({"windows": [{"cluster_id": of, **asdict(each)} for of, each in windows]} if windows else {})
        )
        return
    for each in backups:
        print(f"{each.time.isoformat()} {each.size:>15,} bytes  {folder.show(each.name)}")
    for cluster_id, window in windows:
        print(f"restorable {window}, cluster {cluster_id}")
    if not backups:
        print(f"there is no backup in {folder.show('')}", file=sys.stderr)


def print_summary(
    name: str, size: int, summary: SnapshotSummary, output: OutputFormat, note: str | None = None, **more: object
) -> None:
    """Print what a backup holds; the note goes with text, and more fields with JSON."""
    manifest = summary.manifest
    if summary.newer is not None:
        text = f"every checksum of {name} holds, but only a newer release can restore it ({summary.newer})"
        print(f"kvorum: {text}", file=sys.stderr)
    if output is OutputFormat.JSON:
        print_json(
            {
                "file": name,
                "file_bytes": size,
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
                **more,
            }
        )
        return
    _print_text(console(), name, size, summary)
    if note is not None:
        console().print(note, markup=False, soft_wrap=True)


def _print_text(terminal: Console, name: str, size: int, summary: SnapshotSummary) -> None:
    from rich.table import Column, Table
    from rich.text import Text

    manifest = summary.manifest
    when = (
        datetime.fromtimestamp(manifest.time_ms / 1000, UTC).isoformat(timespec="seconds") if manifest.time_ms else "-"
    )
    members = ", ".join(
        f"{member.node_id} at {member.client_endpoint}{'' if member.voter else ' (learner)'}"
        for member in summary.members
    )
    table = Table(Column(no_wrap=True), Column(overflow="fold"), show_header=False)
    for label, value in (
        ("file", f"{name}, {size:,} bytes, every checksum holds"),
        ("applied index", f"{manifest.index:,}"),
        ("term", str(manifest.term)),
        ("time of that entry", when),
        ("cluster", manifest.cluster_id.hex()),
        ("members", members),
        ("rows", f"{summary.rows:,} with {summary.bytes:,} bytes"),
        ("SHA-256 of the rows", summary.sha256),
    ):
        table.add_row(label, Text(value))
    terminal.print(table)
