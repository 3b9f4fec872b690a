"""The requests about locks, leases and queues."""

from __future__ import annotations

import contextlib
import json
import time
from typing import TYPE_CHECKING, Any, Final

from kvorum.console import keys, tree, values
from kvorum.console.question import invalid
from kvorum_client._api.inspection import Inspector
from kvorum_client._jobs.tracebacks import headline
from kvorum_client.celery.inspection import COUNTERS, CeleryQueue
from kvorum_client.database import AsyncDatabase
from kvorum_client.database.locks.aio import ELECTION, LOCK, SEMAPHORE, SUBSCRIPTION
from kvorum_client.database.locks.place import LOCKS
from kvorum_client.database.values.codecs import CODECS
from kvorum_client.queues.aio import AsyncQueue
from kvorum_client.queues.jobs import QUEUES
from kvorum_client.subspace import Subspace
from kvorum_client.tasks.inspection import HOME as TASKS
from kvorum_client.tuples import unpack

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum.console.question import Question

PLACES_MAX: Final = 200
"""Holders and waiters of one page."""
LEASES_MAX: Final = 50
QUEUES_MAX: Final = 50
LETTERS_MAX: Final = 20
SEARCHED_FOLDERS: Final = 60
"""Subspaces in which queues are looked for, the upper ones first."""
SEARCHED_NAMES: Final = 200
"""Of each of them, plain keys included."""

_QUEUE_KINDS: Final[dict[tuple[str, ...], type[AsyncQueue | CeleryQueue]]] = {
    (QUEUES,): AsyncQueue,
    COUNTERS: CeleryQueue,
}
"""By what stands between a subspace and the names of its queues."""
_KINDS: Final = {
    LOCK.end_of_name: "lock",
    SEMAPHORE.end_of_name: "semaphore",
    ELECTION.end_of_name: "election",
    SUBSCRIPTION.end_of_name: "subscription",
}


def _place(key: bytes) -> tuple[bytes, str, int] | None:
    """The name, kind and token in the key of a place; None if no lock has written it."""
    for size in range(9, 1, -1):
        name, kind, number = key[: -size - 1], key[-size - 1 : -size], key[-size:]
        if kind in _KINDS and number[0] == 0x13 + size:
            with contextlib.suppress(ValueError):
                unpack(name)
                return name, _KINDS[kind], int.from_bytes(number[1:])
    return None


def _holder(value: bytes) -> str:
    line = str(values.preview(value)["preview"])
    with contextlib.suppress(ValueError):
        return name if isinstance(name := json.loads(line), str) else line
    return line


async def _page_of_places(question: Question, inspector: Inspector) -> tuple[list[bytes], bytes | None, int]:
    """The keys of a page, where the next begins, and how many places are left out of a line that fills the page."""
    version = await question.version()
    found: list[bytes] = []
    for begin, end in tree.within(await question.spans(question.home.span, LOCKS), question.hex("from")):
        part, has_more = await inspector.keys(begin, end, version, PLACES_MAX + 1 - len(found))
        found += part
        if has_more or len(found) > PLACES_MAX:
            break
    else:
        return found, None, 0
    if (last := _place(found[-1])) is None:
        return found, found[-1] + b"\0", 0
    line = found[-1][: len(last[0]) + 1]
    if before := [key for key in found if key < line]:  # the last line may go on: leave it to the next page
        return before, line, 0
    left_out, _ = await inspector.count(found[-1] + b"\0", line + b"\xff", version, keys.COUNTED_KEYS)
    return found, line + b"\xff", left_out


async def locks(question: Question) -> dict[str, Any]:
    """Locks, semaphores and elections, each with its line. The next page begins with another name."""
    inspector = Inspector(question.client, LOCKS)
    found, following, left_out = await _page_of_places(question, inspector)
    lines: dict[tuple[bytes, str], list[dict[str, Any]]] = {}
    for key, details in zip(found, await inspector.describe(found), strict=False):
        if (place := _place(key)) is not None and details.found:
            name, kind, token = place
            lines.setdefault((name, kind), []).append(
                {"who": _holder(details.value), "token": token, **keys.lifetime(details)}
            )
    rows = [
        {"path": tree.path(name, question.home), "kind": kind, "line": each, "length": len(each) + left_out}
        for (name, kind), each in lines.items()
    ]
    return {"rows": rows, "next": following and following.hex()}


async def leases(question: Question) -> dict[str, Any]:
    """A page of all leases; a closed cluster lists them for administrators."""
    found, has_more = await question.inspector.leases(question.get("from", int), LEASES_MAX)
    return {"rows": [lease._asdict() for lease in found], "next": found[-1].lease_id if has_more else None}


