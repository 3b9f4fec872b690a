"""
Programs that put jobs and work on them; and replicas of one schedule.

Handlers raise, hang, outlive outages, and are taken for dead. No worker may end because of that, and no finished work
may be thrown away. The log says what became of each job: its effect must be there once.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
from typing import TYPE_CHECKING, Final
from unittest.mock import patch

from kvorum_client import KvorumError
from kvorum_client._jobs import job_clock
from kvorum_client.queues import jobs, taker
from kvorum_client.queues.aio import AsyncQueue
from kvorum_client.queues.schedule import AsyncSchedule
from kvorum_sim.programs.databases import CODEC, NEVER, SPACE, TIMEOUT_S, open_database, versions

if TYPE_CHECKING:
    from kvorum_client.database.aio import AsyncTransaction
    from kvorum_sim.model import Reference
    from kvorum_sim.world import World

JOB_TIMEOUTS_S: Final = (None, 2.0)
"""One for each worker."""
WORKERS: Final = len(JOB_TIMEOUTS_S)
REPLICAS: Final = 2
TTL_S: Final = 1.0
EVERY_S: Final = 3
EPOCH: Final = 1_800_000_000
DRAIN_S: Final = 40.0
OUTAGE_WAIT_S: Final = 2.0
DECLINED: Final = "declined in attempt "


class _Interrupt(BaseException):
    """Like the timeout of gevent."""


RAISED: Final = (KeyError, asyncio.CancelledError, _Interrupt)


class Workers:
    """One queue and one schedule in a history."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._chance = random.Random(f"{world.seed} jobs")
        self._ids = itertools.count()
        self._stopping = False
        self._stopped_at = 0.0
        self._producer = self._open("producer")
        self._workers = [self._open(f"worker {number}") for number in range(WORKERS)]
        self._replicas = [self._open(f"replica {number}") for number in range(REPLICAS)]
        self._schedules: list[AsyncSchedule] = []
        self._ticking: list[asyncio.Task[None]] = []
        self._accepted: set[int] = set()
        self._returned: dict[tuple[str, int], jobs.Job] = {}
        """By id and attempt: jobs whose handlers have run to their end."""
        self._ahead: set[tuple[str, int]] = set()
        self._wasted: list[jobs.Job] = []
        self._declined: set[tuple[str, int]] = set()
        """Attempts that are known to have failed together with a write."""

    def _open(self, place: str) -> AsyncQueue:
        return AsyncQueue(open_database(self._world, place), "jobs", attempts=1000, backoff=0.01, ttl=TTL_S)

    async def run(self) -> None:
        """Run all programs until `finish`."""
        with (
            patch.object(taker, "holder_name", lambda: "a simulated program"),
            patch.object(job_clock, "wall", lambda: EPOCH + self._world.now()),
            # A traceback holds the path of the clone, so a history would differ from one machine to the next.
            patch.object(jobs, "describe", lambda error: error if isinstance(error, str) else repr(error)),
            patch.object(job_clock, "new_id", lambda: f"{next(self._ids):08}"),
        ):
            cron = f"*/{EVERY_S} * * * * *"
            self._schedules = [AsyncSchedule(each, "due", cron, catch_up=100) for each in self._replicas]
            self._ticking = [asyncio.create_task(each.run()) for each in self._schedules]
            await asyncio.gather(self._produce(), *self._ticking, *map(self._work, range(WORKERS)))
        for queue in (self._producer, *self._workers, *self._replicas):
            await queue.db.close()

    async def _produce(self) -> None:
        numbers = itertools.count()
        while not self._stopping:
            batch = [*itertools.islice(numbers, self._chance.choice((1, 1, 5)))]

            async def order(tr: AsyncTransaction, batch: list[int] = batch) -> None:
                for number in batch:
                    tr.set(("order", number), True)
                    await self._producer.put(number, delay=self._chance.choice((0, 0, 0, 0.5)), tr=tr)

            with contextlib.suppress(KvorumError):
                await self._producer.db.run(order)
                self._accepted.update(batch)
            await asyncio.sleep(self._chance.uniform(0.3, 2.0))

    async def _work(self, number: int) -> None:
        world, queue, job_timeout = self._world, self._workers[number], JOB_TIMEOUTS_S[number]

        async def handle(tr: AsyncTransaction, job: jobs.Job) -> None:
            self._note_run(queue, job)
            luck = 1.0 if self._stopping else self._chance.random()
            if luck < 0.05:
                tr.set(("declined", job.id, job.attempt), True)
                await queue.fail(job, f"{DECLINED}{job.attempt}", tr=tr)
                return
            tr.set(("effect", round(job.due_at) if job.value == "due" else job.value), job.attempt)
            tr.increment("finished")
            if luck < 0.17:
                raise self._chance.choice(RAISED)(job.id)
            if luck < 0.25:  # it stands still for so long that others take it for dead
                await self._cut_off(f"worker {number}", self._chance.uniform(0.5, 3) * TTL_S)
            elif luck < 0.35 and job_timeout:
                await asyncio.Future()
            elif luck < 0.55 and not job_timeout:
                await self._meet_outage(outlive=luck < 0.35)
            self._returned.setdefault((job.id, job.attempt), job)

        try:
            await queue.work(handle, job_timeout=job_timeout)
        except (KvorumError, *RAISED) as problem:
            task = asyncio.current_task()
            if task is not None and task.cancelling():  # the history is over
                raise
            if not (self._stopping and isinstance(problem, KvorumError)):  # once stopped, it waits for no cluster
                world.violated(f"worker {number} gives up with {problem!r}")
        if not self._stopping:
            world.violated(f"worker {number} gives up")

    def _note_run(self, queue: AsyncQueue, job: jobs.Job) -> None:
        """The same `Job` comes again after a conflict. The attempt of one that was claimed ahead may not count."""
        is_ahead = queue._jobs.claim_of(job).record["ahead"]  # noqa: SLF001 - no program can tell
        first = self._returned.get((job.id, job.attempt), job)
        if first is not job and (job.id, job.attempt) not in self._ahead:
            self._wasted.append(job)
        if is_ahead:
            self._ahead.add((job.id, job.attempt))
        if job.error is not None and job.error.startswith(DECLINED):
            self._declined.add((job.id, int(job.error.removeprefix(DECLINED))))

    async def _meet_outage(self, *, outlive: bool) -> None:
        """Wait a while for the cluster to lose its leader; then perhaps until it has one again."""
        world = self._world
        end = world.now() + OUTAGE_WAIT_S
        while world.leader() is not None and world.now() < end:  # noqa: ASYNC110 - the world has no event for it
            await asyncio.sleep(0.05)
        while outlive and world.leader() is None:  # noqa: ASYNC110 - the same
            await asyncio.sleep(0.25)

    async def _cut_off(self, place: str, seconds: float) -> None:
        assert self._world.clients is not None
        sockets = self._world.clients.sockets
        for node_id in self._world.node_ids:
            sockets.cut(place, node_id)
        try:
            await asyncio.sleep(seconds)
        finally:
            for node_id in self._world.node_ids:
                sockets.heal(place, node_id)

    async def finish(self) -> None:
        """Check, after the last fault, that the queue becomes empty; then stop the workers."""
        self._stopping, self._stopped_at = True, self._world.now()
        for schedule in self._schedules:
            schedule.stop()
        await asyncio.wait(self._ticking)
        end, stats = self._world.now() + DRAIN_S, None
        while stats is None or any(stats[:4]):
            if self._world.now() > end:
                self._world.violated(f"jobs are left after {DRAIN_S} s without faults: {stats}")
            await asyncio.sleep(0.5)
            with contextlib.suppress(KvorumError):
                stats = await self._producer.stats()
        for worker in self._workers:
            worker.stop()

    def judge(self, reference: Reference) -> None:
        """Check that each order and each due time has had one effect, and nothing else has."""

        def written(part: str) -> list[int]:
            changes = reference.changes(*SPACE.range(part), 0, NEVER)
            return sorted(int(str((SPACE / part).unpack(key))) for _, key, _ in changes)

        orders, effects = written("order"), written("effect")
        if lost := self._accepted - {*orders}:
            self._world.violated(f"orders {lost} were acknowledged, and are not in the log")
        key = SPACE.pack((jobs.QUEUES, "jobs", "schedule", "due"))
        marks = [CODEC.decode(value or b"")["last"] for _, _, value in reference.changes(key, key + b"\x00", 0, NEVER)]
        first = int(marks[0] - (marks[0] - EPOCH) % EVERY_S) + EVERY_S
        due = [*range(first, int(marks[-1]) + 1, EVERY_S)]
        if marks[-1] < EPOCH + self._stopped_at - EVERY_S - 3 * TIMEOUT_S:
            self._world.violated(f"the schedule fell behind: its last due time is {marks[-1] - EPOCH} s")
        for what, expected in (("job", orders), ("due time", due)):
            for each in expected:
                if (count := effects.count(each)) != 1:
                    self._world.violated(f"{what} {each} took effect {count} times")
        if strangers := {*effects} - {*orders, *due}:
            self._world.violated(f"jobs {strangers} took effect, and were never put")
        if (finished := CODEC.decode(reference.final().get(SPACE.pack("finished")) or bytes(8))) != len(effects):
            self._world.violated(f"{len(effects)} jobs took effect, and their handlers have counted {finished}")
        for declined in sorted(self._declined):
            if len(versions(reference, ("declined", *declined))) != 1:
                self._world.violated(f"job and attempt {declined} failed without their writes")
        if self._wasted:
            self._world.violated(f"the work of {self._wasted} was thrown away, though their workers lived")
