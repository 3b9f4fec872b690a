"""What workers do to the stored jobs, as parts of a transaction."""

from __future__ import annotations

import math
import zlib
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._jobs import job_clock, rules
from kvorum_client._jobs.tracebacks import ERROR_CHARACTERS
from kvorum_client.tasks._stored import damage, errors, joins, schema
from kvorum_client.tasks._stored.records import FINISHED, KEEP_S, Options, Outcome, Record
from kvorum_client.tasks._stored.store import DEAD_S, PAGE, Store, encode
from kvorum_client.toolkit import KEY_TTL

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from kvorum_client import KeyValue, Transaction

ERROR_BYTES_MAX: Final = 6000
"""As JSON, so that a `PAGE` of failed jobs fits into one commit."""
SLOTS_PAGE: Final = 32
RETURNED: Final = Outcome("returned")
"""For a job that has not begun."""
SHUT_DOWN: Final = Outcome("returned", error="its worker was shut down")
CUT_OFF: Final = Outcome("returned", error="its worker could not renew its lease, and the task has a limit")
ORPHANED: Final = Outcome("returned", error="its worker died or lost its lease, perhaps before the job began")
LAPSED: Final = Outcome("failed", error=rules.LAPSED, after=0)


def claimed(record: Record, options: Options, worker: str, claim: int, *, ahead: bool = False) -> Record:
    """A waiting job as a running one. It carries its rules, for a worker that ends it without knowing its task."""
    rules: Record = {"attempts_max": options.attempts, "backoff": options.backoff, "keep": options.keep}
    run: Record = {"state": "running", "worker": worker, "claim": claim, "ahead": ahead, "started": job_clock.wall()}
    return record | rules | run | {"attempts": record["attempts"] + 1}


def slot_key(store: Store, record: Record) -> bytes:
    """Counts against the limit of a task from a claim until its run has really ended, also after `Store.cancel`."""
    return schema.SLOT.key(store.space, record["task"], record["worker"], record["claim"])


def pause_s(record: Record, outcome: Outcome) -> float | None:
    """The time until the next attempt of a job that has failed; None if there is none."""
    if outcome.final or record["attempts"] >= record["attempts_max"]:
        return None
    if outcome.after is not None:
        return min(outcome.after, KEY_TTL[1])
    longest: float = record["backoff"] * 2 ** min(record["attempts"] - 1, 40)
    jitter = zlib.crc32(f"{record['id']}{record['attempts']}".encode()) / 2**32
    return float(min(longest, max(rules.BACKOFF_S_MAX, record["backoff"])) * (1 - jitter / 2))


def ended(store: Store, tr: Transaction, record: Record, outcome: Outcome) -> Record:
    """What an outcome makes of a running job."""
    now = job_clock.wall()
    if outcome.progress:
        record = store.set_progress(tr, record, outcome.progress)
    if outcome.kind == "done":
        done: Record = {"state": "done", "finished": now, "run_us": outcome.run_us}
        if "followed" in record and "attempts_before" in record:  # followers that have failed with it hear of it later
            done["keep"] = max(record["keep"], KEEP_S)
        return store.attach(tr, record, "result", outcome.result) | done
    if outcome.kind == "returned":
        if outcome.error:
            record = record | errors.interrupted(record, outcome.error, now)
        return record | {"state": "waiting", "attempts": record["attempts"] - 1}
    error = errors.fitted(outcome.error, ERROR_CHARACTERS, ERROR_BYTES_MAX)
    failure: Record = {"error": error, "error_type": outcome.error_type, "failures": record.get("failures", 0) + 1}
    failure |= errors.before_next(record, now)
    if outcome.alone:
        failure["alone"] = True
    if (pause := pause_s(record, outcome)) is None:
        return record | failure | {"state": "dead", "finished": now}
    return record | failure | {"state": "delayed" if pause else "waiting", "due": now + pause}


async def amend(store: Store, tr: Transaction, record: Record, fields: Record) -> bool:
    """Store fields of a running job before its end; False if the attempt has lost the job."""
    entry, stored = await tr.get_many([store.entry(record), key := schema.JOB.key(store.space, record["id"])])
    if entry is None or stored is None:
        return False
    if (amended := encode(damage.load(stored) | fields)) != stored:
        tr.set(key, amended)
    return True


async def end(store: Store, tr: Transaction, ends: list[tuple[Record, Outcome]], version: int | None = None) -> None:
    """End the attempts that still hold their jobs. The ``version`` of their common claim spares a read."""
    ends = [(record, outcome) for record, outcome in ends if outcome.kind != "committed"]
    ends = await _with_stored_expiry(store, tr, await _still_held(store, tr, ends, version))
    store.move(tr, moves := [(record, ended(store, tr, record, outcome)) for record, outcome in ends])
    if followed := [new for _, new in moves if "followed" in new and new["state"] == "done"]:
        await joins.tell(store, tr, {each["id"]: each for each in followed})


