"""
Schedules as data: what any process does to them, as parts of a transaction, and how a worker runs the stored ones.

A stored schedule has an entry in its queue's index by due time, so a worker reads only those that are due. Pausing,
running, listing and deleting also work on a declared schedule, which is one of `Tasks.schedule`.
"""

from __future__ import annotations

import json
import logging
import math
from typing import TYPE_CHECKING, Any, Final

from kvorum_client.recipes import jobs
from kvorum_client.tasks._stored import schema
from kvorum_client.tasks._stored.schedules import (
    CALL_BYTES_MAX,
    NEVER,
    SKIPS_LATE,
    State,
    Times,
    fire,
    job_of,
    keys_of,
    late_since,
    write_declared,
)
from kvorum_client.tasks._stored.store import encode, schedule_info

if TYPE_CHECKING:
    from kvorum_client import Transaction
    from kvorum_client.tasks._stored.records import Record, ScheduleInfo
    from kvorum_client.tasks._stored.store import Store

BATCH: Final = 100
"""Schedules that one transaction fires."""
SKEW_S: Final = 60.0
"""A deleted schedule's last due time is kept so long, for a process with a slow clock that creates it again."""
RETRY_S: Final = 60.0
"""How often a worker tries the schedules that it could not run."""

log: Final = logging.getLogger("kvorum")


class ScheduleNotFoundError(LookupError):
    """There is no schedule of this name."""


def _entries(store: Store, name: str, state: State | None) -> set[bytes]:
    """A stored schedule's keys in the indexes."""
    times = {schema.DUE: state.get("due"), schema.SKIPPING: late_since(state)} if state else {}
    queue = state and state["queue"]
    return {kind.key(store.space, queue, schema.microseconds(at), name) for kind, at in times.items() if at is not None}


def _write(store: Store, tr: Transaction, name: str, old: State | None, new: State | None) -> None:
    """Replace a stored schedule; None is no schedule."""
    before, after = _entries(store, name, old), _entries(store, name, new)
    for key in sorted(before - after):
        tr.delete(key)
    for key in sorted(after):
        tr.set(key, b"true")
    if new is None:
        tr.delete(schema.STORED.key(store.space, name))
    else:
        tr.set(schema.STORED.key(store.space, name), encode(new | {"next_at": late_since(new) or new["due"]}))


def _planned(state: State, times: Times) -> State:
    due = math.inf if "paused" in state else times.after(state["since"])
    return state | {"due": None if due == math.inf else due}


async def _read(store: Store, tr: Transaction, name: str) -> list[Any]:
    """The stored schedule of a name, the declared one, and the last due time of a deleted one; each may be None."""
    await store.check_format(tr)
    declared, stored, ended = await tr.get_many(keys_of(store, name))
    return [json.loads(each or "null") for each in (stored, declared, ended)]


async def _existing(store: Store, tr: Transaction, name: str) -> tuple[State, bool]:
    """A schedule, and whether it is a stored one."""
    stored, declared, _ = await _read(store, tr, name)
    if (stored or declared) is None:
        msg = f"there is no schedule {name!r}; one of app.schedule is known once a worker has run it"
        raise ScheduleNotFoundError(msg)
    return stored or declared, stored is not None


async def put(store: Store, tr: Transaction, name: str, rule: list[Any], call: dict[str, Any]) -> None:
    """Create a stored schedule or change it. A pause stays, and so does a due time of an unchanged rule."""
    old, declared, ended = await _read(store, tr, name)
    if old is None and declared is not None:
        msg = f"app.schedule has declared {name!r}: choose another name, or remove that call and then delete_schedule"
        raise ValueError(msg)
    await store.check_format(tr, mark=True)
    times, queue = Times(*rule), call["fields"]["queue"]
    new = (old or {"since": ended or 0}) | {"task": call["fields"]["task"], "queue": queue, "call": call}
    if new.get("rule") != rule:
        new |= {"rule": rule, "when": times.text, "since": max(new["since"], jobs.wall())}
    if new != old:
        _write(store, tr, name, old, _planned(new, times))
        tr.add(schema.COUNT.key(store.space, queue, "waiting"), 0)  # so that `Store.queues` has it


async def pause(store: Store, tr: Transaction, name: str, *, paused: bool = True) -> None:
    """Have a schedule enqueue nothing, or go on with its next due time."""
    (old, is_stored), now = await _existing(store, tr, name), jobs.wall()
    if paused == ("paused" in old):
        return
    new = {field: value for field, value in old.items() if field not in {"paused", "skipped"}}
    new |= {"paused": old["since"], "since": NEVER} if paused else {"since": max(old["paused"], now)}
    if is_stored:
        try:
            due = None if paused else _planned(new, Times(*new["rule"]))["due"]
        except (ImportError, ValueError):  # this process lacks the extra or the zone, and a worker corrects the time
            due = now
        _write(store, tr, name, old, new | {"due": due})
    else:
        write_declared(store, tr, name, new | {"next_at": None if paused else now}, now)
        tr.set(schema.NUDGE.key(store.space, name), b"true", ttl_s=SKEW_S)


