"""``kvorum wal`` and ``kvorum reclaim``: show and repair a log directory, and make nodes free their disks."""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from kvorum.admin.client import NO_CLUSTER, AdminError
from kvorum.cli.declare import command
from kvorum.cli.http_ports import http_endpoints
from kvorum.cli.members import ANSWER_MARGIN_S
from kvorum.cli.output import console, fail, is_watched, note, print_json, usage_error
from kvorum.cli.target import OUTPUT, Target, cluster, target_from, timeout_option
from kvorum.core.exit_codes import ExitCode
from kvorum.storage.layout import LOG

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.storage.wal.inspect import LogDescription, SegmentDescription


Directory = Annotated[
    Path, typer.Argument(help="The log directory, which is named log and lies in the node's data directory.")
]


@command("wal inspect", target_from(OUTPUT))
def inspect_wal(target: Target, directory: Directory) -> int:
    """Show what a log directory holds: segments, entries, terms, votes, and any damage."""
    from kvorum.storage.wal.inspect import inspect_log

    if not directory.is_dir():
        fail(
            f"{directory} is no directory; give the log directory of a node, log below its data directory",
            ExitCode.USAGE,
        )
    description = inspect_log(directory)
    if not description.segments:
        inside = directory / LOG
        hint = f"; did you mean {inside}?" if inside.is_dir() else ""
        fail(f"{directory} holds no log segments{hint}")
    if target.json:
        print_json(_plain(asdict(description)))
    else:
        _print(description)
    return ExitCode.FAILED if description.error else ExitCode.DONE


@command("wal repair")
def repair_wal(
    directory: Directory,
    drop_last_group: Annotated[
        bool,
        typer.Option(
            "--drop-last-group",
            help=(
                "Drop the last group of records. The group may hold a vote or acknowledged writes, which are then lost."
            ),
        ),
    ] = False,
) -> None:
    """Cut off the damaged end of a node's log. Use this only if no majority is left to rebuild the node from."""
    from kvorum.app.offline.repair import drop_last_group as drop
    from kvorum.core.errors import KvorumError

    if not drop_last_group:
        usage_error(
            "nothing was changed: --drop-last-group gives up the damaged last group; first see kvorum wal inspect"
        )
    try:
        notes = drop(_data_directory_of(directory))
    except KvorumError as problem:
        fail(str(problem))
    print("\n".join(notes) or f"{directory} is not damaged; nothing was dropped")


def _data_directory_of(log: Path) -> Path:
    """A data directory's log may be a link to another disk. Any other link stands for the log to which it leads."""
    from kvorum.storage.data_directory import is_data_directory

    if log.name == LOG and is_data_directory(log.parent):
        return log.parent.resolve()
    return log.resolve().parent


@command("wal compact", cluster(timeout_option(30.0, "Seconds to wait for each node.")))
def compact_wal(target: Target) -> int:
    """Shorten the logs of the given nodes as far as possible now. Nodes also do this automatically."""
    text = "the log begins after index {:,}"
    refusals, all_refused = _ask_each(target, "/admin/log/compact", "base_index", text)
    if all_refused and NO_CLUSTER.issuperset(refusals):
        return ExitCode.NO_CLUSTER
    return ExitCode.FAILED if refusals else ExitCode.DONE


_RECLAIM_TIMEOUT = timeout_option(
    600.0, "Seconds to wait for each node. Without this option, only time in which the node does not advance counts."
)


@command("reclaim", cluster(_RECLAIM_TIMEOUT))
def reclaim(target: Target) -> int:
    """On the given nodes, free the disk space of expired history now. Nodes also do this automatically."""
    text = "the store has {:,} bytes; it keeps what was deleted within the retention"
    refusals, all_refused = _ask_each(
        target, "/admin/reclaim", "bytes", text, while_advancing=not target.is_timeout_given
    )
    if not NO_CLUSTER.issuperset(refusals):
        return ExitCode.FAILED
    if "TIMEOUT" in refusals:
        return ExitCode.UNKNOWN
    return ExitCode.NO_CLUSTER if all_refused else ExitCode.INCOMPLETE if refusals else ExitCode.DONE