async def _still_held(
    store: Store, tr: Transaction, ends: list[tuple[Record, Outcome]], version: int | None
) -> list[tuple[Record, Outcome]]:
    keys = [store.entry(record) for record, _ in ends]
    if version is None:
        found = zip(ends, await tr.get_many(keys), strict=True)
        return [(record | _mark_in(entry), outcome) for (record, outcome), entry in found if entry is not None]
    tr.set_read_version(version)
    for key in keys:
        tr.add_read_conflict_key(key)
    return ends


async def _with_stored_expiry(
    store: Store, tr: Transaction, ends: list[tuple[Record, Outcome]]
) -> list[tuple[Record, Outcome]]:
    """A job that goes back may have been prolonged since its claim, for a job that its key has kept out."""
    ids = [job["id"] for job, outcome in ends if outcome.kind == "returned" and "key" in job and "expires" in job]
    if not ids:
        return ends
    stored = dict(zip(ids, await tr.get_many(schema.JOB.key(store.space, each) for each in ids), strict=True))

    def latest(record: Record) -> Record:
        if not (found := stored.get(record["id"])):
            return record
        new, now = record.copy(), damage.load(found)
        del new["expires"]
        return new | {"expires": now["expires"]} if "expires" in now else new

    return [(latest(record), outcome) for record, outcome in ends]


def _mark_in(entry: bytes) -> Record:
    return {"followed": True} if "followed" in (damage.parsed(entry, dict) or ()) else {}


def end_with(store: Store, tr: Transaction, record: Record, outcome: Outcome) -> bool:
    """
    End a job in its task's transaction, which requires its entry; returns whether the commit must read that entry.

    A follower that comes while the job runs changes the entry. The commit then reads it, and the task is not run again.
    """
    key = store.entry(record)
    is_followed = "followed" in record or tr.written(key)[0]
    store.move(tr, [(record, done := ended(store, tr, record, outcome))])

    async def look(required: bytes, entry: bytes) -> None:
        if required == key and (is_followed or _mark_in(entry)):
            await joins.tell(store, tr, {done["id"]: done})

    tr.on_required = look
    return is_followed


def sign(store: Store, tr: Transaction, worker: str, lease: int, about: dict[str, Any]) -> None:
    """Count among the workers for as long as a lease lasts. A claim that is still on its way will conflict."""
    tr.set(schema.WORKER.key(store.space, worker), encode(about))
    tr.set(schema.ALIVE.key(store.space, worker), b"true", lease=lease)
    for queue in about["queues"]:
        tr.add(schema.COUNT.key(store.space, queue, "waiting"), 0)  # so that `Store.queues` has it


async def held_by(
    store: Store, tr: Transaction, worker: str, queues: Iterable[str]
) -> tuple[list[KeyValue], list[bytes]]:
    """The entries of a worker's running jobs, and its slots. ``tr`` does not depend on them."""
    spans = [schema.RUNNING.range(store.space, queue, worker) for queue in queues]
    entries = [pair for span in spans for pair in await tr.snapshot.get_range(*span)]
    (begin, end), slots = schema.SLOT.range(store.space), list["KeyValue"]()
    while len(page := await tr.snapshot.get_range(begin, end, limit=SLOTS_PAGE)) == SLOTS_PAGE:
        task = store.parse(page[-1].key).get("task")  # of its other slots, only the worker's are read
        slots += page + await tr.snapshot.get_range(*schema.SLOT.range(store.space, task, worker))
        begin = max(schema.SLOT.range(store.space, task)[1], page[-1].key + b"\x00")
    return entries, [key for key in dict(slots + page) if store.parse(key).worker == worker]


async def lost(store: Store, tr: Transaction, records: list[Record]) -> set[int]:
    """The claims of these running jobs that were cancelled or taken away, rather than ended by their own ``tr``."""
    entries = await tr.get_many(store.entry(record) for record in records)
    gone = [record for record, entry in zip(records, entries, strict=True) if entry is None]
    found = await tr.get_many(schema.JOB.key(store.space, record["id"]) for record in gone)
    ends = {
        (now.get("worker"), now.get("claim")) for now in map(damage.load, filter(None, found)) if now["state"] == "done"
    }
    return {record["claim"] for record in gone if (record["worker"], record["claim"]) not in ends}


async def _batch(store: Store, tr: Transaction, entries: list[KeyValue]) -> tuple[list[Record], bool]:
    """The jobs of the first entries, as many as one transaction may move; and whether there are more."""
    records = await store.records(tr, entries[:PAGE])
    batch = store.batch(records)
    return batch, len(entries) > PAGE or len(batch) < len(records)


