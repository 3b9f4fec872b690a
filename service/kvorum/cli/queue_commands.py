"""The sub-commands for job queues."""

from __future__ import annotations

from typing import Annotated

import typer

from kvorum.cli.options import Output
from kvorum.cli.output import OutputFormat, usage_error

queue = typer.Typer(help="The job queues of programs: list, dead, retry, discard.", no_args_is_help=True)

Url = Annotated[
    str,
    typer.Option(
        "--url", "-u", metavar="URL", envvar="KVORUM_URL", help="The database, as the programs give it to connect."
    ),
]
Name = Annotated[str, typer.Argument(help="Of the queue.")]
Ids = Annotated[list[str] | None, typer.Argument(help="Of dead letters, as kvorum queue dead prints them.")]
All = Annotated[bool, typer.Option("--all", help="Every dead letter of the queue.")]


@queue.command("list")
def list_queues(*, url: Url, output: Output = OutputFormat.TEXT) -> None:
    """Show each queue: its jobs by state, its workers, and the age of the first job that waits."""
    from kvorum.cli.queues import QueueCommand

    QueueCommand(url, output).list()


@queue.command()
def dead(
    *,
    name: Name,
    url: Url,
    limit: Annotated[int, typer.Option(help="At most so many; 0: all.", min=0)] = 100,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Show dead letters, one a line: id, attempts, value and error. JSON has the whole value, and the traceback."""
    from kvorum.cli.queues import QueueCommand

    QueueCommand(url, output).dead(name, limit)


@queue.command()
def retry(*, name: Name, ids: Ids = None, every: All = False, url: Url, output: Output = OutputFormat.TEXT) -> None:
    """Put dead letters back into their queue; exit code 3 if one is not there."""
    _unbury(name, ids, url, output, every=every, again=True)


@queue.command()
def discard(*, name: Name, ids: Ids = None, every: All = False, url: Url, output: Output = OutputFormat.TEXT) -> None:
    """Delete dead letters; exit code 3 if one is not there."""
    _unbury(name, ids, url, output, every=every, again=False)


def _unbury(name: str, ids: list[str] | None, url: str, output: OutputFormat, *, every: bool, again: bool) -> None:
    from kvorum.cli.queues import QueueCommand

    if bool(ids) == every:
        usage_error("give the ids of dead letters, or --all")
    QueueCommand(url, output).unbury(name, ids or (), again=again)
