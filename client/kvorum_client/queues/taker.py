"""One worker's way to its next job: its lease, its claims, and its wait while the queue is empty."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import os
import random
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvorum_client import WatchRange
from kvorum_client._base.cleaning_up import finish
from kvorum_client._base.outage import Outage
from kvorum_client._calls.watch import on_demand
from kvorum_client._jobs import job_clock
from kvorum_client._jobs.job_clock import CLOCK_S
from kvorum_client._jobs.rules import JobLostError
from kvorum_client.database import (
    ConflictError,
    HistoryGoneError,
    KeptLease,
    KvorumError,
    LeaseNotFoundError,
    ReadTimeoutError,
)
from kvorum_client.queues import jobs
from kvorum_client.toolkit import holder_name, monotonic, on_loop, sleep, the_loop

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum_client import KvorumClient, Transaction, Watch, WatchEvent
    from kvorum_client.recipes.stop import Stop

BATCH_MAX: Final = 32
"""Jobs that one commit claims, for a handler that is quick."""
AHEAD_S: Final = 0.5
"""A job that was claimed ahead goes back to the queue unless it begins within this time."""
WINDOW_MAX: Final = 256
"""How far behind the head of the queue a worker looks, to keep out of the way of others."""
PATIENCE_S_MAX: Final = 0.05
"""How long an idle worker that keeps losing the race for new jobs lets the others go first."""
TEND_S: Final = 1.0
"""How often a busy worker looks for dead workers and new delayed jobs. An idle one is told by its watch."""
LEAVE_S: Final = 2.0

log: Final = logging.getLogger("kvorum")


class Taker:
    """
    Takes jobs for one thread or task at a time.

    Claims have commits of their own: a lost race must not run a handler again. With ``ahead``, one claims several jobs.
    """

    def __init__(self, client: KvorumClient, stored: jobs.Jobs, ttl: float, stop: Stop, *, ahead: bool) -> None:
        self._client, self._jobs, self._ttl, self.stop = client, stored, ttl, stop
        self.process = os.getpid()
        self.loop = the_loop()
        self._lease: KeptLease | None = None
        self._longer: KeptLease | None = None
        """A second lease, while it runs a job whose last worker was taken for dead."""
        self._name = ""
        """Of the worker; each lease gets another."""
        self._signed = ""
        """The name under which it is stored as alive."""
        self._claims = 0
        self._random = random.Random(job_clock.new_id())
        self._for_work = ahead
        """It holds no job when it takes the next one; a caller of `take` may."""
        self._batch_max = BATCH_MAX if ahead else 1
        self._batch = 1
        self._claimed_at = -math.inf
        self._claim_version = 0
        self._spare: deque[tuple[bytes, jobs.Record]] = deque()
        """Claimed, not handed out. The loop may empty it while the caller's thread runs a handler."""
        self._spread = 1.0
        """Among how many batches at the head it picks one; this grows with conflicts."""
        self._patience_s = 0.0
        self._due = 0.0
        """By the wall clock: when to tend the queue."""
        self._tended_at = -math.inf
        self._looked = 0
        """The version at which the queue was last seen empty."""
        self._announced: WatchEvent | None = None
        """The job whose arrival ended the wait, unless others tend to be faster."""
        self._watch: Watch | None = None
        self._watched_at = -math.inf
        self._errands: set[asyncio.Task[None]] = set()

    @property
    def recent_claim(self) -> int | None:
        """The version of the latest claim, unless the cluster may have been replaced since, with all its versions."""
        return self._claim_version if monotonic() < self._claimed_at + 2 * AHEAD_S else None

    async def take(self, wait_s: float | None) -> jobs.Job | None:
        """The next job; None after that time, or once it is stopped. Until then, or for `work`, it outlasts outages."""
        end = math.inf if wait_s is None else monotonic() + wait_s
        outage = Outage(self._client, "a worker waits for the cluster: %s")
        give_up_at = end
        while not self.stop.is_set:
            try:
                if (job := await self._next()) is not None or monotonic() >= end:
                    return job
                await self._idle(end)
            except JobLostError, HistoryGoneError:
                pass
            except LeaseNotFoundError:
                await on_loop(self._end_lease())
            except KvorumError as problem:
                if self._for_work and self._has_reached_a_node(problem):
                    give_up_at = math.inf
                if not outage.waits_out(problem) or monotonic() >= give_up_at:
                    raise
                await sleep(outage.pause_s(problem))
        return None

    async def _idle(self, end: float) -> None:
        if self._signed != self._name:
            await self._client.run(self._show_up)
            self._signed = self._name
        await on_loop(self._wait(end))

    def _has_reached_a_node(self, problem: KvorumError) -> bool:
        """If none has ever answered or taken a request, the URL is more likely wrong than the cluster down."""
        has_answered = self._client.cluster_version is not None
        return has_answered or not problem.outcome_known or isinstance(problem, ReadTimeoutError)

    async def _next(self) -> jobs.Job | None:
        if monotonic() > self._claimed_at + AHEAD_S:  # before the timer does, if the process was paused
            self._return_spare(self._spare)
        while True:
            if not self._spare and not await self._claim():
                return None
            try:
                key, record = self._spare.popleft()
            except IndexError:  # the timer was faster
                continue
            try:
                return await self._jobs.load(self._client.transaction(), record, jobs.Claim(key, record, self))
            except BaseException:
                self.give_back([key])
                raise

    async def _tend(self) -> bool:
        """Do one step of what is due, if anything may be; returns whether there may be more."""
        if job_clock.wall() >= self._due or monotonic() > self._tended_at + TEND_S:
            idle = self._name if self._claims and self._for_work else None
            self._due = await self._client.run(partial(self._jobs.tend, idle=idle))
            self._tended_at = monotonic()
        return not self._due

    async def _claim(self) -> bool:
        """Fill `_spare`; False if no job waits."""
        quick = monotonic() < self._claimed_at + AHEAD_S / 2
        batch = min(self._batch * 2, self._batch_max) if quick else max(self._batch // 2, 1)
        while True:
            if self._longer is not None:
                await on_loop(self._prolong(None))
            if self._lease is None or self._lease.ended:
                await on_loop(self._begin_lease())
            more = await self._tend()
            if await self._claim_announced():
                return True
            tr, spread = self._client.transaction(), int(self._spread)
            found = await tr.snapshot.get_range(
                *self._jobs.space.range("waiting"), limit=min(batch * spread, WINDOW_MAX)
            )
            if found:
                size = min(batch, math.ceil(len(found) / spread))
                first = self._random.randrange(0, len(found), size)
                if await self._commit_claim(tr, found[first : first + size]):
                    return True
            elif not more:
                self._looked = await tr.get_read_version()
                return False

    async def _claim_announced(self) -> bool:
        """Spare an idle worker the read: the watch has shown what the key holds at that version."""
        event, self._announced = self._announced, None
        if event is None:
            return False
        tr = self._client.transaction()
        tr.set_read_version(event.version)
        return await self._commit_claim(tr, [(event.key, event.value)])

    def _sign(self, tr: Transaction) -> None:
        if self._lease is None:
            msg = "the worker has given its lease up"
            raise LeaseNotFoundError(msg)
        self._jobs.sign(tr, self._name, self._lease.id, holder_name())

    async def _show_up(self, tr: Transaction) -> None:
        """Count among the workers before its first job."""
        self._jobs.mark_format(tr)
        self._sign(tr)

    async def _commit_claim(self, tr: Transaction, chosen: list[Any]) -> bool:
        self._sign(tr)
        spare: deque[tuple[bytes, jobs.Record]] = deque()
        for place, stored in chosen:
            self._claims += 1
            key = self._jobs.space.pack(("running", self._name, self._claims))
            spare.append((key, self._jobs.claim(tr, place, stored, key, ahead=bool(spare))))
        if self._for_work and (ttl := max(jobs.lease_s(record, self._ttl) for _, record in spare)) > self._ttl:
            await on_loop(self._prolong(ttl))
            assert self._longer is not None
            self._jobs.prolong(tr, self._name, self._longer.id)
        try:
            self._claim_version = await tr.commit()
        except ConflictError:
            self._spread = min(self._spread * 2, WINDOW_MAX)
            self._patience_s = min(self._patience_s * 2 + PATIENCE_S_MAX / 16, PATIENCE_S_MAX)
            return False
        except BaseException as problem:
            if not (isinstance(problem, KvorumError) and problem.outcome_known):
                self._return_spare(spare)
            raise
        self._spread, self._patience_s = max(self._spread * 0.9, 1), 0
        self._signed = self._name
        self._spare, self._batch, self._claimed_at = spare, len(spare), monotonic()
        if len(spare) > 1:
            self.loop.call_soon_threadsafe(self.loop.call_later, AHEAD_S, self._return_spare, spare)
        return True

    def _return_spare(self, spare: deque[tuple[bytes, jobs.Record]]) -> None:
        keys = []
        with contextlib.suppress(IndexError):
            while True:
                keys.append(spare.pop()[0])
        if keys:
            self.give_back(keys)

    async def pause(self, seconds: float) -> bool:
        """Wait before a call is repeated; False if the worker is stopped."""
        await on_loop(self.stop.wait(seconds))
        return not self.stop.is_set

    async def persist(self, step: Callable[[Transaction], Awaitable[object]]) -> None:
        """Commit a step that does no harm if it is repeated, through any outage."""
        outage = Outage(self._client, "a worker waits for the cluster: %s")
        while True:
            try:
                await self._client.run(step)
            except KvorumError as problem:
                if self.stop.is_set or not outage.waits_out(problem):
                    raise
                await sleep(outage.pause_s(problem))
            else:
                self._due = 0  # it may have delayed a job
                return

    def give_back(self, keys: list[bytes]) -> None:
        """Undo claims in the background; it costs their jobs no attempt."""
        step = partial(self._jobs.give_back, worker=self._name, keys=keys)

        async def errand() -> None:
            try:
                await self.persist(step)
            except KvorumError:
                await self._end_lease()  # then others bring them back

        def begin() -> None:
            if self._lease is not None:
                self._errands.add(task := asyncio.create_task(errand()))
                task.add_done_callback(self._errands.discard)

        self.loop.call_soon_threadsafe(begin)

    async def _wait(self, end: float) -> None:
        """Wait until there may be something to do."""
        if self._watch is None or monotonic() > self._watched_at + TEND_S:  # what it missed since is not worth reading
            self._close_watch()
            ranges = [WatchRange(*self._jobs.space.range(part)) for part in ("waiting", "delayed", "worker")]
            self._watch = on_demand(self._client.watch(ranges=ranges, from_version=self._looked))
            self._due = 0
        else:
            until_due = self._due - job_clock.wall()
            left = min(end - monotonic(), until_due if until_due == math.inf else min(until_due + 0.001, CLOCK_S))
            try:
                await self.stop.wait(None if left == math.inf else left, partial(self._news, self._watch))
            except KvorumError:
                self._close_watch()
                raise
            self._tended_at = monotonic()
        self._watched_at = monotonic()

    async def _news(self, watch: Watch) -> None:
        waiting, delayed, worker = (self._jobs.space.pack(part) for part in ("waiting", "delayed", "worker"))
        async for event in watch:
            if event.value is not None and event.key.startswith(waiting):
                if event.version > self._looked:
                    if self._patience_s:
                        await asyncio.sleep(self._patience_s * self._random.uniform(0.5, 1))
                    else:
                        self._announced = event
                    return
            elif event.key.startswith(worker if event.value is None else delayed):
                if event.key == self._jobs.space.pack(("worker", self._name, "alive")):
                    self._signed = ""
                self._due = 0
                return

    def _close_watch(self) -> None:
        if self._watch is not None:
            self._watch.close()
            self._watch = None

    async def _begin_lease(self) -> None:
        self._lease, self._name = await KeptLease.grant(self._client, self._ttl), job_clock.new_id()

    async def _prolong(self, ttl: float | None) -> None:
        """Give up the second lease, and take one with this time instead."""
        longer, self._longer = self._longer, None
        if longer is not None:
            await asyncio.wait((longer.give_up(),), timeout=LEAVE_S)
        if ttl is not None:
            self._longer = await KeptLease.grant(self._client, ttl)

    async def _end_lease(self) -> None:
        held, self._lease, self._longer = (self._lease, self._longer), None, None
        if ending := [lease.give_up() for lease in held if lease is not None]:
            await asyncio.wait(ending, timeout=LEAVE_S)

    async def close(self, *, died: bool = False) -> None:
        """Put back what it holds, on the loop. If the cluster does not answer soon, the end of the lease does that."""
        await finish(asyncio.create_task(self._close(died=died)))

    async def _close(self, *, died: bool) -> None:
        self._close_watch()
        self._spare.clear()
        try:
            if self._claims or self._signed:
                with contextlib.suppress(KvorumError, TimeoutError):
                    async with asyncio.timeout(LEAVE_S):
                        await self._client.run(partial(self._jobs.dismiss, worker=self._name, died=died))
        finally:
            for errand in self._errands:
                errand.cancel()
            await self._end_lease()

    def __del__(self) -> None:
        """Nobody has its queue or one of its jobs any more, so nobody can finish them: let the lease run out."""
        if self._lease is not None and self.process == os.getpid() and not self.loop.is_closed():
            self.loop.call_soon_threadsafe(self._lease.stop)  # no task: the loop may end next