async def find_queues(question: Question) -> dict[str, Any]:
    """The queues and tasks in a folder and in the named ones below it. Any can hold some, so the search is bounded."""
    waiting, version = [question.folder()], await question.version()
    spans = await question.spans(waiting[0].span, None)
    found: list[dict[str, Any]] = []
    apps: list[dict[str, Any]] = []
    is_complete = True

    async def below(folder: tree.Folder, limit: int) -> list[tree.Step]:
        nonlocal is_complete
        named = folder.prefix + b"\x02", folder.prefix + b"\x03"
        steps = await tree.children(
            question.inspector, folder, tree.within(spans, *named), version, SEARCHED_NAMES + 1, limit + 1
        )
        folders = [step for step in steps if step.is_folder]
        is_complete &= len(steps) <= SEARCHED_NAMES and len(folders) <= limit
        return [step for step in folders[:limit] if step.type == "str"]

    for folder in waiting:
        space, where = Subspace(prefix=folder.prefix), tree.path_of_folder(folder, question.home)
        for stem in _QUEUE_KINDS:
            named = await below(tree.Folder(space.pack(stem)), QUEUES_MAX - len(found))
            more = {"path": where, "celery": stem == COUNTERS}
            found += [{"queue": step.place.id, "name": step.shown()["name"], **more} for step in named]
        tasks = tree.Folder(space.pack(TASKS.name))
        homes = {tasks, *(tree.Folder(space.pack(stem[0])) for stem in _QUEUE_KINDS)}
        if (span := tree.within(spans, *tasks.span)) and (await question.inspector.keys(*span[0], version, 1))[0]:
            apps.append({"app": tasks.id, "path": where})
        room = min(SEARCHED_FOLDERS - len(waiting), SEARCHED_FOLDERS // 3)
        waiting += [step.place for step in await below(folder, room) if step.place not in homes]
    return {"queues": found, "apps": apps, "complete": is_complete}


def _queue(question: Question, name: object) -> AsyncQueue | CeleryQueue:
    """The queue that is stored in the folder of this id."""
    elements = unpack(question.folder(name).prefix) if isinstance(name, str) and name.startswith("t") else ()
    for stem, kind in _QUEUE_KINDS.items():
        if elements[(start := -len(stem) - 1) : -1] == stem and isinstance(elements[-1], str) and elements[-1]:
            return kind(AsyncDatabase(question.client, Subspace(elements[:start]), CODECS["bytes"]), elements[-1])
    return invalid("There is no such queue.")


@contextlib.contextmanager
def readable() -> Iterator[None]:
    """Anybody who may write can put other keys where a queue is."""
    try:
        yield
    except ValueError, LookupError, TypeError, AttributeError, RecursionError:
        invalid("This queue holds a key that no queue has written.")


async def queue(question: Question) -> dict[str, Any]:
    """The counts of one queue, and its oldest job."""
    with readable():
        counts = (await _queue(question, question.text("queue")).stats())._asdict()
        job = counts.pop("oldest")
        return counts | {
            "oldest": job and {"age_s": max(0, time.time() - job.due_at), **values.preview(job.value, question.cbor)}
        }


async def dead_letters(question: Question) -> dict[str, Any]:
    """A page of the dead letters of a queue."""
    with readable():
        found = _queue(question, question.text("queue"))
        jobs = await found.dead(after=question.text("from") or None, limit=LETTERS_MAX)
    celery = isinstance(found, CeleryQueue)
    rows = [
        {
            "id": job.id,
            "attempts": job.attempt,
            "due_at": job.due_at,
            "error": job.error,
            "headline": headline(job.error or ""),
            **({"task": json.loads(job.value)} if celery else values.preview(job.value, question.cbor)),
        }
        for job in jobs
    ]
    path = tree.path_of_folder(question.folder(question.text("queue")), question.home)
    following = jobs[-1].id if len(jobs) == LETTERS_MAX else None
    return {"path": path[: -3 if celery else -2] + path[-1:], "celery": celery, "rows": rows, "next": following}


async def retry(question: Question) -> dict[str, Any]:
    """Put a dead letter back."""
    with readable():
        return {"found": await _queue(question, question.text("queue")).retry(question.text("id"))}


async def discard(question: Question) -> dict[str, Any]:
    """Delete a dead letter."""
    with readable():
        return {"found": await _queue(question, question.text("queue")).discard(question.text("id"))}
