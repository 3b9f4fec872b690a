"""What workers do beside their jobs: they line up delayed ones, run schedules, and clear up after the dead."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvorum_client import KvorumError, TooLargeError, WatchRange
from kvorum_client._calls.watch import on_demand
from kvorum_client._jobs import job_clock
from kvorum_client._jobs.job_clock import CLOCK_S
from kvorum_client.tasks._logging.drops import log_drops
from kvorum_client.tasks._logging.failures import log_failure
from kvorum_client.tasks._stored import joins, schema, steps
from kvorum_client.tasks._stored.stored_schedules import Runner
from kvorum_client.tasks._stored.survey import Survey
from kvorum_client.toolkit import WATCH_WAIT_S, monotonic

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from kvorum_client import KvorumClient, Transaction
    from kvorum_client.tasks._parent.crew import Crew
    from kvorum_client.tasks._stored.records import Record
    from kvorum_client.tasks._stored.schedules import Schedule
    from kvorum_client.tasks._stored.store import Store

SWEEP_S: Final = 3600.0
SWEEPS_APART_S: Final = 10.0
"""A sweep takes a dozen requests, so those of many queues take turns."""
DEPUTY_S: Final = 0.5
"""A worker does a chore so much later than the worker ahead, and finds nothing to do unless that one hangs."""

log: Final = logging.getLogger("kvorum")


class Chores:
    """Each chore is a transaction that says when it is due again; a watch brings that time forward."""

    def __init__(
        self, client: KvorumClient, store: Store, crew: Crew, queues: Sequence[str], schedules: list[Schedule] | None
    ) -> None:
        """With None for the declared ``schedules``, it runs no stored ones either."""
        self._indexes = () if schedules is None else (schema.DUE, schema.NUDGE)
        self._client, self._store, self._crew, self._queues = client, store, crew, queues
        for schedule in schedules or ():
            schedule.job(store)  # now, and not at its first due time
        self._chores: dict[tuple[str, str], Callable[[Transaction], Awaitable[float]]] = {("roll", ""): self._call_roll}
        self._chores["reap", ""] = self._reap
        self._chores |= {("delayed", queue): partial(self._promote, queue) for queue in queues}
        self._chores |= {("schedule", each.name): partial(each.tick, store) for each in schedules or ()}
        self._chores |= {("due", queue): Runner(store, queue).tick for queue in queues if self._indexes}
        self._chores["review", ""] = lambda tr: joins.review(store, tr, job_clock.wall())
        self._chores["survey", ""] = Survey(store).tick
        self._chores |= {("sweep", queue): partial(self._sweep, queue) for queue in queues}
        self._due = dict.fromkeys(self._chores, math.inf)
        """By the wall clock. All become due when the worker comes to the front of its crew."""
        self._late_s = math.inf
        """How long it leaves a chore to the workers ahead."""
        self._clock_offset = -math.inf
        self._changed = asyncio.Event()
        self._lapsed: list[Record] | None = None
        """The jobs that the latest try of `_reap` has charged."""
        self._suspects: deque[str] = deque()
        """Workers that may be dead. Each stays first until it is found alive or gone."""

    async def _call_roll(self, tr: Transaction) -> float:
        """Find the dead workers of which the watch has not told."""
        workers, known = await self._store.workers(tr), {*self._suspects}
        self._suspects += [each.id for each in workers if not each.alive and each.id not in known]
        self._bring_forward(("reap", ""), 0)
        return job_clock.wall() + CLOCK_S

    async def _reap(self, tr: Transaction) -> float:
        if self._suspects:
            self._lapsed = await steps.reap(self._store, tr, self._suspects[0])
            if self._lapsed is None:
                self._suspects.popleft()
        return 0 if self._suspects else math.inf

    async def _promote(self, queue: str, tr: Transaction) -> float:
        return await steps.promote(self._store, tr, queue, job_clock.wall())

    async def _sweep(self, queue: str, tr: Transaction) -> float:
        if await steps.sweep(self._store, tr, queue):
            return 0
        await self._store.recount(tr, queue)
        return job_clock.wall() + SWEEP_S

    def _bring_forward(self, name: tuple[str, str], due: float) -> None:
        if due < self._due.get(name, -math.inf):
            self._due[name] = due
            self._changed.set()

    async def _do(self, name: tuple[str, str]) -> float:
        async def chore(tr: Transaction) -> tuple[float, list[Record]]:
            return await self._chores[name](tr), self._store.dropped.pop(tr, [])

        try:
            due, dropped = await self._client.run(chore)
        except KvorumError as problem:
            if name[0] != "schedule" or not isinstance(problem, TooLargeError):
                raise
            log.error("this worker cannot run the schedule %r, and waits a minute: %s", name[1], problem)  # noqa: TRY400 - no fault of the code
            return job_clock.wall() + CLOCK_S
        except ValueError, LookupError, TypeError, AttributeError, ArithmeticError:
            log.exception(
                "the chore %r has met a value that it cannot read, and waits a minute", " ".join(name).strip()
            )
            return job_clock.wall() + CLOCK_S
        log_drops(dropped)
        for record in self._lapsed or ():
            log_failure(record, steps.LAPSED)
        return due

    def _make_all_due(self) -> None:
        for name in self._due:
            turn = self._queues.index(name[1]) if name[0] == "sweep" else 0
            self._bring_forward(name, job_clock.wall() + turn * SWEEPS_APART_S)

    async def step(self) -> None:
        """Do the chores that are due, then wait for the next."""
        before, self._clock_offset = self._clock_offset, job_clock.wall() - monotonic()
        if self._clock_offset < before - 1:  # the wall clock was set back
            self._make_all_due()
        for name in self._chores:
            if self._due[name] + self._late_s <= job_clock.wall():
                self._due[name], due = math.inf, job_clock.wall() + 1  # one that fails lets the others have their turn
                try:
                    due = await self._do(name)
                finally:
                    self._lapsed = None
                    self._bring_forward(name, due)
        self._changed.clear()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(min(min(self._due.values()) + self._late_s - job_clock.wall() + 0.001, CLOCK_S)):
                await self._changed.wait()

    async def listen(
        self, worker: str, doubt: Callable[[], None], check: Callable[[], None], wake: Callable[[], None]
    ) -> None:
        """
        Hear of this worker and its places; in front, also of delayed jobs, changed schedules and dead workers.

        ``check`` is called if a job of this worker was cancelled, ``doubt`` if it may not count as alive any more, and
        ``wake`` if its places may have changed.
        """
        version = await self._client.run(lambda tr: tr.get_read_version())
        doubt()
        self._late_s, read_at = math.inf, -math.inf
        watch = on_demand(self._client.watch(ranges=self._ranges(worker), from_version=version))
        with contextlib.closing(watch):
            while True:
                if monotonic() > read_at + CLOCK_S:  # the watch sees only the nearest places, and no lease
                    read_at = monotonic()
                    self._crew.forget()
                await self._crew.refresh()
                self._take_rank()
                wake()
                events, version = await watch.poll(self._ranges(worker), version, WATCH_WAIT_S)
                for event in events:
                    if event.type == "clear":
                        return
                    self._hear(event, worker, doubt, check)

    def _take_rank(self) -> None:
        place, before = self._crew.chores, self._late_s
        self._late_s = len(place.ahead) * DEPUTY_S if place.is_in_front else math.inf
        if self._late_s < before:
            self._changed.set()
            if before == math.inf:
                self._make_all_due()

    def _ranges(self, worker: str) -> list[WatchRange]:
        space = self._store.space
        if self._crew.chores.is_in_front:
            held = schema.microseconds(joins.NEVER)  # no chore lines these jobs up
            spans = [(schema.DELAYED.key(space, name), schema.DELAYED.key(space, name, held)) for name in self._queues]
            spans += [kind.range(space) for kind in (schema.WORKER, *self._indexes, schema.REVIEW)]
        else:
            spans = [(schema.WORKER.key(space, worker), schema.WORKER.range(space, worker)[1])]
        return [WatchRange(*span) for span in spans + self._crew.spans]

    def _hear(self, event: Any, worker: str, doubt: Callable[[], None], check: Callable[[], None]) -> None:
        key = self._store.parse(event.key)
        if key.kind is schema.PLACE:
            self._crew.hear(event)
        elif key.kind not in {schema.WORKER, schema.ALIVE, schema.CHECK}:
            if event.value is not None:
                self._hear_of(key)
        elif key.worker == worker and (event.value is None or key.kind is schema.CHECK):
            doubt() if event.value is None else check()
        elif key.kind is schema.ALIVE and event.value is None:
            self._suspects.append(key.worker)
            self._bring_forward(("reap", ""), job_clock.wall())
        else:
            self._hear_of(key)

    def _hear_of(self, key: schema.Key) -> None:
        """Bring forward the chore for which a key was written."""
        now = job_clock.wall()
        if key.kind is schema.DELAYED:
            self._bring_forward(("delayed", key.queue), max(key.time, now))
        elif key.kind is schema.DUE:  # soon in any case, because the writer's clock may be ahead
            self._bring_forward(("due", key.queue), min(max(key.time, now), now + 5))
        elif key.kind is schema.ALIVE:  # perhaps imported without its lease
            self._bring_forward(("roll", ""), now)
        elif key.kind is schema.NUDGE:
            self._bring_forward(("schedule", key.name), now)
        elif key.kind is schema.REVIEW and key.time == joins.NEVER:
            self._bring_forward(("survey", ""), now + 1)
        elif key.kind is schema.REVIEW:
            self._bring_forward(("review", ""), max(key.time, now))
