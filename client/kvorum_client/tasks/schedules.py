"""One job for each due time of a cron line or an interval, however many workers run the schedule."""

from __future__ import annotations

import json
import math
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
        self.when = f"{when} {timezone}" if isinstance(when, str) else f"every {when:g} s"

    def _after(self, time: float) -> float:
        if isinstance(self._times, CronLine):
            return next(self._times.after(time), math.inf)
        passed = math.floor(time / self._times)
        return next(due for more in (1, 2) if (due := (passed + more) * self._times) > time)

    def job(self, store: Store) -> tuple[Record, bytes]:
        """What `Store.put` needs; raises TypeError if the codec cannot write the arguments."""
        return self.task.job_for(*self._call, store.codec)

    async def tick(self, store: Store, tr: Transaction) -> float:
        """Enqueue one job if any due time has passed since the last one; returns the next due time."""
        await store.check_format(tr)
        key, now = store.key("schedule", self.name), jobs.wall()
        old = json.loads(await tr.get(key) or "{}")
        new = {"since": now} | old
        if self._after(new["since"]) <= now:
            job = await store.put(tr, *self.job(store))
            new |= {"since": now} | ({} if job == old.get("job") else {"last_at": now, "job": job})
        following = self._after(new["since"])
        next_at = None if following == math.inf else following
        new |= {"task": self.task.name, "queue": self.queue, "when": self.when, "next_at": next_at}
        if new != old:
            tr.set(key, encode(new), ttl_s=min(following - now, 400 * FORGET_S) + FORGET_S)
        return following