def _ask_each(target: Target, path: str, field: str, text: str, **arguments: object) -> tuple[list[str], bool]:
    """Post to each node, and print one number of its answer; returns the codes of refusals, and whether all refused."""
    answers: dict[str, object] = {}
    refusals: list[str] = []
    for http in http_endpoints(target.endpoints, target.http_endpoints):
        try:
            client = target.admin(target.timeout + ANSWER_MARGIN_S, [http])
            answers[http] = client.post_long(path, {"timeout_s": target.timeout, **arguments}, _announcer(http))[field]
        except AdminError as problem:
            refusals.append(problem.code)
            answers[http] = str(problem)
    if target.json:
        print_json(answers)
    else:
        for http, answer in answers.items():
            print(f"{http}: {text.format(answer) if isinstance(answer, int) else answer}")
    return refusals, len(refusals) == len(answers)


def _announcer(http: str) -> Callable[[dict[str, Any]], None]:
    """Takes a node's reports, and tells a user at a terminal each thing once that the node waits for."""
    said: set[str] = set()

    def announce(progress: dict[str, Any]) -> None:
        obstacle = progress.get("waits_for")
        if obstacle and obstacle not in said and is_watched():
            said.add(obstacle)
            note(f"{http} waits for {obstacle}")

    return announce


def _plain(value: object) -> object:
    """Convert a value to the types of JSON."""
    if isinstance(value, dict):
        return {str(name): _plain(inner) for name, inner in value.items()}
    if isinstance(value, list | tuple):
        return [_plain(inner) for inner in value]
    if isinstance(value, bytes):
        return value.hex()
    return value if value is None or isinstance(value, bool | int | float | str) else str(value)


def _print(description: LogDescription) -> None:
    from rich.table import Table

    terminal = console()
    table = Table()
    for heading in ("segment", "used", "of", "groups", "entries", "terms", "vote", "records", "damage"):
        table.add_column(heading, justify="left" if heading in {"segment", "records", "damage"} else "right")
    for segment in description.segments:
        table.add_row(*_row(segment))
    terminal.print(table)
    recovered = description.recovered
    if recovered is not None:
        state = recovered.hard_state
        voted = "nobody" if state.voted_for is None else f"node {state.voted_for}"
        terminal.print(f"a node that starts here finds entries {recovered.base_index + 1} to {recovered.last_index},")
        terminal.print(f"term {state.term}, vote for {voted}, {recovered.torn_bytes} torn bytes at the end")
        for index, configuration in recovered.configurations:
            members = ", ".join(f"{member.node_id} at {member.client_endpoint}" for member in configuration.members)
            terminal.print(f"configuration of index {index}: {members}", markup=False)
        for line in recovered.notes:
            terminal.print(line, markup=False)
    if description.error:
        terminal.print("[red]a node would refuse to start here:[/red]")
        terminal.print(description.error, markup=False)


def _row(segment: SegmentDescription) -> list[str]:
    span = f"{segment.first_index}-{segment.last_index}" if segment.first_index else "-"
    if segment.replaced_entries:
        span += f" ({segment.replaced_entries} replaced)"
    terms = f"{segment.terms[0]}-{segment.terms[-1]}" if segment.terms else "-"
    state = segment.hard_state
    damage = segment.damage
    return [
        segment.path.name,
        f"{segment.used_bytes:,}",
        f"{segment.file_bytes:,}",
        f"{segment.groups:,}",
        span,
        terms,
        f"{'-' if state.voted_for is None else state.voted_for} in {state.term}",
        ", ".join(f"{count:,} {kind}" for kind, count in segment.records.items()),
        "" if damage is None else f"at {damage.offset}: {damage.reason}",
    ]
