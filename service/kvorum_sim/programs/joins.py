"""
Jobs that wait for others, and jobs that expire, among those of `kvorum_sim.programs.tasks`.

The log must show that each follower was released once, by the commit that left it nothing to wait for.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from kvorum_client import KvorumError
from kvorum_client._jobs import job_clock
from kvorum_client.database import AsyncTransaction  # noqa: TC001 - a task's signature
from kvorum_client.tasks import current_job
from kvorum_sim.programs.databases import CODEC, NEVER, SPACE

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum_client.tasks import JobHandle, Tasks
    from kvorum_sim.model import Reference
    from kvorum_sim.world import World


@dataclass(frozen=True, slots=True)
class Groups:
    """What the groups of a history are drawn from."""

    sizes: tuple[int, ...] = (1, 3, 4)
    expiries_s: tuple[float | None, ...] = (None,) * 8 + (0.1, 1)
    pauses_s: tuple[float, ...] = (0, 0.1, 1, 2)
    beat_s: float = 0.0
    """If set, jobs end only at multiples of this time, and so together."""


class Joins:
    """The followers of a history. Like the other jobs, each has one effect and returns its number negated."""

    def __init__(self, world: World, groups: Groups) -> None:
        self._world = world
        self._groups = groups
        self._chance = random.Random(f"{world.seed} joins")
        self._begun: set[str] = set()
        self._wrong: list[str] = []
        """Raised in a task, a finding would only fail the job."""

    def define(self, app: Tasks) -> None:
        """Give a program the tasks: one that ends in its own commit, and one that its worker ends."""
        app.task(name="part", attempts=1000, backoff=0.01, keep=1)(self._part)
        app.task(name="plain part", attempts=1000, backoff=0.01, keep=1)(self._plain_part)

    async def _plain_part(self, number: int, expected: list[int]) -> int:
        job = current_job()
        assert job is not None
        if job.results != expected:
            self._wrong.append(f"job {job.id} got the results {job.results}, not {expected}")
        if job.attempts == 1 and job.id not in self._begun and job_clock.wall() > (job.expires_at or job_clock.wall()):
            self._wrong.append(f"job {job.id} began after it had expired")
        self._begun.add(job.id)
        beat_s = self._groups.beat_s
        await asyncio.sleep(-self._world.now() % beat_s if beat_s else 0.2 * (number % 2))
        return -number

    async def _part(self, tr: AsyncTransaction, number: int, expected: list[int]) -> int:
        job = current_job()
        assert job is not None
        tr.add(("effect", job.id))
        return await self._plain_part(number, expected)

    async def produce(self, app: Tasks, accepted: set[str], is_over: Callable[[], bool]) -> None:
        """Enqueue groups, each of which waits for the one before it; some jobs have little time to begin."""
        chance, before = self._chance, list[tuple["JobHandle[Any]", int]]()

        async def group(tr: AsyncTransaction) -> list[tuple[JobHandle[Any], int]]:
            made, after, expected = [], [job for job, _ in before], [-number for _, number in before]
            for number in range(chance.choice(self._groups.sizes)):
                task = app.tasks[chance.choice(("part", "plain part"))].using(tr=tr, queue=chance.choice("ab"))
                task = task.using(after=after, expires=chance.choice(self._groups.expiries_s))
                made.append((await task.aenqueue(number, expected), number))
            return made

        while not is_over():
            made = []
            with contextlib.suppress(KvorumError):
                made = await app.connection.db.run(group)
            accepted.update(job.id for job, _ in made)
            before = made if chance.random() < 0.7 else []
            await asyncio.sleep(chance.choice(self._groups.pauses_s))

    def judge(self, reference: Reference) -> None:
        """Check each release, and each job that has expired."""
        done, releases, first, last = dict[str, int](), dict[str, list[int]](), dict[str, int](), dict[str, Any]()
        for version, _, stored in sorted(reference.changes(*(SPACE / "kvorum.tasks").range("job"), 0, NEVER)):
            if stored is not None:
                name = (record := CODEC.decode(stored))["id"]
                if "after" in record and "held" not in record and "held" in last.get(name, {"held": 0}):
                    releases.setdefault(name, []).append(version)
                if record["state"] == "done":
                    done[name] = version
                first.setdefault(name, version)
                last[name] = record
        for name, record in last.items():
            if "after" in record and (name in releases or record["state"] != "cancelled"):
                due = max(first[name], *(done.get(each, NEVER) for each in record["after"]))
                if releases.get(name) != [due]:
                    self._wrong.append(f"job {name} was released at {releases.get(name)}, and not once at {due}")
            is_expired = record["state"] == "cancelled" and "expired" in record.get("error", "")
            if is_expired and (record["attempts"] or record["finished"] < record["expires"]):
                self._wrong.append(f"job {name} has expired, although it had begun or had time left")
        if self._wrong:
            self._world.violated(self._wrong[0])
