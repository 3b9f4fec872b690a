"""``kvorum tasks``: the jobs, workers and schedules of ``kvorum.Tasks``, without the program's code."""

from __future__ import annotations

import time
from collections import Counter
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from kvorum.cli._times import as_time
from kvorum.cli.declare import command
from kvorum.cli.job_options import ARGS, KWARGS, META, EnqueueParser, read_expiry, read_time
from kvorum.cli.notation import show_json
from kvorum.cli.output import fail, note, print_json, usage_error, write_bytes
from kvorum.cli.program_keys import ProgramKeys
from kvorum.cli.queues import BY_URL, COLUMNS, PAGE, WRONG_PATH, Name, cut, print_table, summary
from kvorum.cli.text import Encoding, for_json
from kvorum.core.exit_codes import ExitCode
from kvorum_client.tasks import JobInfo, Tasks
from kvorum_client.tasks.inspection import COUNTED, NO_TOTALS, SCANNED, STATES, Inspection, is_of_task

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

State = Annotated[str, typer.Argument(help=f"One of {', '.join(STATES)}.")]
FIELDS: Final = (
    *("id", "task", "queue", "state", "priority", "attempts", "error", "worker"),
    *("enqueued_at", "due_at", "started_at", "finished_at", "run_s", "progress", "after", "expires_at", "starts"),
)
SCAN: Final = 10_000
Scan = Annotated[
    int, typer.Option(help="To find the jobs of a task, read at most this many jobs of each state. 0 means all.", min=0)
]


@asynccontextmanager
async def _opened(keys: ProgramKeys, queue: str | None = None) -> AsyncIterator[Tasks]:
    """The tasks of the URL; they must have the queue, if one is named."""
    keys.target.must_exist()
    async with keys.database() as db:
        app = Tasks(db)
        if queue is not None and queue not in (names := await _run(app, Inspection.queues)):
            hint = f"they have {cut(', '.join(map(repr, names)))}" if names else WRONG_PATH
            fail(f"the tasks at this URL have no queue {queue!r}; {hint}", ExitCode.NO_KEY)
        yield app


async def _run(app: Tasks, step: Callable[..., Awaitable[Any]], **arguments: Any) -> Any:
    db = app.connection.db
    return await db.client.run(partial(step, Inspection(db.space, db.codec), **arguments))


async def _listed(app: Tasks, queue: str, state: str, size: int = PAGE) -> AsyncIterator[JobInfo]:
    after = None
    while True:
        page, after = await _run(app, Inspection.page, queue=queue, state=state, after=after, limit=size)
        for info in page:
            yield info
        if after is None:
            return


def _checked(state: str, known: tuple[str, ...] = STATES) -> str:
    if state not in known:
        usage_error(f"the state must be one of {', '.join(known)}")
    return state


def _shown(keys: ProgramKeys, info: JobInfo) -> dict[str, Any]:
    shown = {name: getattr(info, name) for name in FIELDS} | {"errors": [each._asdict() for each in info.errors]}
    shown["interruptions"] = [each._asdict() for each in info.interruptions]
    for name, stored in (("arguments", info.stored_arguments), ("result", info.stored_result)):
        if stored is not None:
            value = keys.of_job(info.id, stored)
            value = value[0] if name == "result" and isinstance(value, list) else value
            shown |= for_json(Encoding.TEXT, **{name: value}) if isinstance(value, bytes) else {name: value}
    return shown


