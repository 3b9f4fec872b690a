"""``kvorum queue``: the queues that programs keep with ``kvorum.Queue``, and those of Celery."""

from __future__ import annotations

import json
import time
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from kvorum.cli.declare import Shared, command
from kvorum.cli.notation import show_json
from kvorum.cli.output import console, fail, note, print_json, usage_error, write_bytes
from kvorum.cli.program_keys import ProgramKeys
from kvorum.cli.target import OUTPUT, Target, url_option
from kvorum.cli.text import Encoding, for_json
from kvorum.core.exit_codes import ExitCode
from kvorum_client._jobs.tracebacks import messages
from kvorum_client.celery.inspection import CeleryQueue, Message
from kvorum_client.queues.aio import AsyncQueue

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from kvorum_client.database import AsyncDatabase
    from kvorum_client.queues.jobs import Job

PAGE: Final = 100
CHARACTERS: Final = 200
"""Of a value and of an error, in a line of text."""
WRONG_PATH: Final = "its path must be that of the programs"
FOR_CELERY: Final = ", and Celery's queues need --celery"
WITH_KEYPREFIX: Final = ", followed by the broker's global_keyprefix if it has one"
COLUMNS: Final = ("name", "waiting", "delayed", "running", "dead", "done", "workers", "oldest_s")

Name = Annotated[str, typer.Argument(help="The name of the queue.")]
Ids = Annotated[list[str] | None, typer.Argument(help="The ids of dead letters, as kvorum queue dead prints them.")]
All = Annotated[bool, typer.Option("--all", help="Every dead letter of the queue.")]
Celery = Annotated[bool, typer.Option("--celery", help="Use Celery's queues. The URL is that of the broker.")]
_URL: Final = url_option("The database, as for kvorum.connect.", required=True)


def _keys(context: typer.Context, url: str, **options: Any) -> ProgramKeys:
    return ProgramKeys(Target.of(context, url, **options))


BY_URL: Final = Shared(_keys, (_URL, OUTPUT))


@command("queue list", BY_URL)
async def list_queues(keys: ProgramKeys, celery: Celery = False) -> None:
    """List the queues, each with its jobs by state, its workers, and the age of its first waiting job."""
    keys.target.must_exist()
    rows, kind = [], CeleryQueue if celery else AsyncQueue
    async with keys.database() as db:
        for name in await kind.names(db):
            *counts, oldest = await kind(db, name).stats()
            age = None if oldest is None else round(max(time.time() - oldest.due_at, 0), 1)
            rows.append((name, *counts, age))
    if keys.target.json:
        print_json([dict(zip(COLUMNS, row, strict=True)) for row in rows])
    elif rows:
        print_table(rows)
    else:
        note(f"there is no queue at this URL; {WRONG_PATH}{WITH_KEYPREFIX if celery else FOR_CELERY}")


@command("queue dead", BY_URL)
async def dead(
    keys: ProgramKeys,
    name: Name,
    limit: Annotated[int, typer.Option(help="List at most this many dead letters. 0 means all.", min=0)] = 100,
    celery: Celery = False,
) -> int:
    """
    List dead letters, which are jobs whose last attempt has failed.

    Each line has the id, the attempts, the value and the error. JSON output has the whole value and the traceback.

    A Celery message's value is the name and id of its task.
    """
    keys.target.must_exist()
    letters: list[dict[str, Any]] = []
    async with keys.database() as db:
        async for job in _dead_letters(await _existing(db, name, celery=celery)):
            if 0 < limit == len(letters):
                note(f"there are more dead letters than these {limit:,}: --limit 0 shows all")
                break
            value = json.loads(job.value) if celery else keys.of_job(job.id, job.value)
            shown = for_json(Encoding.TEXT, value=value) if isinstance(value, bytes) else {"value": value}
            letters.append({"id": job.id, "attempts": job.attempt, "due_at": job.due_at, "error": job.error} | shown)
    if keys.target.json:
        print_json(letters)
    else:
        write_bytes("".join(map(_line, letters)).encode("utf-8", "backslashreplace"))
    return keys.ending


@command("queue retry", BY_URL)
async def retry(keys: ProgramKeys, name: Name, ids: Ids = None, every: All = False, celery: Celery = False) -> int:
    """Requeue dead letters. The exit code is 3 if one of them does not exist."""
    return await _unbury(keys, name, ids or [], every=every, again=True, celery=celery)


@command("queue discard", BY_URL)
async def discard(keys: ProgramKeys, name: Name, ids: Ids = None, every: All = False, celery: Celery = False) -> int:
    """Delete dead letters. The exit code is 3 if one of them does not exist."""
    return await _unbury(keys, name, ids or [], every=every, again=False, celery=celery)


async def _unbury(keys: ProgramKeys, name: str, ids: list[str], *, every: bool, again: bool, celery: bool) -> int:
    if bool(ids) == every:
        usage_error("give the ids of dead letters, or --all")
    keys.target.must_exist()
    async with keys.database() as db:
        queue, count = await _existing(db, name, celery=celery), 0
        for job_id in ids or await _all_ids(queue):
            if await (queue.retry if again else queue.discard)(job_id):
                count += 1
            elif ids:
                note(f"there is no dead letter {job_id}")
    keys.target.print(f"{count} {'put back' if again else 'deleted'}", {"retried" if again else "discarded": count})
    return ExitCode.NO_KEY if count < len(ids) else ExitCode.DONE


async def _existing(db: AsyncDatabase, name: str, *, celery: bool) -> AsyncQueue | CeleryQueue:
    kind = CeleryQueue if celery else AsyncQueue
    if name not in (names := await kind.names(db)):
        wrong_path = WRONG_PATH + WITH_KEYPREFIX if celery else WRONG_PATH
        hint = f"it has {cut(', '.join(map(repr, names)))}" if names else wrong_path
        fail(f"there is no queue {name!r} at this URL; {hint}", ExitCode.NO_KEY)
    return kind(db, name)


async def _dead_letters(queue: AsyncQueue | CeleryQueue) -> AsyncIterator[Job | Message]:
    after = None
    while page := await queue.dead(after=after, limit=PAGE):
        for job in page:
            yield job
        if len(page) < PAGE:  # while jobs keep dying, no page is empty
            return
        after = page[-1].id


async def _all_ids(queue: AsyncQueue | CeleryQueue) -> list[str]:
    return [job.id async for job in _dead_letters(queue)]


def _line(letter: dict[str, Any]) -> str:
    value, error = cut(show_json(letter["value"])), cut(summary(letter["error"] or ""))
    return f"{letter['id']}\t{letter['attempts']}\t{value}\t{error}\n"


def summary(error: str) -> str:
    """The exception of a traceback in one line, with its whole message: one line of that seldom names the cause."""
    text = " ".join(dict.fromkeys(messages(error)))
    return " ".join("".join(each if each.isprintable() else " " for each in text).split())


def cut(text: str) -> str:
    """As much of a text as fits into a line."""
    return text if len(text) <= CHARACTERS else text[:CHARACTERS] + "…"


def print_table(rows: Sequence[tuple[Any, ...]]) -> None:
    """Queues, with the `COLUMNS`."""
    from rich.table import Table
    from rich.text import Text

    table = Table("queue", *COLUMNS[1:-1], "oldest", box=None, pad_edge=False)
    for name, *counts, age in rows:
        shown = "".join(each if each.isprintable() else ascii(each)[1:-1] for each in name)
        table.add_row(
            Text(shown),
            *("-" if count is None else f"{count:,}" for count in counts),
            "-" if age is None else f"{age:,} s",
        )
    console().print(table)
