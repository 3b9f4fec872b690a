"""One job for each due time of a cron line or an interval, however many workers run the schedule."""

from __future__ import annotations

import json
import logging
import math
import re
from typing import TYPE_CHECKING, Any, Final, Protocol

from kvorum_client.recipes import jobs
from kvorum_client.recipes.cron import CronLine
from kvorum_client.tasks.store import encode

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from datetime import tzinfo

    from kvorum_client import Transaction
    from kvorum_client.tasks.records import Record
    from kvorum_client.tasks.store import Store

FORGET_S: Final = 7 * 86_400.0
"""A schedule that no worker has run for so long after its due time is forgotten."""
RECHECK_S: Final = 120.0
"""How often a worker looks at a schedule between its due times: a worker of an earlier deploy may have written last."""
SKIPS_LATE: Final = 2
"""After so many skipped due times in a row, a schedule counts as late."""

log: Final = logging.getLogger("kvorum")


class _Task(Protocol):
    """What a schedule needs of a `Task`."""

    name: str

    def job_for(self, args: Sequence[Any], kwargs: Mapping[str, Any], codec: Any) -> tuple[Record, bytes]: ...


class Schedule:
    """What `Tasks.schedule` was given. An interval counts from 1970, so all workers agree on its due times."""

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
        self._times = CronLine(when, timezone) if isinstance(when, str) else when
        zone = re.sub(r" at 0x\w+", "", str(timezone))  # the same in every process
        self.when = f"{when} {zone}" if isinstance(when, str) else f"every {when:g} s"
        self._began = math.inf
        """When this worker first ran it."""
        self._warned_of: str | None = None

    def _after(self, time: float) -> float:
        if isinstance(self._times, CronLine):
            return next(self._times.after(time), math.inf)
        passed = math.floor(time / self._times)
        return next(due for more in (1, 2) if (due := (passed + more) * self._times) > time)

    def job(self, store: Store) -> tuple[Record, bytes]:
        """What `Store.put` needs; raises TypeError if the codec cannot write the arguments."""
        return self.task.job_for(*self._call, store.codec)

    async def tick(self, store: Store, tr: Transaction) -> float:
        """Enqueue one job if any due time has passed since the last one; returns when to do that again."""
        key, now = store.key("schedule", self.name), jobs.wall()
        self._began = min(self._began, now)
        await store.check_format(tr)
        old = json.loads(await tr.get(key) or "{}")
        new = {"since": now} | old
        if old.get("when") != self.when:  # a changed rule counts from its deploy
            new["since"] = max(new["since"], self._began)
        skipped = new.pop("skipped", None)
        if skipped and not await store.unfinished(tr, skipped["job"]):
            skipped = None
        if (due := self._after(new["since"])) <= now:
            (fields, arguments), job = self.job(store), jobs.new_id()
            new |= {"since": now, "job": await store.put(tr, fields | {"id": job}, arguments)}
            if new["job"] == job:
                new["last_at"], skipped = now, None
            else:
                skipped = skipped or {"job": new["job"], "first_at": due, "count": 0}
                skipped = skipped | {"count": skipped["count"] + 1}
        following = self._after(new["since"])
        next_at = None if following == math.inf else following
        if skipped:
            new["skipped"] = skipped
            if skipped["count"] >= SKIPS_LATE:
                next_at = skipped["first_at"]
                self._warn(skipped["job"])
        new |= {"task": self.task.name, "queue": self.queue, "when": self.when, "next_at": next_at}
        if new != old:
            tr.set(key, encode(new), ttl_s=min(following - now, 400 * FORGET_S) + FORGET_S)
        return min(following, now + RECHECK_S)

    def _warn(self, job: str) -> None:
        if job != self._warned_of:
            self._warned_of = job
            log.warning("the schedule %r keeps being skipped, because its job %s has not finished", self.name, job)