@command("tasks enqueue", BY_URL, EnqueueParser)
async def enqueue(
    keys: ProgramKeys,
    task: Annotated[str, typer.Argument(help="The name of the task, such as mail.send.")],
    args: Annotated[str, ARGS.option("The positional arguments")] = "[]",
    kwargs: Annotated[str, KWARGS.option("The keyword arguments")] = "{}",
    queue: Annotated[str, typer.Option(help="The queue. The command can't know the task's own queue.")] = "default",
    priority: Annotated[int, typer.Option(help="From -100 to 100. Higher priorities run first.")] = 0,
    delay: Annotated[
        float | None, typer.Option(help="Run the job after this delay, such as 30 (seconds) or 2h.", **as_time())
    ] = None,
    at: Annotated[
        str | None,
        typer.Option(metavar="TIME", help="Run the job at this time: 2030-01-31T09:00Z, or seconds since 1970."),
    ] = None,
    key: Annotated[
        str | None,
        typer.Option(help="If an unfinished job of the task has this key, enqueue nothing and print that job's id."),
    ] = None,
    after: Annotated[
        list[str] | None, typer.Option(metavar="ID", help="A job that must be done first. May be repeated.")
    ] = None,
    expires: Annotated[
        str | None,
        typer.Option(
            metavar="TIME", help="The job must begin within this time, such as 30 (seconds) or 2h, or by this moment."
        ),
    ] = None,
    timeout_s: Annotated[
        float | None,
        typer.Option(
            "--timeout",
            help="Stop an attempt after this time, such as 30 (seconds) or 2h. Default: as the task says.",
            **as_time(),
        ),
    ] = None,
    meta: Annotated[str | None, META.option("Your own notes on the job")] = None,
) -> None:
    """
    Enqueue a job by the name of its task, and print the job's id.

    Only the worker checks the name and the arguments.
    """
    positional, named = ARGS.read(args), KWARGS.read(kwargs)
    options: dict[str, Any] = {"queue": queue, "priority": priority, "delay": delay, "after": after}
    options |= {"at": read_time("--at", at), "expires": read_expiry(expires), "meta": META.read(meta)}
    options |= {"timeout": timeout_s, "key": None if key is None else keys.read(key)}
    assert keys.target.address is not None
    keys.target.must_exist()
    async with keys.database() as db:
        app = Tasks(db.with_codec(keys.target.address.values))
        workers = await app.aworkers()  # first, for an error after the enqueue would hide the job's id
        try:
            enqueuing = app.named(task).using(**options).aenqueue(*positional, **named)
        except (TypeError, ValueError) as problem:
            usage_error(str(problem))
        job = await enqueuing
    keys.target.print(job.id, {"id": job.id})
    if not any(queue in each.queues for each in workers):
        note(f"the job waits: no worker serves the queue {queue!r} at this URL now")


@command("tasks list", BY_URL)
async def list_queues(keys: ProgramKeys) -> None:
    """
    List the queues, each with its jobs by state, its workers, and the age of its oldest job.

    JSON output also lists the workers and the schedules.
    """
    async with _opened(keys) as app:
        workers, schedules = await _run(app, Inspection.workers), await _run(app, Inspection.schedules)
        served = await _run(app, Inspection.served)
        rows = []
        for name in await _run(app, Inspection.queues):
            stats = (await app.queue(name).astats())._asdict()
            age = None if (due := stats.pop("oldest_due_at")) is None else round(max(time.time() - due, 0), 1)
            rows.append({"name": name, **stats, "workers": served[name], "oldest_s": age})
    if keys.target.json:
        lists = {"workers": workers, "schedules": schedules}
        print_json({"queues": rows} | {name: [each._asdict() for each in found] for name, found in lists.items()})
    elif rows:
        print_table([(row["name"] + " (paused)" * row["paused"], *map(row.get, COLUMNS[1:])) for row in rows])
    else:
        note(f"there are no tasks at this URL; {WRONG_PATH}")


async def _by_task(app: Tasks, queue: str, scan: int) -> list[dict[str, Any]]:
    found = await _run(app, Inspection.totals, queue=queue)
    counts, partly = {state: Counter[str]() for state in COUNTED}, []
    for state in COUNTED:
        after: bytes | None = b""
        read = 0
        while after is not None and not 0 < scan <= read:
            limit = min(SCANNED, scan - read) if scan else SCANNED
            more, after = await _run(app, Inspection.count, queue=queue, state=state, after=after, limit=limit)
            counts[state] += more
            read += limit
        if after is not None:
            partly.append(state)
            note(f"only the first {scan:,} {state} jobs of {queue!r} were counted: --scan 0 counts all")
    return [
        {"task": task, "queue": queue}
        | {state: counts[state][task] for state in COUNTED}
        | found.get(task, NO_TOTALS)
        | {"partly_counted": partly}
        for task in sorted(set(found).union(*counts.values()))
    ]


