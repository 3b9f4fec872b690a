"""``kvorum schedules``: the schedules of ``kvorum.Tasks``, stored and declared ones, without the program's code."""

from __future__ import annotations

import time
import unicodedata
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Annotated

import typer

from kvorum.cli.declare import command
from kvorum.cli.output import fail, note, print_json, usage_error, write_bytes
from kvorum.cli.program_keys import ProgramKeys
from kvorum.cli.queues import BY_URL
from kvorum.core.exit_codes import ExitCode
from kvorum_client.tasks import ScheduleInfo, ScheduleNotFoundError, Tasks
from kvorum_client.tasks._api.schedule_calls import LISTED_MAX

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

Name = Annotated[str, typer.Argument(help="The name of the schedule.")]
LATE_S = 60


@asynccontextmanager
async def _opened(keys: ProgramKeys) -> AsyncIterator[Tasks]:
    keys.target.must_exist()
    async with keys.database() as db:
        try:
            yield Tasks(db)
        except ScheduleNotFoundError as problem:
            fail(str(problem), ExitCode.NO_KEY)
        except (TypeError, ValueError) as problem:
            usage_error(str(problem))


def _in_a_line(text: str) -> str:
    """A listed name must work in the other commands, so only control characters and line breaks are escaped."""
    return "".join(ascii(each)[1:-1] if unicodedata.category(each) in {"Cc", "Zl", "Zp"} else each for each in text)


def _next(each: ScheduleInfo) -> str:
    if each.next_at is None:
        return "paused" if each.paused else "never"
    return datetime.fromtimestamp(each.next_at, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


@command("schedules list", BY_URL)
async def list_schedules(
    keys: ProgramKeys,
    prefix: Annotated[str, typer.Argument(help="List only schedules whose names have this prefix.")] = "",
    late: Annotated[bool, typer.Option("--late", help="List only schedules that are more than a minute late.")] = False,
    limit: Annotated[int, typer.Option(help="List at most this many schedules. 0 means all.", min=0)] = 100,
) -> None:
    """
    List schedules. Each line has the name, the origin, the task, the queue, the rule, and the next time or "paused".

    The origin is "declared" for app.schedule(), and "stored" for app.set_schedule().
    """
    found: list[ScheduleInfo] = []
    async with _opened(keys) as app:
        after = None
        while not 0 < limit < len(found) and (page := await app.alist_schedules(prefix, after=after, limit=LISTED_MAX)):
            found += [each for each in page if not late or (each.next_at and each.next_at < time.time() - LATE_S)]
            after = page[-1].name
    if 0 < limit < len(found):
        note(f"there are more schedules than these {limit:,}: --limit 0 shows all")
        del found[limit:]
    _print_list(keys, found)


def _print_list(keys: ProgramKeys, found: list[ScheduleInfo]) -> None:
    if keys.target.json:
        print_json([each._asdict() for each in found])
    elif not found:
        note("there are no such schedules at this URL")
    for each in () if keys.target.json else found:
        texts = each.name, "stored" if each.stored else "declared", each.task, each.queue, each.when, _next(each)
        write_bytes(("\t".join(_in_a_line(str(text)) for text in texts) + "\n").encode("utf-8", "backslashreplace"))


@command("schedules pause", BY_URL)
async def pause(keys: ProgramKeys, name: Name) -> None:
    """Pause a schedule, so that it enqueues no jobs. The exit code is 3 if the schedule does not exist."""
    async with _opened(keys) as app:
        await app.apause_schedule(name)
    keys.target.print("paused", {"paused": True})


@command("schedules resume", BY_URL)
async def resume(keys: ProgramKeys, name: Name) -> None:
    """Resume a paused schedule. The runs that were due during the pause are skipped."""
    async with _opened(keys) as app:
        await app.aresume_schedule(name)
    keys.target.print("resumed", {"paused": False})


@command("schedules run", BY_URL)
async def run(keys: ProgramKeys, name: Name) -> None:
    """
    Enqueue a schedule's job now, and print the job's id.

    If the schedule's last job has not finished, nothing is enqueued, and the id of that job is printed.
    """
    async with _opened(keys) as app:
        job = await app.arun_schedule(name)
    keys.target.print(job.id, {"job": job.id})


@command("schedules delete", BY_URL)
async def delete(keys: ProgramKeys, name: Name) -> None:
    """
    Delete a schedule. The exit code is 3 if the schedule does not exist.

    A worker whose code declares the schedule creates it again.
    """
    async with _opened(keys) as app:
        if not await app.adelete_schedule(name):
            fail(f"there is no schedule {name!r}", ExitCode.NO_KEY)
    keys.target.print("deleted", {"deleted": True})
