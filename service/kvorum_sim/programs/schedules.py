"""
A program that sets, pauses and deletes stored schedules, while the workers of `tasks` fire them and are killed.

The log says what each job was made from: the schedule as it stood before that commit, at a due time without a job.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
from typing import TYPE_CHECKING, Any, Final

from kvorum_client import KvorumError
from kvorum_client._jobs import job_clock
from kvorum_client.tasks import ScheduleNotFoundError, Tasks
from kvorum_sim.programs.databases import CODEC, NEVER, SPACE
from kvorum_sim.programs.workers import DRAIN_S

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum_sim.model import Reference
    from kvorum_sim.world import World

NAMES: Final = ("first", "second")
INTERVALS_S: Final = (1, 2, 3)
"""They share due times, so a change could give one of these a second job."""


class ScheduleChanges:
    """The stored schedules of a history. Their jobs may overlap, so no key hides a second one."""

    def __init__(self, world: World, app: Tasks) -> None:
        self._world, self._app = world, app
        self._chance = random.Random(f"{world.seed} schedules")

    async def run(self, is_stopping: Callable[[], bool]) -> None:
        """Change them until the faults end. Then the workers must catch up, and the schedules are deleted."""
        app, chance, numbers = self._app, self._chance, itertools.count()
        while not is_stopping():
            name, luck, number = chance.choice(NAMES), chance.random(), next(numbers)
            with contextlib.suppress(KvorumError, ScheduleNotFoundError):
                if luck < 0.1:
                    await app.adelete_schedule(name)
                elif luck < 0.4:
                    await (app.apause_schedule if luck < 0.2 else app.aresume_schedule)(name)
                else:
                    meta = {"schedule": name, "number": number}
                    task = app.tasks["free"].using(queue=chance.choice("ab"), meta=meta)
                    await app.aset_schedule(name, task, every=chance.choice(INTERVALS_S), args=[number], overlap=True)
            await asyncio.sleep(chance.uniform(0, 2))
        stopped_at = job_clock.wall()
        while job_clock.wall() < stopped_at + DRAIN_S / 2:
            with contextlib.suppress(KvorumError):
                if all((each.next_at or stopped_at) >= stopped_at for each in await app.alist_schedules()):
                    for name in NAMES:
                        await app.adelete_schedule(name)
                    return
            await asyncio.sleep(0.5)
        self._world.violated("a stored schedule stays late without faults")

    def judge(self, reference: Reference) -> None:
        """Check each job of a schedule against the schedule's state before that job's commit."""
        space, seen, latest = SPACE / "kvorum.tasks", set[str](), dict[str, float]()
        states = sorted(reference.changes(*space.range("stored"), 0, NEVER), key=lambda change: change[0])
        for version, _, stored in sorted(
            reference.changes(*space.range("job"), 0, NEVER), key=lambda change: change[0]
        ):
            job: dict[str, Any] = CODEC.decode(stored or b"{}")
            if (name := job.get("meta", {}).get("schedule")) is None or job["id"] in seen:
                continue
            seen.add(job["id"])
            before = [value for at, key, value in states if at < version and key == space.pack(("stored", name))]
            state = CODEC.decode(before[-1] or b"{}")
            if not state or "paused" in state or state["call"]["fields"]["meta"] != job["meta"]:
                self._world.violated(f"job {job['id']} is of a schedule that was changed, paused or deleted before")
            if (due := (job["enqueued"] + 1e-6) // state["rule"][0] * state["rule"][0]) <= latest.get(name, 0):
                self._world.violated(f"the due time {due} of the schedule {name} has got a second job")
            latest[name] = due
