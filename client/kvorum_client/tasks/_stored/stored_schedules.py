"""
Schedules as data: what any process does to them, as parts of a transaction, and how a worker runs the stored ones.

A stored schedule has an entry in its queue's index by due time, so a worker reads only those that are due. Pausing,
running, listing and deleting also work on a declared schedule, which is one of `Tasks.schedule`.
"""

from __future__ import annotations

import json
import logging
import math
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum_client import Transaction
from kvorum_client._jobs import job_clock
from kvorum_client.database import ConflictError, KvorumError, TooLargeError
from kvorum_client.tasks._stored import schema, timeline
from kvorum_client.tasks._stored.schedules import (
    CALL_BYTES_MAX,
    GONE_BACK,
    NEVER,
    SKEW_S,
    SKIPS_LATE,
    created,
    fire,
    job_of,
    keys_of,
    late_since,
    write_declared,
)
from kvorum_client.tasks._stored.store import encode, number, schedule_info
from kvorum_client.tasks._stored.timeline import TOLERANCE_S, State, Times
from kvorum_client.toolkit import monotonic

if TYPE_CHECKING:
    from kvorum_client.tasks._stored.records import Record, ScheduleInfo
    from kvorum_client.tasks._stored.store import Store

BATCH: Final = 100
"""Schedules that one transaction fires."""
PARTS: Final = 10
"""After a conflict, a batch is split into so many."""
AGAIN_S: Final = 0.1
"""The pause before a worker tries a schedule again that conflicts on its own."""
SEARCH_SHARE: Final = 0.05
"""While clocks disagree, a worker spends at most this share of its time on searching for schedules that are ahead."""
RETRY_S: Final = 60.0
"""How often a worker tries the schedules that it could not run."""
_UNFIT: Final = (ImportError, ValueError, LookupError, TypeError, AttributeError, ArithmeticError)
_CANNOT_RUN: Final = "this worker cannot run the schedule %r, and leaves it to others: %r"

log: Final = logging.getLogger("kvorum")


class ScheduleNotFoundError(LookupError):
    """There is no schedule of this name."""


def _entries(store: Store, name: str, state: State | None) -> set[bytes]:
    """A stored schedule's keys in the indexes."""
    times = {schema.DUE: state.get("due"), schema.SKIPPING: late_since(state)} if state else {}
    queue = state and state["queue"]
    return {kind.key(store.space, queue, schema.microseconds(at), name) for kind, at in times.items() if at is not None}


def _clock_key(store: Store, queue: str) -> bytes:
    """The key of the latest time at which a stored schedule of the queue was planned, by the planner's clock."""
    return schema.COUNT.key(store.space, queue, "clock")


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
        if new["due"] is not None:
            tr.max(_clock_key(store, new["queue"]), schema.microseconds(job_clock.wall()))


def _planned(state: State, times: Times) -> State:
    due = math.inf if "paused" in state else timeline.next_due(state, times)
    return state | {"when": times.text, "due": None if due == math.inf else due}


def _from_now(state: State) -> State:
    now = job_clock.wall()
    return timeline.skipped_to(timeline.by_clock(state, now), now)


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
    new = (old or created(ended)) | {"task": call["fields"]["task"], "queue": queue, "call": call}
    if new.get("rule") != rule:
        new = (new if "paused" in new else _from_now(new)) | {"rule": rule}
    if new != old:
        _write(store, tr, name, old, _planned(new, times))
        tr.add(schema.COUNT.key(store.space, queue, "waiting"), 0)  # so that `Store.queues` has it


