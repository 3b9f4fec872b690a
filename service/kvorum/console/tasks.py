"""The requests about tasks. The argument ``app`` is the folder ``kvorum.tasks`` of a subspace."""

from __future__ import annotations

import json
import time
from functools import partial, wraps
from typing import TYPE_CHECKING, Any, Final

from kvorum.console import tree, values
from kvorum.console.coordination import readable
from kvorum.console.question import invalid
from kvorum.console.search import folded
from kvorum_client._jobs.tracebacks import headline
from kvorum_client.tasks.inspection import COUNTED, SCANNED, STATES, Inspection, is_held, is_of_task
from kvorum_client.tuples import unpack

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum.console.question import Question
    from kvorum_client import Transaction
    from kvorum_client.tasks import JobInfo

    Step = Callable[[Question, Inspection, Transaction], Awaitable[dict[str, Any]]]

QUEUES_MAX: Final = 20
JOBS_MAX: Final = 50
"""Of a page; likewise workers and schedules."""
SEARCHED_PAGES: Final = 20
"""Of jobs, in one request."""
FOLLOWERS_MAX: Final = 200
"""That are counted before a cancellation. Each one of a chain costs two reads."""

_FIELDS: Final = ("id", "task", "queue", "state", "priority", "attempts", "attempts_max", "error", "worker")
_TIMES: Final = ("enqueued_at", "due_at", "started_at", "finished_at", "expires_at")


def _in_transaction(step: Step) -> Callable[[Question], Awaitable[dict[str, Any]]]:
    """Wrap a step in a transaction. The answer adds the tasks' path and the time: a browser's clock may be wrong."""

    @wraps(step)
    async def answer(question: Question) -> dict[str, Any]:
        folder = question.folder(question.text("app"))
        elements = () if folder.is_raw else unpack(folder.prefix)
        if (store := Inspection.at(elements)) is None:
            invalid("There are no such tasks.")
        with readable():
            found = await question.client.run(partial(step, question, store), attempts=5)
        path, home = (
            tree.path_of_folder(folder, question.home)[:-1],
            tree.path_of_folder(question.home, tree.Folder(b"")),
        )
        return found | {"path": path, "home": home, "now": time.time()}

    return answer


def _page(question: Question, rows: list[Any], size: int) -> tuple[list[Any], int | None]:
    start = question.get("from", int)
    return rows[start : start + size], start + size if len(rows) > start + size else None


async def _stats(store: Inspection, tr: Transaction, names: list[str]) -> list[dict[str, Any]]:
    served = await store.served(tr)
    return [{"name": name, "workers": served[name], **(await store.stats(tr, name))._asdict()} for name in names]


def _legible(question: Question, stored: bytes | None) -> bytes | None:
    """Arguments or a result; as JSON if they are CBOR."""
    decoded = stored and values.cbor_as_json(stored, question.cbor)
    return decoded.encode() if decoded else stored


def _job(question: Question, info: JobInfo, show: Callable[[bytes], dict[str, Any]]) -> dict[str, Any]:
    """A result is stored as a list of one; in JSON, it is shown without that."""
    result = _legible(question, info.stored_result)
    if result is not None and result.startswith(b"[") and result.endswith(b"]"):
        result = result[1:-1]
    fields: dict[str, Any] = {name: getattr(info, name) for name in _TIMES}
    fields |= {name: None if (field := getattr(info, name)) is None else str(field) for name in _FIELDS}
    fields |= {"run_s": info.run_s, "after": len(info.after), "held": is_held(info)}
    fields["progress"] = None if info.progress is None else json.dumps(info.progress, ensure_ascii=False)
    parts = {"arguments": _legible(question, info.stored_arguments), "result": result}
    for name, legible in parts.items():
        stored = getattr(info, f"stored_{name}")
        fields[name] = None if legible is None else show(legible) | {"size": len(stored)}
    return fields


def _listed(question: Question, info: JobInfo) -> dict[str, Any]:
    fields = _job(question, info, values.preview)
    return fields | {"headline": headline(fields["error"] or "")}


@_in_transaction
async def queues(question: Question, store: Inspection, tr: Transaction) -> dict[str, Any]:
    """A page of the queues, with their counts."""
    names, following = _page(question, await store.queues(tr), QUEUES_MAX)
    return {"rows": await _stats(store, tr, names), "next": following}


@_in_transaction
async def by_task(question: Question, store: Inspection, tr: Transaction) -> dict[str, Any]:
    """The totals of the tasks of a queue, by default the first; and their counts among the first jobs of its lists."""
    names = await store.queues(tr)
    if (queue := question.text("queue") or next(iter(names), None)) is None:
        return {"queue": None}
    found = await store.totals(tr, queue)
    done = await store.ever(tr, queue, "done")
    return {
        "untallied": done - sum(figures["done"] for figures in found.values()),
        "queue": queue,
        "queues": sorted({*names[:SCANNED], queue}),
        "rows": [{"task": task} | figures for task, figures in found.items()],
        "lists": {state: await _count(store, tr, queue, state, b"") for state in COUNTED},
    }