async def refile(store: Store, tr: Transaction, entries: list[tuple[bytes, bytes]]) -> None:
    """Clear away waiting entries that cannot be claimed. Sound jobs get proper entries, and the others are buried."""
    for record in store.batch(await store.records(tr, entries[:PAGE])):
        if "damaged" in record:
            await store.bury(tr, record)
        else:
            store.move(tr, [(record, record.copy())])


async def set_aside(store: Store, tr: Transaction, records: list[Record]) -> None:
    """Move waiting jobs from the common lane to those of their tasks. The caller depends on their entries."""
    for record in records:
        if damage.is_name(record["task"]):
            store.move(tr, [(record, record | {"lane": record["task"]})])
        else:
            await store.bury(
                tr, record | {"damaged": "a worker could not run it, and its task's name is too long for a lane"}
            )


async def put_back(
    store: Store, tr: Transaction, worker: str, queues: Iterable[str], is_stray: Callable[[int], bool]
) -> bool:
    """Undo a worker's claims that it does not know of, and depend on no other; True if there are more."""
    entries, slots = await held_by(store, tr, worker, queues)
    strays = [pair for pair in entries if is_stray(store.parse(pair.key).claim)]
    records, has_more = await _batch(store, tr, strays)
    store.move(tr, [(each, ended(store, tr, each, RETURNED)) for each in records])
    for key in slots:
        if is_stray(store.parse(key).claim):
            tr.delete(key)
    return has_more


async def dismiss(store: Store, tr: Transaction, worker: str, queues: Iterable[str], *, died: bool) -> list[Record]:
    """
    Remove a worker, and put its jobs back; if they exceed one batch, only put that batch back.

    A job that it had claimed ahead may not have begun, and keeps its attempt. But it may have killed the worker, so it
    is never claimed ahead again. Returns the jobs that have lost an attempt.
    """
    for key in (schema.WORKER.key(store.space, worker), schema.ALIVE.key(store.space, worker)):
        tr.add_read_conflict_key(key)
    for queue in queues:
        tr.add_read_conflict_range(*schema.RUNNING.range(store.space, queue, worker))
    entries, slots = await held_by(store, tr, worker, queues)
    records, has_more = await _batch(store, tr, entries)
    moves = [(each, _orphaned(store, tr, each) if died else ended(store, tr, each, RETURNED)) for each in records]
    store.move(tr, moves)
    if not has_more:
        for key in (*slots, *(kind.key(store.space, worker) for kind in (schema.WORKER, schema.ALIVE, schema.CHECK))):
            tr.delete(key)
    return [old for old, new in moves if new["attempts"] == old["attempts"]]


def _orphaned(store: Store, tr: Transaction, record: Record) -> Record:
    if "damaged" in record:  # the next claim buries it
        return record | {"state": "waiting"}
    return ended(store, tr, record, ORPHANED if record["ahead"] else LAPSED) | {"suspect": True}


async def reap(store: Store, tr: Transaction, suspect: str) -> list[Record] | None:
    """Dismiss a worker if it is dead; returns None if it is alive or gone, and else what `dismiss` does."""
    for worker in await store.workers(tr, suspect):
        if not worker.alive:
            return await dismiss(store, tr, worker.id, worker.queues or await store.queues(tr), died=True)
    return None


async def promote(store: Store, tr: Transaction, queue: str, now: float) -> float:
    """Line up delayed jobs that are due; returns when the next one is."""
    entries = await tr.snapshot.get_range(*schema.DELAYED.range(store.space, queue), limit=PAGE + 1)
    dues = [store.parse(key).time for key, _ in entries]
    records, has_more = await _batch(store, tr, [pair for pair, due in zip(entries, dues, strict=True) if due <= now])
    store.move(tr, moves := [(each, await store.when_due(tr, each)) for each in records])
    later = [due for due in dues if due > now] + [new["due"] for _, new in moves if new["state"] == "delayed"]
    return now if has_more else min(later, default=math.inf)


async def sweep(store: Store, tr: Transaction, queue: str) -> bool:
    """Delete old dead letters, and finished jobs whose time to live an import has dropped; True if there were any."""
    entries = [
        pair for state in FINISHED for pair in await tr.snapshot.get_range(*store.span(queue, state), limit=PAGE)
    ]
    old = [
        record
        for record in await store.records(tr, entries)
        if store.parse(store.entry(record)).time + (DEAD_S if record["state"] == "dead" else record["keep"] + 60)
        < job_clock.wall()
    ]
    store.move(tr, [(record, None) for record in store.batch(old)])
    return bool(old)
