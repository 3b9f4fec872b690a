"""One job for each due time of a cron line or an interval, however many workers run the schedule."""

from __future__ import annotations

import base64
import json
import logging
import math
from typing import TYPE_CHECKING, Any, Final, Protocol, cast

from kvorum_client._jobs import job_clock
from kvorum_client.tasks._stored import schema, timeline
from kvorum_client.tasks._stored.store import encode
from kvorum_client.tasks._stored.timeline import State, Times

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from datetime import tzinfo

    from kvorum_client import Transaction
    from kvorum_client.tasks._stored.records import Record
    from kvorum_client.tasks._stored.store import Store

FORGET_S: Final = 7 * 86_400.0
"""A schedule that no worker has run for so long after its due time is forgotten."""
RECHECK_S: Final = 120.0
"""How often a worker looks at a schedule between its due times: a worker of an earlier deploy may have written last."""
SKIPS_LATE: Final = 2
"""After so many skipped due times in a row, a schedule counts as late."""
NEVER: Final = 4_102_444_800.0
"""The year 2100. It is the ``since`` of a paused schedule."""
CALL_BYTES_MAX: Final = 8000
"""Of the arguments that are stored with a schedule."""
SKEW_S: Final = 60.0
"""A deleted schedule's last due time is kept so long, for a process with a slow clock that creates it again."""
GONE_BACK: Final = "was run or changed by a process whose clock was ahead of this worker's, and now follows this clock"

_COPIED: Final = ("task", "queue", "priority", "lane", "keep", "key", "meta", "context", "timeout")
_SHIFTED: Final = ("due", "expires")

log: Final = logging.getLogger("kvorum")


class _Task(Protocol):
    """What a schedule needs of a `Task`."""

    name: str

    def job_for(self, args: Sequence[Any], kwargs: Mapping[str, Any], codec: Any) -> tuple[Record, bytes]: ...


def created(ended: float | None) -> State:
    """The timeline of a new schedule, after a deleted one of its name that had this ``since``."""
    return {"since": ended, "gaps": [[0, ended - SKEW_S, False]]} if ended else {"since": 0}


def call_of(fields: Record, arguments: bytes) -> dict[str, Any]:
    """What all jobs of a schedule have in common, for a process that lacks the program's code."""
    given = cast("dict[str, Any]", fields)
    return {
        "fields": {name: given[name] for name in _COPIED if name in given},
        "offsets": {name: round(given[name] - given["enqueued"], 3) for name in _SHIFTED if name in given},
        "arguments": base64.b64encode(arguments).decode(),
    }


def job_of(call: dict[str, Any], now: float) -> tuple[Record, bytes]:
    """The reverse of `call_of`."""
    fields = call["fields"] | {name: now + offset for name, offset in call["offsets"].items()}
    fields |= {"enqueued": now, "state": "delayed" if fields["due"] > now else "waiting"}
    return cast("Record", fields), base64.b64decode(call["arguments"])


async def fire(
    store: Store, tr: Transaction, state: State, times: Times, due: float, job: tuple[Record, bytes]
) -> State:
    """Enqueue one job for all due times up to now, or note that the last job is in the way."""
    now, wanted = job[0]["enqueued"], job_clock.new_id()
    new = timeline.fired(state, times, due, now)
    skipped = new.pop("skipped", None)
    new["job"] = await store.put(tr, job[0] | {"id": wanted}, job[1])
    if new["job"] == wanted:
        return new | {"last_at": now}
    await _set_back(store, tr, new["job"], now)
    if not skipped or skipped["job"] != new["job"] or skipped["first_at"] > due:
        skipped = {"job": new["job"], "first_at": due, "count": 0}
    return new | {"skipped": skipped | {"count": skipped["count"] + 1}}


async def _set_back(store: Store, tr: Transaction, job_id: str, now: float) -> None:
    """Count a job's delay or back-off from now, if a clock that was ahead has begun it."""
    old = await store.unfinished(tr, job_id)
    if old is None or old["state"] == "running" or "damaged" in old or "held" in old:
        return
    failures, failed_at = old.get("failed", (0, None))
    if (ahead_s := (failed_at or old["enqueued"]) - now) > timeline.TOLERANCE_S:
        new = old | {"due": old["due"] - ahead_s, "enqueued": min(old["enqueued"], now)}
        if failed_at:
            new["failed"] = (failures, now)
        tr.add_read_conflict_key(schema.JOB.key(store.space, job_id))
        store.move(tr, [(old, new)])


