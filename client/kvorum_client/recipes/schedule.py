"""`AsyncSchedule`: one job for each due time of a cron line, however many programs run it."""

from __future__ import annotations

import json
import math
from collections import deque
from datetime import UTC, datetime, tzinfo
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from kvorum_client.database.codecs import encode_value
from kvorum_client.database.renewal import is_transient
from kvorum_client.errors import KvorumError
from kvorum_client.recipes import jobs
from kvorum_client.recipes.bridge import must_be, on_loop
from kvorum_client.recipes.queue import AsyncQueue, must_be_name
from kvorum_client.recipes.stop import Stop
from kvorum_client.recipes.taker import CLOCK_S, log

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum_client.transaction import Transaction

CATCH_UP_MAX: Final = 1000
RETRY_S: Final = 1.0
NICKNAMES: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}


class AsyncSchedule:
    """
    Puts a job into a queue at each due time of a cron line. Run it in every replica: each time puts one job.

    ::

        await kvorum.AsyncSchedule(reports, "nightly", "30 2 * * *", timezone="Europe/Oslo").run()

    Args:
        queue: Gets the jobs; `Job.due_at` is the due time.
        name: Which schedule of that queue. It begins when it first runs.
        cron: Five fields as in Debian's cron, or six with seconds first, or a word such as ``@daily``.
        value: Of each job; by default the name.
        timezone: Such as ``"Europe/Oslo"``. A fixed time that daylight saving skips is due when the gap ends; one that
            it repeats is due the first time.
        catch_up: Of the due times that passed while nobody ran it, the latest so many get their jobs; 1 to 1,000.

    Raises:
        ValueError: The line or the time zone cannot be understood.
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
        self._cron = NICKNAMES.get(str(cron).strip(), str(cron))
        self._zone = _zone(timezone)
        self._catch_up = catch_up
        self._stop = Stop()
        self._plan(jobs.wall(), jobs.wall())

    def _times(self, start: float, *, reverse: bool = False) -> Iterator[float]:
        try:
            from cronsim import CronSim, CronSimError  # noqa: PLC0415 - an extra
        except ImportError as error:
            msg = f"a schedule needs the library cronsim ({error}): pip install '.[cron]' in the clone"
            raise ImportError(msg) from error
        try:
            times = CronSim(self._cron, datetime.fromtimestamp(start, self._zone), reverse=reverse)
        except CronSimError as error:
            msg = f"{self._cron!r} is no cron line (minute hour day-of-month month day-of-week): {error}"
            raise ValueError(msg) from None
        return (each.timestamp() for each in times)

    def _plan(self, last: float, now: float) -> tuple[deque[float], float]:
        """The times that get a job now, and the next one."""
        # Going back only finds where to begin: what is due is decided forwards, also when an hour is repeated.
        start = min(islice(self._times(now, reverse=True), self._catch_up + 1), default=last)
        due: deque[float] = deque(maxlen=self._catch_up)
        for each in self._times(max(start, last)):
            if each > max(now, last):
                return due, each
            if each > last:
                due.append(each)
        return due, math.inf

    async def _put_due(self, tr: Transaction) -> float:
        await self._jobs.check_format(tr)
        stored, now = await tr.get(self._key), jobs.wall()
        last = now if stored is None else json.loads(stored)["last"]
        if last > now + CLOCK_S:
            log.warning("schedule %r has run %.0f s ahead of this clock: one of them is wrong", self.name, last - now)
        due, following = self._plan(last, now)
        for each in due:
            await self._jobs.put(tr, self._stored, each, delayed=False)
        if due or stored is None:
            self._jobs.mark_format(tr)
            tr.set(self._key, json.dumps({"last": max(due, default=last)}).encode())
        return following

    async def tick(self) -> float:
        """Put the jobs that are due now; returns the next due time, as `time.time` counts."""
        return await self._client.run(self._put_due)

    async def run(self) -> None:
        """Do `tick` at each due time, until `stop`. It outlasts any outage."""
        following = 0.0
        while not self._stop.is_set:
            if (left := following - jobs.wall()) > 0:
                await on_loop(self._stop.wait(min(left + 0.001, CLOCK_S)))
                continue
            try:
                following = await self.tick()
            except KvorumError as problem:
                if not is_transient(problem):
                    raise
                log.warning("schedule %r waits until the cluster answers: %s", self.name, problem)
                await on_loop(self._stop.wait(RETRY_S))

    def stop(self) -> None:
        """Have `run` return; for good, with this object. Any thread may call it, and so may a signal handler."""
        self._stop.set()


def _zone(given: str | tzinfo) -> tzinfo:
    if isinstance(given, tzinfo):
        return given
    if given == "UTC":
        return UTC
    from zoneinfo import ZoneInfo  # noqa: PLC0415 - few programs need it

    try:
        return ZoneInfo(given)
    except (KeyError, ValueError, OSError):
        msg = f"there is no time zone {given!r}: write it as 'Europe/Oslo'"
        raise ValueError(msg) from None
