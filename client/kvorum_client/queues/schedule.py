"""`AsyncSchedule`: one job for each due time of a cron line, however many programs run it."""

from __future__ import annotations

import json
import math
from collections import deque
from itertools import islice, takewhile
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base.outage import Outage
from kvorum_client._jobs import job_clock
from kvorum_client._jobs.cron import CronLine
from kvorum_client._jobs.job_clock import CLOCK_S
from kvorum_client._jobs.rules import must_be_name
from kvorum_client.database import KvorumError
from kvorum_client.queues.aio import AsyncQueue
from kvorum_client.queues.taker import log
from kvorum_client.recipes.checks import must_be
from kvorum_client.recipes.stop import Stop
from kvorum_client.toolkit import encode_value, on_loop

if TYPE_CHECKING:
    from datetime import tzinfo

    from kvorum_client import Transaction

CATCH_UP_MAX: Final = 1000
COMMIT_BYTES: Final = 1024 * 1024
"""Values of jobs that one commit puts; those that are caught up with may need several."""


class AsyncSchedule:
    """
    Enqueues a job at each due time of a cron line. However many processes run it, each due time gets one job.

    ```python
    await kvorum.AsyncSchedule(reports, "nightly", "30 2 * * *", timezone="Europe/Oslo").run()
    ```

    Args:
        queue: The queue that gets the jobs. Their `Job.due_at` is the due time.
        name: The name of the schedule within that queue. Due times count from the schedule's first run.
        cron: Five fields as in Debian's cron, or six with seconds first, or a word such as ``@daily``.
        value: The payload of each job; by default the schedule's name.
        timezone: The time zone of the cron line, such as ``"Europe/Oslo"``. A fixed time that daylight saving skips is
            due when the gap ends. A fixed time that occurs twice is due the first time.
        catch_up: How many of the latest missed due times still get a job, from 1 to 1,000.

    Raises:
        ValueError: The cron line or the time zone is invalid.
        ImportError: The extra ``cron`` is not installed.
    """

    def __init__(
        self,
        queue: AsyncQueue,
        name: str,
        cron: str,
        value: Any = None,
        *,
        timezone: str | tzinfo = "UTC",
        catch_up: int = 1,
    ) -> None:
        must_be(queue, AsyncQueue, "an AsyncSchedule needs an AsyncQueue")
        if type(catch_up) is not int or not 1 <= catch_up <= CATCH_UP_MAX:
            msg = f"catch_up must be 1 to {CATCH_UP_MAX}, not {catch_up!r}"
            raise ValueError(msg)
        self.name = must_be_name(name)
        self._client, self._jobs = queue.db.client, queue._jobs  # noqa: SLF001 - of this package
        self._key = self._jobs.space.pack(("schedule", name))
        self._stored = encode_value(queue.db.codec, name, name if value is None else value)
        self._line = CronLine(cron, timezone)
        self._catch_up = catch_up
        self._stop = Stop()

    def _plan(self, last: float, now: float) -> tuple[list[float], float]:
        """The times that get a job in one commit, and the next one."""
        # Going back only finds where to begin: what is due is decided forwards, also when an hour is repeated.
        missed = takewhile(lambda each: each > last, self._line.before(now))
        due: deque[float] = deque(maxlen=self._catch_up)
        following = math.inf
        for each in self._line.after(next(islice(missed, self._catch_up, None), last)):
            if each > now:
                following = each
                break
            due.append(each)
        times, count = [*due, following], min(len(due), COMMIT_BYTES // (len(self._stored) + 1) + 1)
        return times[:count], times[count]

    async def _put_due(self, tr: Transaction) -> tuple[float, bool]:
        """Returns the next due time, and whether that has come already."""
        await self._jobs.check_format(tr)
        stored, now = await tr.get(self._key), job_clock.wall()
        last = now if stored is None else json.loads(stored)["last"]
        if last > now + CLOCK_S:
            log.warning("schedule %r has run %.0f s ahead of this clock: one of them is wrong", self.name, last - now)
        due, following = self._plan(last, now)
        for each in due:
            await self._jobs.put(tr, self._stored, each, delayed=False)
        if due or stored is None:
            self._jobs.mark_format(tr)
            tr.set(self._key, json.dumps({"last": max(due, default=last)}).encode())
        return following, following <= now

    async def tick(self) -> float:
        """Enqueue the jobs that are due now, and return the next due time as a Unix timestamp."""
        while True:
            following, is_due = await self._client.run(self._put_due)
            if not is_due:
                return following

    async def run(self) -> None:
        """Enqueue a job at each due time until `stop`. Waits out outages and an exceeded quota."""
        outage = Outage(self._client, "schedule %r waits: %s", self.name)
        following = 0.0
        while not self._stop.is_set:
            if (left := following - job_clock.wall()) > 0:
                await on_loop(self._stop.wait(min(left + 0.001, CLOCK_S)))
                continue
            try:
                following = await self.tick()
            except KvorumError as problem:
                if not outage.waits_out(problem):
                    raise
                await on_loop(self._stop.wait(outage.pause_s(problem)))

    def stop(self) -> None:
        """Make `run` return. This object stays stopped. Any thread or signal handler may call this."""
        self._stop.set()