def late_since(state: State) -> float | None:
    """The first skipped due time of a schedule that keeps being skipped."""
    skipped = state.get("skipped")
    return skipped["first_at"] if skipped and skipped["count"] >= SKIPS_LATE else None


def keys_of(store: Store, name: str) -> list[bytes]:
    """The keys of a name's declared schedule, of its stored one, and of a deleted one."""
    return [kind.key(store.space, name) for kind in (schema.DECLARED, schema.STORED, schema.ENDED)]


def write_declared(store: Store, tr: Transaction, name: str, state: State, following: float) -> None:
    """A pause is not forgotten."""
    ttl_s = min(max(following - job_clock.wall(), 0), 400 * FORGET_S) + FORGET_S
    tr.set(schema.DECLARED.key(store.space, name), encode(state), ttl_s=None if "paused" in state else ttl_s)


class Schedule:
    """What `Tasks.schedule` was given: a declared schedule."""

    def __init__(
        self,
        name: str,
        task: _Task,
        queue: str,
        call: tuple[Sequence[Any], Mapping[str, Any]],
        when: str | float,
        timezone: str | tzinfo,
    ) -> None:
        self.name, self.task, self.queue, self._call = name, task, queue, call
        self._times = Times(when, timezone)
        self.when = self._times.text
        self._began = math.inf
        """When this worker first ran it."""
        self._warned_of: str | None = None

    def job(self, store: Store) -> tuple[Record, bytes]:
        """What `Store.put` needs; raises TypeError if the codec cannot write the arguments."""
        fields, arguments = self.task.job_for(*self._call, store.codec)
        fields.pop("trace", None)  # all jobs would share the trace of the worker's process
        fields.pop("behind", None)  # a running job skips a due time too
        return fields, arguments

    def _brought_to(self, now: float, old: State, ended: float | None) -> State:
        """The stored state, by this worker's clock and rule."""
        if not old:
            return timeline.skipped_to(timeline.by_clock(created(ended), now), now)
        if timeline.has_gone_back(old, new := timeline.by_clock(old, now)):
            self._warn(GONE_BACK)
        is_changed = old.get("when") != self._times.declared  # a changed rule counts from its deploy
        return timeline.skipped_to(new, self._began) if is_changed and "paused" not in old else dict(new)

    async def tick(self, store: Store, tr: Transaction) -> float:
        """Enqueue one job if any due time has passed since the last one; returns when to do that again."""
        now = job_clock.wall()
        self._began = min(self._began, now)
        await store.check_format(tr)
        found, rival, ended = await tr.get_many(keys_of(store, self.name))
        if rival is not None:
            self._warn("does not run, because set_schedule has stored one of this name")
            if found is not None:
                tr.delete(schema.DECLARED.key(store.space, self.name))
            return now + RECHECK_S
        old = json.loads(found or "{}")
        new = self._brought_to(now, old, json.loads(ended or "null"))
        if "skipped" in new and not await store.unfinished(tr, new["skipped"]["job"]):
            del new["skipped"]
        job, following = self.job(store), math.inf
        if "paused" not in new:
            if (due := timeline.next_due(new, self._times)) <= now:
                new = await fire(store, tr, new, self._times, due, job)
            following = timeline.next_due(new, self._times)
        if (new := self._described(new, job, following)) != old:
            write_declared(store, tr, self.name, new, following)
        return min(following, now + RECHECK_S)

    def _described(self, state: State, job: tuple[Record, bytes], following: float) -> State:
        """With the fields for processes that lack the program's code. Warns if the schedule does not run."""
        if following == math.inf and "paused" not in state:
            self._warn("will never run: its cron line has no next time")
        if (late := late_since(state)) is not None:
            self._warn(f"keeps being skipped, because its job {state['skipped']['job']} has not finished")
        return state | {
            "task": self.task.name,
            "queue": self.queue,
            "when": self._times.declared,
            "next_at": late or (None if following == math.inf else following),
            "call": call_of(*job) if len(job[1]) <= CALL_BYTES_MAX else None,
        }

    def _warn(self, text: str) -> None:
        if text != self._warned_of:
            self._warned_of = text
            log.warning("the schedule %r %s", self.name, text)
