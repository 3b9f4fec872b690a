"""The requests about the schedules of tasks, stored and declared ones."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from kvorum.console.question import invalid
from kvorum.console.tasks import JOBS_MAX, _in_transaction
from kvorum_client.tasks._stored import schema, stored_schedules

if TYPE_CHECKING:
    from kvorum.console.question import Question
    from kvorum_client import Transaction
    from kvorum_client.tasks._stored.store import Store


@_in_transaction
async def listing(question: Question, store: Store, tr: Transaction) -> dict[str, Any]:
    """A page of the schedules whose names begin with a text, each with the state of its latest job."""
    found = await stored_schedules.page(store, tr, question.text("text"), question.text("from") or None, JOBS_MAX + 1)
    shown = found[:JOBS_MAX]
    latest = await tr.get_many(schema.JOB.key(store.space, each.job) for each in shown)
    rows = [
        each._asdict() | {"state": job and json.loads(job)["state"]} for each, job in zip(shown, latest, strict=True)
    ]
    return {"rows": rows, "next": shown[-1].name if len(found) > JOBS_MAX else None}


@_in_transaction
async def pause(question: Question, store: Store, tr: Transaction) -> dict[str, Any]:
    """Pause a schedule, or resume it."""
    try:
        await stored_schedules.pause(store, tr, question.text("name"), paused=question.get("paused", bool))
    except stored_schedules.ScheduleNotFoundError:
        invalid("There is no such schedule.")
    return {}


@_in_transaction
async def run(question: Question, store: Store, tr: Transaction) -> dict[str, Any]:
    """Enqueue a schedule's job now; says whether the job is a new one."""
    try:
        job = await stored_schedules.run_now(store, tr, question.text("name"))
    except (stored_schedules.ScheduleNotFoundError, ValueError) as problem:
        invalid(f"Nothing was enqueued: {problem}.")
    return {"is_new": tr.written(schema.JOB.key(store.space, job))[0]}


@_in_transaction
async def delete(question: Question, store: Store, tr: Transaction) -> dict[str, Any]:
    """Remove a schedule; a worker whose code declares it brings it back."""
    await stored_schedules.delete(store, tr, question.text("name"))
    return {}