async def pause(store: Store, tr: Transaction, name: str, *, paused: bool = True) -> None:
    """Have a schedule enqueue nothing, or go on with its next due time."""
    (old, is_stored), now = await _existing(store, tr, name), job_clock.wall()
    if paused == ("paused" in old):
        return
    new = {field: value for field, value in old.items() if field not in {"paused", "skipped"}}
    new = new | {"paused": old["since"], "since": NEVER} if paused else _from_now(new | {"since": old["paused"]})
    if is_stored:
        try:
            due = None if paused else _planned(new, Times(*new["rule"]))["due"]
        except ImportError, ValueError:  # this process lacks the extra or the zone, and a worker corrects the time
            due = now
        _write(store, tr, name, old, new | {"due": due})
    else:
        write_declared(store, tr, name, new | {"next_at": None if paused else now}, now)
        tr.set(schema.NUDGE.key(store.space, name), b"true", ttl_s=SKEW_S)


async def run_now(store: Store, tr: Transaction, name: str, caller: Record | None = None) -> str:
    """Enqueue a schedule's job beside its due times; returns its id, or that of the unfinished job in the way."""
    (old, is_stored), now, wanted = await _existing(store, tr, name), job_clock.wall(), job_clock.new_id()
    if not old.get("call"):
        msg = f"{name!r} cannot be run from here: no worker has stored it, or arguments exceed {CALL_BYTES_MAX} bytes"
        raise ValueError(msg)
    fields, arguments = job_of(old["call"], now)
    fields |= caller or {}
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
    if "job" in old and (since := old.get("paused", old["since"])) > job_clock.wall() - SKEW_S:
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


class _Due(NamedTuple):
    """A schedule that is about to fire."""

    name: str
    stored: State
    planned: State
    times: Times
    job: tuple[Record, bytes]


class _Search(NamedTuple):
    """A pass through a queue's index, for the schedules that a clock has planned ahead."""

    clock: bytes
    began_at: float
    begin: bytes


