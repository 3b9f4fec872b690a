"""One job for each due time of a cron line or an interval, however many workers run the schedule."""

from __future__ import annotations

import base64
import json
import logging
import math
import re
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeAlias, cast

from kvorum_client.recipes import jobs
from kvorum_client.recipes.cron import CronLine
from kvorum_client.tasks._stored import schema
from kvorum_client.tasks._stored.store import encode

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
"""The year 2100. It is the ``since`` of a paused schedule, which holds back workers of 0.4.0 too."""
CALL_BYTES_MAX: Final = 8000
"""Of the arguments that are stored with a schedule."""

State: TypeAlias = dict[str, Any]
"""A schedule as it is stored; docs/formats/tasks.md explains each field."""

_COPIED: Final = ("task", "queue", "priority", "lane", "keep", "key", "meta")
_SHIFTED: Final = ("due", "expires")

log: Final = logging.getLogger("kvorum")


class _Task(Protocol):
    """What a schedule needs of a `Task`."""

    name: str

    def job_for(self, args: Sequence[Any], kwargs: Mapping[str, Any], codec: Any) -> tuple[Record, bytes]: ...


class Times:
    """The due times of a cron line or an interval. An interval counts from 1970, so all workers agree on them."""

    def __init__(self, when: str | float, timezone: str | tzinfo) -> None:
        self._times = CronLine(when, timezone) if isinstance(when, str) else when
        zone = re.sub(r" at 0x\w+", "", str(timezone))  # the same in every process
        self.text = f"{when} {zone}" if isinstance(when, str) else f"every {when:g} s"

    def after(self, time: float) -> float:
        """The next due time; infinite if there is none."""
        if isinstance(self._times, CronLine):
            return next(self._times.after(time), math.inf)
        passed = math.floor(time / self._times)
        return next(due for more in (1, 2) if (due := (passed + more) * self._times) > time)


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


async def fire(store: Store, tr: Transaction, state: State, due: float, job: tuple[Record, bytes]) -> State:
    """Enqueue one job for all due times up to now, or note that the last job is in the way."""
    new, now, wanted = dict(state), jobs.wall(), jobs.new_id()
    skipped = new.pop("skipped", None)
    new |= {"since": max(now, due), "job": await store.put(tr, job[0] | {"id": wanted}, job[1])}
    if new["job"] == wanted:
        return new | {"last_at": now}
    if not skipped or skipped["job"] != new["job"]:
        skipped = {"job": new["job"], "first_at": due, "count": 0}
    return new | {"skipped": skipped | {"count": skipped["count"] + 1}}


def late_since(state: State) -> float | None:
    """The first skipped due time of a schedule that keeps being skipped."""
    skipped = state.get("skipped")
    return skipped["first_at"] if skipped and skipped["count"] >= SKIPS_LATE else None


def keys_of(store: Store, name: str) -> list[bytes]:
    """The keys of a name's declared schedule, of its stored one, and of a deleted one."""
    return [kind.key(store.space, name) for kind in (schema.DECLARED, schema.STORED, schema.ENDED)]


def write_declared(store: Store, tr: Transaction, name: str, state: State, following: float) -> None:
    """A pause is not forgotten."""
    ttl_s = min(max(following - jobs.wall(), 0), 400 * FORGET_S) + FORGET_S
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
        return self.task.job_for(*self._call, store.codec)

    async def tick(self, store: Store, tr: Transaction) -> float:
        """Enqueue one job if any due time has passed since the last one; returns when to do that again."""
        now = jobs.wall()
        self._began = min(self._began, now)
        await store.check_format(tr)
        found, rival, ended = await tr.get_many(keys_of(store, self.name))
        if rival is not None:
            self._warn("does not run, because set_schedule has stored one of this name")
            if found is not None:
                tr.delete(schema.DECLARED.key(store.space, self.name))
            return now + RECHECK_S
        old = json.loads(found or "{}")
        new = {"since": max(now, json.loads(ended or "0"))} | old
        if old.get("when") != self.when:  # a changed rule counts from its deploy
            new["since"] = max(new["since"], self._began)
        if "skipped" in new and not await store.unfinished(tr, new["skipped"]["job"]):
            del new["skipped"]
        job, following = self.job(store), math.inf
        if "paused" not in new:
            if (due := self._times.after(new["since"])) <= now:
                new = await fire(store, tr, new, due, job)
            if (following := self._times.after(new["since"])) == math.inf:
                self._warn("will never run: its cron line has no next time")
        if (late := late_since(new)) is not None:
            self._warn(f"keeps being skipped, because its job {new['skipped']['job']} has not finished")
        new |= {"task": self.task.name, "queue": self.queue, "when": self.when}
        new["next_at"] = late or (None if following == math.inf else following)
        new["call"] = call_of(*job) if len(job[1]) <= CALL_BYTES_MAX else None
        if new != old:
            write_declared(store, tr, self.name, new, following)
        return min(following, now + RECHECK_S)

    def _warn(self, text: str) -> None:
        if text != self._warned_of:
            self._warned_of = text
            log.warning("the schedule %r %s", self.name, text)
