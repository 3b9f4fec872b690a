"""
Workers of tasks that are killed, drained and cut off, while a producer enqueues jobs and cancels some.

No more jobs run at once than their limit allows. The log says what became of each job: one that was cancelled has no
effect, and any other has one.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final
from unittest.mock import patch

from kvorum_client import KvorumError
from kvorum_client._jobs import job_clock
from kvorum_client.database import AsyncTransaction  # noqa: TC001 - a task's signature
from kvorum_client.tasks import JobHandle, JobInfo, Tasks, current_job
from kvorum_client.tasks._attempt import running
from kvorum_client.tasks._parent import engine
from kvorum_client.tasks._stored import stored_schedules
from kvorum_client.tasks._stored.store import inline
from kvorum_sim.programs.databases import CODEC, NEVER, SPACE, open_database, versions
from kvorum_sim.programs.joins import Groups, Joins
from kvorum_sim.programs.schedules import ScheduleChanges
from kvorum_sim.programs.workers import DRAIN_S, EPOCH

if TYPE_CHECKING:
    from kvorum_sim.model import Reference
    from kvorum_sim.world import World

QUEUES: Final = (("a",), ("b",), ("a", "b"))
"""Of each worker. Those with different queues race for a slot, and not for a job."""
WORKERS: Final = len(QUEUES)
SLOTS: Final = 3
LIMIT: Final = 2
TTL_S: Final = 2.0
STOPPING_S: Final = 0.1
"""How long a task takes to stop."""


@dataclass(frozen=True, slots=True)
class Odds:
    """What a history of tasks draws from. Narrower ranges aim it at one situation."""

    tasks: tuple[str, ...] = ("free", "limited")
    batches: tuple[int, ...] = (1, 1, 8)
    """How many jobs are enqueued at once."""
    limited_s: tuple[float, ...] = (0, 0.1, 0.1, 3 * TTL_S)
    """How long a job with the limit works."""
    job_luck: tuple[float, float] = (0, 1)
    """Below 0.1 a job fails; below 0.2 it is cancelled as it ends; below 0.25 it is cancelled and works on."""
    strike_luck: tuple[float, float] = (0, 1)
    """Below 0.25 a worker is drained; below 0.5 it is killed; otherwise it is cut off."""
    cut_ttls: tuple[float, float] = (0.5, 2.5)
    """How long it is cut off, in units of `TTL_S`."""
    groups: Groups = field(default_factory=Groups)


class TaskWorkers:
    """The tasks of a history."""

    def __init__(self, world: World, *, revoking: bool, odds: Odds | None = None) -> None:
        self._world = world
        self._odds = odds or Odds()
        self._revoking = revoking
        """An operator who revokes a worker's lease frees its slots before that worker can know."""
        self._chance = random.Random(f"{world.seed} tasks")
        self._ids = itertools.count()
        self._stopping = False
        self._produced = asyncio.Event()
        self._joins = Joins(world, self._odds.groups)
        self._producer = self._open("producer")
        self._schedules = ScheduleChanges(world, self._producer)
        self._workers: dict[int, tuple[str, engine.Engine, asyncio.Task[None]]] = {}
        self._limited = 0
        """Jobs with the limit that run now."""
        self._too_many = ""
        self._accepted: set[str] = set()
        self._cancelled: set[str] = set()
        """Those for which `cancel` has returned True."""

    def _open(self, place: str) -> Tasks:
        app = Tasks(open_database(self._world, place))
        app.task(name="free", attempts=1000, backoff=0.01, keep=1)(self._free)
        app.task(name="limited", attempts=1000, backoff=0.01, keep=1, limit=LIMIT)(self._with_limit)
        self._joins.define(app)
        return app

    async def _free(self, tr: AsyncTransaction, number: int) -> int:
        job, luck = current_job(), 1.0 if self._stopping else self._chance.uniform(*self._odds.job_luck)
        assert job is not None
        tr.add(("effect", job.id))
        if luck < 0.1:
            raise KeyError(number)
        if luck < 0.2:  # its commit races with the news
            await self._cancel(self._producer.job(job.id))
        elif luck < 0.25:
            await self._cancel(self._producer.job(job.id))
            await asyncio.sleep(10 * DRAIN_S if job.id in self._cancelled else 0)
        return -number

    async def _with_limit(self, tr: AsyncTransaction, number: int) -> int:
        self._limited += 1
        if self._limited > LIMIT:  # raised here, it would only fail the job
            self._too_many = f"{self._limited} jobs ran at once at {self._world.now():.3f} s; their limit is {LIMIT}"
        try:
            await asyncio.sleep(0 if self._stopping else self._chance.choice(self._odds.limited_s))
            return await self._free(tr, number)
        except asyncio.CancelledError:
            await asyncio.sleep(STOPPING_S)
            raise
        finally:
            self._limited -= 1

    async def _cancel(self, job: JobHandle[Any]) -> None:
        with contextlib.suppress(KvorumError):
            if await job.acancel():
                self._cancelled.add(job.id)

    async def run(self) -> None:
        """Run all programs until `finish`."""
        # A traceback holds the path of the clone, so a history would differ from one machine to the next.
        with (
            patch.object(engine, "holder_name", lambda: "a simulated program"),
            patch.object(running, "describe", repr),
            patch.object(stored_schedules, "SKEW_S", 5.0),  # a history waits for the end of every TTL
            patch.object(job_clock, "wall", lambda: EPOCH + self._world.now()),
            patch.object(job_clock, "new_id", lambda: f"{next(self._ids):08}"),
        ):
            await asyncio.gather(self._produce(), *map(self._work, range(WORKERS)))
        await self._producer.connection.db.close()

    async def _produce(self) -> None:
        app, chance, numbers = self._producer, self._chance, itertools.count()

        async def order(tr: AsyncTransaction) -> list[JobHandle[Any]]:
            tasks = chance.choices([app.tasks[name] for name in self._odds.tasks], k=chance.choice(self._odds.batches))
            tasks = [task.using(queue=chance.choice("ab")) for task in tasks]
            return [await task.using(tr=tr, delay=chance.choice((0, 0, 0.5))).aenqueue(next(numbers)) for task in tasks]

        changing = asyncio.create_task(self._schedules.run(lambda: self._stopping))
        joining = asyncio.create_task(self._joins.produce(app, self._accepted, lambda: self._stopping))
        while not self._stopping:
            batch = []
            with contextlib.suppress(KvorumError):
                batch = await app.connection.db.run(order)
                self._accepted.update(job.id for job in batch)
            await asyncio.sleep(chance.uniform(0, 1.5))
            if batch and chance.random() < 0.5:
                await self._cancel(chance.choice(batch))
        try:
            await asyncio.gather(changing, joining)
        finally:
            self._produced.set()

    async def _work(self, number: int) -> None:
        for start in itertools.count():
            app = self._open(place := f"worker {number}.{start}")
            db = app.connection.db
            worker = engine.Engine(app, db, engine.LoopExecutor(app, db, SLOTS), queues=QUEUES[number], ttl=TTL_S)
            self._workers[number] = place, worker, (task := asyncio.create_task(worker.run()))
            await asyncio.wait((task,))
            if not task.cancelled() and task.exception() is not None:
                self._world.violated(f"{place} gives up with {task.exception()!r}")
            await db.close()
            if not self._workers:
                return

    async def strike(self) -> bool:
        """Kill or drain a worker, whose place another takes; or cut it off for a while."""
        assert self._world.clients is not None
        sockets, luck = self._world.clients.sockets, self._chance.uniform(*self._odds.strike_luck)
        await asyncio.sleep(self._chance.uniform(0, 2))
        workers = [*self._workers.values()]
        place, worker, task = self._chance.choice([each for each in workers if each[1].running] or workers)
        if luck < 0.25:
            worker.stop(self._chance.choice((0, 1)))
            return True
        for node_id in self._world.node_ids:
            sockets.cut(place, node_id)
        if luck < 0.5:
            task.cancel()
            await asyncio.wait((task,))
        else:
            await asyncio.sleep(self._chance.uniform(*self._odds.cut_ttls) * TTL_S)
        for node_id in self._world.node_ids:
            sockets.heal(place, node_id)
        return True

    async def finish(self) -> None:
        """Check, after the last fault, that all jobs end; then stop the workers."""
        self._stopping, end, stats = True, self._world.now() + DRAIN_S, None
        await self._produced.wait()
        while stats is None or any(stats) or any(worker.running for _, worker, _ in self._workers.values()):
            if self._world.now() > end:
                self._world.violated(f"jobs are left or still run after {DRAIN_S} s without faults: {stats}")
            await asyncio.sleep(0.5)
            with contextlib.suppress(KvorumError):
                stats = [count for name in "ab" for count in (await self._producer.queue(name).astats())[:4]]
        for name in "ab":  # a cancelled predecessor would outlast the history
            await self._producer.queue(name).apurge("cancelled")
        while self._workers:
            self._workers.popitem()[1][1].stop()

    def judge(self, reference: Reference) -> None:
        """Check each job's end, its effects and its result."""
        if self._too_many and not self._revoking:
            self._world.violated(self._too_many)
        self._schedules.judge(reference)
        self._joins.judge(reference)
        space = SPACE / "kvorum.tasks"
        ends = self._last_records(reference)
        if lost := self._accepted - ends.keys():
            self._world.violated(f"jobs {lost} were acknowledged, and are not in the log")
        self._judge_effects(reference, ends)
        if left := [key for key, value in reference.final().items() if value and key.startswith(space.pack("slot"))]:
            self._world.violated(f"the slots {left} were never given back")

    def _last_records(self, reference: Reference) -> dict[str, Any]:
        """A finished job never changes, except that a follower may mark a cancelled one."""
        space, ends = SPACE / "kvorum.tasks", dict[str, Any]()
        for _, _, stored in sorted(reference.changes(*space.range("job"), 0, NEVER)):
            if stored is not None:
                record = CODEC.decode(stored)
                before = ends.get(record["id"], {"state": None})
                is_marked = before != record == before | {"followed": True}
                if before["state"] == "done" or (before["state"] == "cancelled" and not is_marked):
                    self._world.violated(f"job {record['id']} was {before['state']}, and then {record['state']}")
                ends[record["id"]] = record
        return ends

    def _judge_effects(self, reference: Reference, ends: dict[str, Any]) -> None:
        for name, record in ends.items():
            state, effects = record["state"], len(versions(reference, ("effect", name)))
            effects += state == "done" and record["task"] == "plain part"  # it has no `tr`
            if (state, effects) not in {("cancelled", 0), ("done", 1)} or (name in self._cancelled and effects):
                self._world.violated(f"job {name} is {state}, and took effect {effects} times")
            info = JobInfo(record, CODEC, inline(record, "arguments"), inline(record, "result"))
            if state == "done" and info.result != -info.arguments[0][0]:
                self._world.violated(f"job {name} has a wrong result")