class Runner:
    """
    Fires the stored schedules of one queue.

    A schedule that this worker cannot run stays in the index, where other workers and the metrics find it. This worker
    reads on behind it. It does the same, briefly, for a schedule that others keep changing.
    """

    def __init__(self, store: Store, queue: str) -> None:
        self._store, self._queue = store, queue
        self._first, self._end = schema.DUE.range(store.space, queue)
        self._begin, self._retry_at = self._first, math.inf
        """The entries before ``_begin`` wait until that time, as `monotonic` counts."""
        self._search: _Search | None = None
        self._search_at = -math.inf
        self._logged_at: dict[str, float] = {}

    async def tick(self, tr: Transaction) -> float:
        """Fire up to `BATCH` schedules that are due; returns when to do that again. ``tr`` only reads."""
        store, now = self._store, job_clock.wall()
        search_at = await self._follow_clock(tr)
        head = await tr.snapshot.get_range(self._begin, self._end, limit=1)
        if (first := store.parse(head[0].key).time if head else math.inf) > now:
            if self._retry_at <= monotonic():
                self._begin, self._retry_at = self._first, math.inf
                return 0
            return min(first, now + min(self._retry_at, search_at) - monotonic())
        await store.check_format(tr)
        end = schema.DUE.key(store.space, self._queue, schema.microseconds(now) + 1)
        keys = [key for key, _ in await tr.snapshot.get_range(self._begin, end, limit=BATCH)]
        if (pause_s := await self._run(tr, keys)) < math.inf:
            self._begin, self._retry_at = keys[-1] + b"\x00", min(self._retry_at, monotonic() + pause_s)
        if self._retry_at + TOLERANCE_S <= monotonic():  # the worker never gets through the due schedules
            self._begin, self._retry_at = self._first, math.inf
        return 0

    async def _follow_clock(self, tr: Transaction) -> float:
        """
        Plan the next `BATCH` schedules anew, if a clock was ahead; returns when to go on, as `monotonic` counts.

        Such a schedule may stand anywhere in the index, so the search reads them all.
        """
        key = _clock_key(self._store, self._queue)
        if self._search is None:
            clock = await tr.snapshot.get(key) or b""
            if number(clock) <= schema.microseconds(job_clock.wall() + TOLERANCE_S):
                return math.inf
            if monotonic() < self._search_at:
                return self._search_at
            self._search = _Search(clock, monotonic(), self._first)
        search = self._search
        keys = [each for each, _ in await tr.snapshot.get_range(search.begin, self._end, limit=BATCH)]
        if keys and await self._run(tr, keys) == AGAIN_S:
            search = search._replace(clock=b"")  # so the key stays, and another search follows
        if len(keys) == BATCH:
            self._search = search._replace(begin=keys[-1] + b"\x00")
            return monotonic()
        clearing = Transaction(tr.caller, timeout_s=None)
        clearing.compare_and_clear(key, search.clock)
        await clearing.commit()
        self._search, self._begin = None, self._first
        self._search_at = monotonic() + max(TOLERANCE_S, (monotonic() - search.began_at) / SEARCH_SHARE)
        return self._search_at

    async def _run(self, reads: Transaction, keys: list[bytes]) -> float:
        """Commit the schedules of these entries. Returns the pause for those that are left; infinite if none is."""
        try:
            tr = Transaction(reads.caller, timeout_s=None)
            is_complete = await self._fire(tr, keys)
            await tr.commit()
        except ConflictError:
            if len(keys) == 1:
                return AGAIN_S
        except (TooLargeError, *_UNFIT) as problem:  # its job cannot be stored
            if isinstance(problem, KvorumError) and not isinstance(problem, TooLargeError):
                raise
            if len(keys) == 1:
                self._log(logging.ERROR, _CANNOT_RUN, self._store.parse(keys[0]).get("name"), problem)
                return RETRY_S
        else:
            return math.inf if is_complete else RETRY_S
        size = math.ceil(len(keys) / PARTS)
        return min([await self._run(reads, keys[at : at + size]) for at in range(0, len(keys), size)])

    async def _fire(self, tr: Transaction, keys: list[bytes]) -> bool:
        """False if this worker cannot run one of the schedules."""
        store, is_complete = self._store, True
        names = [store.parse(key).name for key in keys]
        found = await tr.get_many([*keys, *(schema.STORED.key(store.space, name) for name in names)])
        ready: list[_Due] = []
        for key, name, entry, stored in zip(keys, names, found, found[len(keys) :], strict=False):
            try:
                if key in _entries(store, name, old := json.loads(stored or "null")):
                    ready += self._plan(tr, name, old)
                elif entry is not None:  # an import has brought it
                    tr.delete(key)
            except _UNFIT as problem:
                self._log(logging.ERROR, _CANNOT_RUN, name, problem)
                is_complete = False
        await self._enqueue(tr, ready)
        return is_complete

    def _plan(self, tr: Transaction, name: str, old: State) -> list[_Due]:
        """Plan a schedule by this worker's clock; returns it if it is due."""
        now, times = job_clock.wall(), Times(*old["rule"])
        new = _planned(timeline.by_clock(old, now), times)
        if timeline.has_gone_back(old, new):
            self._log(logging.WARNING, f"the schedule %r {GONE_BACK}", name)
        if (new["due"] or math.inf) <= now + 1e-6:
            return [_Due(name, old, new, times, job_of(old["call"], now))]
        if new != old:
            _write(self._store, tr, name, old, new)
        return []

    async def _enqueue(self, tr: Transaction, ready: list[_Due]) -> None:
        store = self._store
        await store.read_keys(tr, [each.job[0] for each in ready])
        for name, old, planned, times, job in ready:
            new = await fire(store, tr, planned, times, planned["due"], job)
            if new.get("skipped", {}).get("count") == SKIPS_LATE:
                log.warning(
                    "the schedule %r keeps being skipped, because its job %s has not finished", name, new["job"]
                )
            _write(store, tr, name, old, _planned(new, times))

    def _log(self, level: int, text: str, *arguments: object) -> None:
        if monotonic() >= self._logged_at.get(text, -math.inf) + RETRY_S:
            self._logged_at[text] = monotonic()
            log.log(level, text, *arguments)
