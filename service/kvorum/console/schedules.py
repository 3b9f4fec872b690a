"""The requests about the schedules of tasks, stored and declared ones."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from kvorum.console.question import invalid
from kvorum.console.tasks import JOBS_MAX, _in_transaction
from kvorum_client.tasks import ScheduleNotFoundError

if TYPE_CHECKING:
    from kvorum.console.question import Question
    from kvorum_client import Transaction
    from kvorum_client.tasks.inspection import Inspection


@_in_transaction
async def listing(question: Question, store: Inspection, tr: Transaction) -> dict[str, Any]:
    """A page of the schedules whose names begin with a text, each with the state of its latest job."""
    found = await store.schedule_page(tr, question.text("text"), question.text("from") or None, JOBS_MAX + 1)
    rows = [each._asdict() | {"state": state} for each, state in found[:JOBS_MAX]]
    return {"rows": rows, "next": rows[-1]["name"] if len(found) > JOBS_MAX else None}


@_in_transaction
async def pause(question: Question, store: Inspection, tr: Transaction) -> dict[str, Any]:
    """Pause a schedule, or resume it."""
    try:
        await store.pause_schedule(tr, question.text("name"), paused=question.get("paused", bool))
    except ScheduleNotFoundError:
        invalid("There is no such schedule.")
    return {}


@_in_transaction
async def run(question: Question, store: Inspection, tr: Transaction) -> dict[str, Any]:
    """Enqueue a schedule's job now; says whether the job is a new one."""
    try:
        is_new = await store.run_schedule(tr, question.text("name"))
    except (ScheduleNotFoundError, ValueError) as problem:
        invalid(f"Nothing was enqueued: {problem}.")
    return {"is_new": is_new}


@_in_transaction
async def delete(question: Question, store: Inspection, tr: Transaction) -> dict[str, Any]:
    """Remove a schedule; a worker whose code declares it brings it back."""
    await store.delete_schedule(tr, question.text("name"))
    return {}
