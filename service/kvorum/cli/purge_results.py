"""``kvorum purge-results`` deletes Celery's old results."""

from __future__ import annotations

from typing import Annotated

import typer

from kvorum.cli.declare import command
from kvorum.cli.output import note, usage_error
from kvorum.cli.program_keys import ProgramKeys
from kvorum.cli.queues import BY_URL
from kvorum_client.celery import old_results
from kvorum_idl.clock import wall
from kvorum_idl.quantities import parse_duration


@command("purge-results", BY_URL)
async def purge(
    keys: ProgramKeys,
    older_than: Annotated[
        str | None,
        typer.Option(metavar="AGE", help="Delete the results of tasks that ended so long ago: 90s, 5m, 2h, 1d."),
    ] = None,
    every: Annotated[bool, typer.Option("--all", help="Delete all results, also those without a date.")] = False,
    global_keyprefix: Annotated[
        str | None,
        typer.Option(metavar="PREFIX", help="The results of this global_keyprefix. Default: those without one."),
    ] = None,
    all_prefixes: Annotated[
        bool, typer.Option("--all-prefixes", help="The results of every global_keyprefix.")
    ] = False,
) -> None:
    """
    Delete Celery's results before they expire. The URL is that of the result back end.

    For rpc://, give the broker's URL, and the broker's prefix in --global-keyprefix.

    A task whose result is deleted looks PENDING. Messages and unfinished chords stay.

    The command also works when the store is full.
    """
    if (older_than is not None) == every:
        usage_error("give --older-than AGE, or --all")
    if all_prefixes and global_keyprefix:
        usage_error("give --global-keyprefix PREFIX or --all-prefixes, not both")
    before = None if older_than is None else wall() - _seconds(older_than)
    keys.target.must_exist()
    async with keys.database() as db:
        purged = await old_results.purge(db, before, None if all_prefixes else global_keyprefix or "")
    if not any(purged):
        hint = "its path must be that of result_backend. Give a global_keyprefix as --global-keyprefix, not in the path"
        note(f"no result of Celery was found at this URL; {hint}")
    kept = f"; kept {purged.newer:,} newer ones, and {purged.undated:,} without a date" if older_than else ""
    keys.target.print(f"{purged.deleted:,} deleted{kept}", purged._asdict())


def _seconds(age: str) -> float:
    seconds = parse_duration(age)
    if seconds is None:
        usage_error(f"--older-than needs a number with s, m (minutes), h, d or w, as in 2h, not {age!r}")
    return seconds