async def run_now(store: Store, tr: Transaction, name: str) -> str:
    """Enqueue a schedule's job beside its due times; returns its id, or that of the unfinished job in the way."""
    (old, is_stored), now, wanted = await _existing(store, tr, name), jobs.wall(), jobs.new_id()
    if not old.get("call"):
        msg = f"{name!r} cannot be run from here: its workers are of 0.4.0, or arguments exceed {CALL_BYTES_MAX} bytes"
        raise ValueError(msg)
    fields, arguments = job_of(old["call"], now)
    job = await store.put(tr, fields | {"id": wanted, "state": "waiting", "due": now}, arguments)
    if job == wanted:
        new = old | {"job": job, "last_at": now}
        new.pop("skipped", None)
        if is_stored:
            _write(store, tr, name, old, new)
        else:
            write_declared(store, tr, name, new, old["next_at"] or now)
    return job


async def delete(store: Store, tr: Transaction, name: str) -> bool:
    """Returns whether there was one. A worker whose code declares the name brings that schedule back."""
    stored, declared, _ = await _read(store, tr, name)
    if (old := stored or declared) is None:
        return False
    _write(store, tr, name, stored, None)
    tr.delete(schema.DECLARED.key(store.space, name))
    if "job" in old and (since := old.get("paused", old["since"])) > jobs.wall() - SKEW_S:
        tr.set(schema.ENDED.key(store.space, name), encode(since), ttl_s=SKEW_S)
    return True


async def page(store: Store, tr: Transaction, prefix: str, after: str | None, limit: int) -> list[ScheduleInfo]:
    """Schedules of both kinds, by name."""
    await store.check_format(tr)
    found: dict[str, ScheduleInfo] = {}
    for kind in (schema.DECLARED, schema.STORED):
        first, end = kind.starting_with(store.space, prefix)
        begin = first if after is None else max(first, kind.key(store.space, after) + b"\x00")
        for key, value in await tr.snapshot.get_range(begin, max(begin, end), limit=limit):
            name = store.parse(key).name
            found[name] = schedule_info(name, value)
    return [found[name] for name in sorted(found)[:limit]]


async def earliest(store: Store, tr: Transaction, queue: str) -> float | None:
    """The earliest ``next_at`` among the stored schedules of a queue."""
    heads = [await tr.get_keys(*kind.range(store.space, queue), limit=1) for kind in (schema.DUE, schema.SKIPPING)]
    return min((store.parse(key).time for keys in heads for key in keys), default=None)


class Runner:
    """
    Fires the stored schedules of one queue.

    A schedule that this worker cannot run stays in the index, where other workers and the metrics find it. This worker
    reads on behind it.
    """

    def __init__(self, store: Store, queue: str) -> None:
        self._store, self._queue = store, queue
        self._first, self._end = schema.DUE.range(store.space, queue)
        self._begin, self._retry_at = self._first, math.inf
        self._logged_at = -math.inf

    async def tick(self, tr: Transaction) -> float:
        """Fire up to `BATCH` schedules that are due; returns when to do that again."""
        store, now = self._store, jobs.wall()
        if self._retry_at <= now:
            self._begin, self._retry_at = self._first, math.inf
        head = await tr.snapshot.get_range(self._begin, self._end, limit=1)
        if (first := store.parse(head[0].key).time if head else math.inf) > now:
            return min(first, self._retry_at)
        await store.check_format(tr)
        end = schema.DUE.key(store.space, self._queue, schema.microseconds(now) + 1)
        keys = [key for key, _ in await tr.snapshot.get_range(self._begin, end, limit=BATCH)]
        names = [store.parse(key).name for key in keys]
        ready: list[tuple[str, State, Times, float, tuple[Record, bytes]]] = []
        is_leading = True
        stored = await tr.get_many(schema.STORED.key(store.space, name) for name in names)
        for key, name, found in zip(keys, names, stored, strict=True):
            try:
                if key in _entries(store, name, state := json.loads(found or "null")):
                    times = Times(*state["rule"])
                    ready.append((name, state, times, times.after(state["since"]), job_of(state["call"], now)))
                else:  # an import has brought it
                    tr.delete(key)
                is_leading = False
            except (ImportError, ValueError, LookupError, TypeError, AttributeError, ArithmeticError) as problem:
                self._complain(name, problem)
                if is_leading:  # so it holds whether this transaction commits or not
                    self._begin, self._retry_at = key + b"\x00", min(self._retry_at, now + RETRY_S)
        await store.read_keys(tr, [job[0] for *_, job in ready])
        for name, old, times, due, job in ready:
            new = await fire(store, tr, old, due, job) if due <= now + 1e-6 else old
            if new.get("skipped", {}).get("count") == SKIPS_LATE:
                log.warning(
                    "the schedule %r keeps being skipped, because its job %s has not finished", name, new["job"]
                )
            _write(store, tr, name, old, _planned(new, times))
        return 0

    def _complain(self, name: str, problem: Exception) -> None:
        if jobs.wall() >= self._logged_at + RETRY_S:
            self._logged_at = jobs.wall()
            log.error("this worker cannot run the schedule %r, and leaves it to others: %r", name, problem)
