"""What every worker does beside its jobs: it lines up delayed ones, runs schedules, and clears up after the dead."""

from __future__ import annotations

import asyncio
import contextlib
import math
from functools import partial
from typing import TYPE_CHECKING, Final

from kvorum_client import WatchRange
from kvorum_client.recipes import jobs
from kvorum_client.recipes.taker import CLOCK_S
from kvorum_client.tasks._logging.failures import log_failure
from kvorum_client.tasks._stored import joins, schema, steps
from kvorum_client.tasks._stored.stored_schedules import Runner

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from kvorum_client import KvorumClient, Transaction
    from kvorum_client.tasks._stored.records import Record
    from kvorum_client.tasks._stored.schedules import Schedule
    from kvorum_client.tasks._stored.store import Store

SWEEP_S: Final = 3600.0
SWEEPS_APART_S: Final = 10.0
"""A sweep takes a dozen requests, so those of many queues take turns."""


class Chores:
    """Each chore is a transaction that says when it is due again; a watch brings that time forward."""

    def __init__(
        self, client: KvorumClient, store: Store, queues: Sequence[str], schedules: list[Schedule] | None
    ) -> None:
        """With None for the declared ``schedules``, it runs no stored ones either."""
        self._indexes = () if schedules is None else (schema.DUE, schema.NUDGE)
        self._client, self._store, self._queues = client, store, queues
        for schedule in schedules or ():
            schedule.job(store)  # now, and not at its first due time
        self._chores: dict[tuple[str, str], Callable[[Transaction], Awaitable[float]]] = {("reap", ""): self._reap}
        self._chores |= {("delayed", queue): partial(self._promote, queue) for queue in queues}
        self._chores |= {("schedule", each.name): partial(each.tick, store) for each in schedules or ()}
        self._chores |= {("due", queue): Runner(store, queue).tick for queue in queues if self._indexes}
        self._chores["review", ""] = lambda tr: joins.review(store, tr, jobs.wall())
        self._chores |= {("sweep", queue): partial(self._sweep, queue) for queue in queues}
        self._due = dict.fromkeys(self._chores, math.inf)
        """By the wall clock. Each start of `listen` makes all due."""
        self._changed = asyncio.Event()
        self._lapsed: list[Record] | None = None
        """The jobs that the latest try of `_reap` has charged."""

    async def _reap(self, tr: Transaction) -> float:
        self._lapsed = await steps.reap(self._store, tr)
        return jobs.wall() + CLOCK_S if self._lapsed is None else 0

    async def _promote(self, queue: str, tr: Transaction) -> float:
        return await steps.promote(self._store, tr, queue, jobs.wall())

    async def _sweep(self, queue: str, tr: Transaction) -> float:
        if await steps.sweep(self._store, tr, queue):
            return 0
        await self._store.recount(tr, queue)
        return jobs.wall() + SWEEP_S

    def _bring_forward(self, name: tuple[str, str], due: float) -> None:
        if due < self._due.get(name, -math.inf):
            self._due[name] = due
            self._changed.set()

    async def step(self) -> None:
        """Do the chores that are due, then wait for the next."""
        for name, chore in self._chores.items():
            if self._due[name] <= jobs.wall():
                self._due[name], due = math.inf, jobs.wall() + 1  # one that fails lets the others have their turn
                try:
                    due = await self._client.run(chore)
                    for record in self._lapsed or ():
                        log_failure(record, steps.LAPSED)
                finally:
                    self._lapsed = None
                    self._bring_forward(name, due)
        self._changed.clear()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(min(min(self._due.values()) - jobs.wall() + 0.001, CLOCK_S)):
                await self._changed.wait()

    async def listen(self, worker: str, doubt: Callable[[], None], check: Callable[[], None]) -> None:
        """
        Hear of delayed jobs, changed schedules and dead workers.

        ``check`` is called if a job of this worker was cancelled, and ``doubt`` if it may not count as alive any more.
        """
        store = self._store
        spans = [schema.DELAYED.range(store.space, queue) for queue in self._queues]
        spans += [kind.range(store.space) for kind in (schema.WORKER, *self._indexes, schema.REVIEW)]
        async with self._client.watch(ranges=[WatchRange(*span) for span in spans]) as watch:
            doubt()
            for name in self._due:
                turn = self._queues.index(name[1]) if name[0] == "sweep" else 0
                self._bring_forward(name, jobs.wall() + turn * SWEEPS_APART_S)
            async for event in watch:
                if event.type == "clear":
                    return
                key = store.parse(event.key)
                if key.kind not in {schema.WORKER, schema.ALIVE, schema.CHECK}:
                    if event.value is not None:
                        self._hear_of(key)
                elif key.worker == worker and (event.value is None or key.kind is schema.CHECK):
                    doubt() if event.value is None else check()
                elif key.kind is schema.ALIVE:  # deleted, or perhaps imported without its lease
                    self._bring_forward(("reap", ""), 0)

    def _hear_of(self, key: schema.Key) -> None:
        """Bring forward the chore for which a key was written."""
        if key.kind is schema.DELAYED:
            self._bring_forward(("delayed", key.queue), key.time)
        elif key.kind is schema.DUE:
            self._bring_forward(("due", key.queue), key.time)
        elif key.kind is schema.NUDGE:
            self._bring_forward(("schedule", key.name), 0)
        elif key.kind is schema.REVIEW:
            self._bring_forward(("review", ""), key.time)