@command("tasks stats", BY_URL)
async def stats(
    keys: ProgramKeys,
    name: Annotated[str | None, typer.Argument(help="The name of a queue. Default: all queues.")] = None,
    scan: Scan = SCAN,
) -> None:
    """Show each task: its jobs by state, its failed attempts, and its mean and longest run time."""
    from rich.cells import cell_len, set_cell_size

    async with _opened(keys, name) as app:
        names = await _run(app, Inspection.queues) if name is None else [name]
        rows = [row for queue in names for row in await _by_task(app, queue, scan)]
    if keys.target.json:
        print_json(rows)
    elif not rows:
        note("no task has jobs or totals here" if names else f"there are no tasks at this URL; {WRONG_PATH}")
    else:
        counted = (*COUNTED, "done", "cancelled", "failures")
        lines = [["task", "queue", *counted, "mean", "longest"]]
        for row in rows:
            texts = ["".join(c if c.isprintable() else ascii(c)[1:-1] for c in row[each]) for each in ("task", "queue")]
            texts += [f"{row[each]:,}" + "+" * (each in row["partly_counted"]) for each in counted]
            longest = f"{row['longest_s']:.3f}s" if row["longest_s"] else "<0.1s"
            lines.append(texts + ([f"{row['mean_s']:.3f}s", longest] if row["done"] else ["-", "-"]))
        widths = [max(map(cell_len, column)) for column in zip(*lines, strict=True)]
        for line in lines:  # a table of rich would cut names and numbers to the terminal's width
            write_bytes(("  ".join(map(set_cell_size, line, widths)).rstrip() + "\n").encode())


@command("tasks jobs", BY_URL)
async def list_jobs(
    keys: ProgramKeys,
    name: Name,
    state: State,
    limit: Annotated[int, typer.Option(help="List at most this many jobs. 0 means all.", min=0)] = 100,
    task: Annotated[str | None, typer.Option(help="Only the jobs of the task with this name.")] = None,
    scan: Scan = SCAN,
) -> int:
    """
    List the jobs in one state.

    Each line has the id, the task, the attempts, the arguments, and the error or result. Large arguments are left out.
    """
    found: list[dict[str, Any]] = []
    async with _opened(keys, name) as app:
        read = 0
        async for info in _listed(app, name, _checked(state), PAGE if task is None else SCANNED):
            if task is not None and 0 < scan < (read := read + 1):
                note(f"only the first {scan:,} {state} jobs were searched: --scan 0 searches all")
                break
            if task is not None and not is_of_task(info, task):
                continue
            if 0 < limit == len(found):
                note(f"there are more jobs than these {limit:,}: --limit 0 shows all")
                break
            found.append(_shown(keys, info))
    if keys.target.json:
        print_json(found)
    for job in () if keys.target.json else found:
        end = show_json(job.get("result", "…")) if job["state"] == "done" else job["error"] or ""
        texts = job["task"], str(job["attempts"]), show_json(job.get("arguments", "…")), end
        write_bytes(("\t".join([job["id"], *map(cut, map(summary, texts))]) + "\n").encode("utf-8", "backslashreplace"))
    return keys.ending


@command("tasks show", BY_URL)
async def show(keys: ProgramKeys, job_id: Annotated[str, typer.Argument(metavar="ID")]) -> int:
    """
    Show one job as JSON, with its arguments, progress, errors and result.

    The exit code is 3 if the job does not exist.
    """
    async with _opened(keys) as app:
        info = await _run(app, Inspection.info, job_id=job_id)
        awaited = info and await _run(app, Inspection.waits_for, info=info)
    if info is None:
        fail(f"there is no job {job_id!r} at this URL; it may have expired", ExitCode.NO_KEY)
    print_json(_shown(keys, info) | {"waits_for": awaited})
    return keys.ending