async def _count(store: Inspection, tr: Transaction, queue: str, state: str, after: bytes) -> dict[str, Any]:
    counts, rest = await store.count(tr, queue, state, after)
    return {"counts": [*counts.items()], "next": rest and rest.hex()}


@_in_transaction
async def count(question: Question, store: Inspection, tr: Transaction) -> dict[str, Any]:
    """How many of the next jobs of a list each task has."""
    if (state := question.text("state")) not in COUNTED:
        invalid("There is no such state.")
    return await _count(store, tr, question.text("queue"), state, question.hex("from"))


@_in_transaction
async def jobs(question: Question, store: Inspection, tr: Transaction) -> dict[str, Any]:
    """A page of a queue's jobs in one state, perhaps only those of a task, or those that hold a text."""
    queue, state, text = question.text("queue"), question.text("state"), folded(question.text("text"))
    if state not in STATES:
        invalid("There is no such state.")
    rows: list[dict[str, Any]] = []
    after = question.hex("from").hex() or None
    task = question.text("task")
    for _ in range(SEARCHED_PAGES if text or task else 1):
        found, after = await store.page(tr, queue, state, after=after, limit=JOBS_MAX)
        for each in found:
            if task and not is_of_task(each, task):
                continue
            arguments = (_legible(question, each.stored_arguments) or b"").decode(errors="replace")
            if text in folded(f"{each.task}\n{arguments}\n{each.error or ''}"):
                rows.append(_listed(question, each))
        if after is None or len(rows) >= JOBS_MAX:
            break
    return {"rows": rows, "next": after, "stats": (await _stats(store, tr, [queue]))[0]}


@_in_transaction
async def job(question: Question, store: Inspection, tr: Transaction) -> dict[str, Any]:
    """One job, with its arguments and its result."""
    if (info := await store.info(tr, question.text("id"))) is None:
        return {"job": None}
    names = [each.name for each in await store.workers(tr) if each.id == info.worker]
    errors = [(int(number), at and float(at), str(error), headline(str(error))) for number, at, error in info.errors]
    more: dict[str, Any] = {"earlier": errors[:-1], "failures": errors[-1][0] if errors else 0}
    more |= {"starts": info.starts, "interruptions": info.interruptions}
    more["meta"] = json.dumps(info.meta, ensure_ascii=False, indent=2) if info.meta else None
    awaited = await store.waits_for(tr, info)
    more |= {"waits_for": awaited[:JOBS_MAX], "awaited": len(awaited)}
    return {"job": _job(question, info, values.shown) | more, "worker": str(names[0]) if names else None}


@_in_transaction
async def workers(question: Question, store: Inspection, tr: Transaction) -> dict[str, Any]:
    """A page of the workers, each with the number of jobs that it holds."""
    found, following = _page(question, await store.workers(tr), JOBS_MAX)
    loads = await store.loads(tr, found, QUEUES_MAX)
    return {"rows": [each._asdict() | load for each, load in zip(found, loads, strict=True)], "next": following}


def _ids(question: Question) -> list[str]:
    """The selected jobs, the oldest first: predecessors are older than their followers."""
    ids = question.text("ids").split()
    if len(ids) > 2 * JOBS_MAX:
        invalid("These are more jobs than a page has.")
    return sorted(ids)


@_in_transaction
async def followers(question: Question, store: Inspection, tr: Transaction) -> dict[str, Any]:
    """How many other jobs would be cancelled with the selected ones."""
    found, is_complete = await store.cancelled_with(tr, _ids(question), FOLLOWERS_MAX)
    return {"count": found, "complete": is_complete}


@_in_transaction
async def retry(question: Question, store: Inspection, _tr: Transaction) -> dict[str, Any]:
    """Requeue the selected jobs, and say why some stay as they are."""
    found, refused = await store.requeue_all(question.client, _ids(question))
    return {"count": found, "refused": [*refused.items()]}


def _for_each(change: Callable[..., Awaitable[bool]]) -> Step:
    """A transaction for each job: one for all would lose against the workers that keep moving some of them."""

    async def step(question: Question, store: Inspection, _tr: Transaction) -> dict[str, Any]:
        changed = [await question.client.run(partial(change, store, job_id=each)) for each in _ids(question)]
        return {"count": sum(changed)}

    return step


cancel, discard = (_in_transaction(_for_each(change)) for change in (Inspection.cancel, Inspection.discard))


@_in_transaction
async def pause(question: Question, store: Inspection, tr: Transaction) -> dict[str, Any]:
    """Pause a queue, or resume it."""
    if (name := question.text("queue")) not in await store.queues(tr):
        invalid("There is no such queue.")
    await store.pause(tr, name, paused=question.get("paused", bool))
    return {}