@command("tasks retry", BY_URL)
async def retry(
    keys: ProgramKeys,
    ids: Annotated[
        list[str] | None, typer.Argument(help="The ids of jobs that are dead, cancelled or delayed.")
    ] = None,
    dead: Annotated[
        str | None,
        typer.Option(
            "--dead",
            metavar="QUEUE",
            help="Retry every dead letter of a queue. A dead letter is a job whose last attempt has failed.",
        ),
    ] = None,
) -> int:
    """
    Requeue jobs, so that they run now.

    The exit code is 3 if a job does not exist or is in another state, or if another job has the same key.
    """
    if bool(ids) == (dead is not None):
        usage_error("give the ids of jobs, or --dead QUEUE")
    async with _opened(keys, dead) as app:
        ids = ids or sorted([info.id async for info in _listed(app, dead or "", "dead")])  # predecessors are older
        db = app.connection.db
        count, refused = await Inspection(db.space, db.codec).requeue_all(db.client, ids)
    return _report(keys, "retried", count, [f"job {each!r} was not retried: {why}" for each, why in refused.items()])


@command("tasks cancel", BY_URL)
async def cancel(keys: ProgramKeys, ids: Annotated[list[str], typer.Argument(help="The ids of the jobs.")]) -> int:
    """Cancel jobs, including running jobs. The exit code is 3 if a job does not exist or has finished."""
    async with _opened(keys) as app:
        missed = [each for each in ids if not await app.job(each).acancel()]
    notes = [f"there is no job {each!r} that is unfinished" for each in missed]
    return _report(keys, "cancelled", len(ids) - len(missed), notes)


def _report(keys: ProgramKeys, done: str, count: int, notes: list[str]) -> int:
    for each in notes:
        note(each)
    keys.target.print(f"{count} {done}", {done: count})
    return ExitCode.NO_KEY if notes else ExitCode.DONE


@command("tasks pause", BY_URL)
async def pause(keys: ProgramKeys, name: Name) -> None:
    """Pause a queue, so that workers start none of its jobs. Running jobs continue."""
    async with _opened(keys, name) as app:
        await app.queue(name).apause()
    keys.target.print("paused", {"paused": True})


@command("tasks resume", BY_URL)
async def resume(keys: ProgramKeys, name: Name) -> None:
    """Resume a paused queue."""
    async with _opened(keys, name) as app:
        await app.queue(name).aresume()
    keys.target.print("resumed", {"paused": False})


@command("tasks purge", BY_URL)
async def purge(
    keys: ProgramKeys,
    name: Name,
    state: Annotated[str, typer.Argument(help="One of waiting, delayed, done, dead, cancelled.")],
    more: Annotated[list[str] | None, typer.Argument(help="Further states.")] = None,
) -> None:
    """
    Delete all jobs of a queue that are in the given states. Running jobs cannot be purged.

    To empty a queue, give both waiting and delayed. Followers are then deleted together with their predecessors.

    The command also works when the store has reached its quota.
    """
    async with _opened(keys, name) as app:
        known = tuple(each for each in STATES if each != "running")
        count = await app.queue(name).apurge(*(_checked(each, known) for each in (state, *(more or ()))))
    keys.target.print(f"{count} deleted", {"purged": count})


@command("tasks delete", BY_URL)
async def delete(keys: ProgramKeys, name: Name) -> None:
    """
    Delete a queue with its results, and remove it from lists and metrics.

    The queue must have no unfinished jobs and no dead letters.
    """
    async with _opened(keys, name) as app:
        try:
            await app.queue(name).adelete()
        except ValueError as problem:
            usage_error(str(problem))
    keys.target.print("deleted", {"deleted": True})
