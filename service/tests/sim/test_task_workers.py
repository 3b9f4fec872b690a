"""Histories of tasks: cancellations and limits hold while workers and nodes fail, and the checks can fail."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import re
from typing import NamedTuple
from unittest.mock import patch

import pytest

from kvorum_client import KvorumError
from kvorum_sim.calls import Violation
from kvorum_sim.model import Reference
from kvorum_sim.programs.databases import CODEC, NEVER, SPACE
from kvorum_sim.programs.joins import Groups
from kvorum_sim.programs.tasks import TTL_S, Odds, TaskWorkers
from kvorum_sim.restarts import is_upgraded
from kvorum_sim.scenario import examine
from kvorum_sim.seeded_bugs.tasks import BUGS
from kvorum_sim.world import World


class Aim(NamedTuple):
    """A history of tasks alone, in which the situation that a bug needs is the rule."""

    finding: str
    odds: Odds
    strikes: int = 0


AIMS = {
    "cancelled job commits": Aim(
        r"was cancelled, and then done|jobs are left", Odds(tasks=("free",), batches=(4,), job_luck=(0.1, 0.2))
    ),
    "cancelled job runs on": Aim(
        r"still run|jobs ran at once", Odds(tasks=("limited",), batches=(4,), limited_s=(0,), job_luck=(0.2, 0.25))
    ),
    "two claims take the last slot": Aim(
        r"jobs ran at once", Odds(tasks=("limited",), batches=(8,), limited_s=(0.1,), job_luck=(1, 1))
    ),
    "limited job outlives its lease": Aim(
        r"jobs ran at once",
        Odds(
            tasks=("limited",),
            batches=(3,),
            limited_s=(4 * TTL_S,),
            job_luck=(1, 1),
            strike_luck=(1, 1),
            cut_ttls=(2, 2),
            groups=Groups(pauses_s=(3,)),
        ),
        strikes=1,
    ),
    "last two ends miss each other": Aim(
        r"was released at",
        Odds(tasks=("free",), batches=(1,), groups=Groups(sizes=(2,), expiries_s=(None,), pauses_s=(0.1,), beat_s=1)),
    ),
}
"""Most seeds show the bug."""
SEEDS = range(4)
SYNC_S = 0.03
"""Slow commits overlap, so the workers race."""


class Reruns(TaskWorkers):
    """Beside the other jobs, transactions make changes and enqueue under one key; some of those jobs are cancelled."""

    rerun = None

    def _open(self, place):
        app = super()._open(place)

        @app.task(name="index", queue="a", attempts=1000, backoff=0.01, keep=1)
        async def index(tr, number):
            await asyncio.sleep(0.3)
            return await self._free(tr, number)

        return app

    async def _produce(self):
        self.changes = []
        await asyncio.gather(super()._produce(), self._change())

    async def _change(self):
        async def change(tr):
            tr.add("changes")
            index = self._producer.tasks["index"].using(tr=tr, key=7, rerun=self.rerun)
            return await index.using(delay=self._chance.choice((0, 0, 0.2))).aenqueue(1), tr.client

        while not self._stopping:
            with contextlib.suppress(KvorumError):
                job, tr = await self._producer.connection.db.run(change)
                self.changes.append((job.id, tr.committed_version))
                if self._chance.random() < 0.1:
                    await self._cancel(job)
            await asyncio.sleep(self._chance.uniform(0, 0.2))

    def judge(self, reference):
        super().judge(reference)
        states, claimed, commits = {}, {}, {}
        for version, _, stored in reference.changes(*(SPACE / "kvorum.tasks").range("job"), 0, NEVER):
            if stored is not None and (job := CODEC.decode(stored))["task"] == "index":
                commits.setdefault(version, []).append(job)
        for version, jobs in sorted(commits.items()):
            claimed |= {job["id"]: version for job in jobs if job["state"] == "running" != states.get(job["id"])}
            states |= {job["id"]: job["state"] for job in jobs}
            now = [*states.values()]
            if now.count("running") + now.count("waiting") > 1 or now.count("running") + now.count("delayed") > 2:
                self._world.violated(f"jobs of one key are {now} at version {version}")
        for job_id, version in self.changes:
            if states[job_id] == "done" and claimed[job_id] < version:
                self._world.violated(f"the change of version {version} got no run")


def violation(seed: int, aim: Aim, kind: type[TaskWorkers] = TaskWorkers) -> str:
    """What the checks say of an aimed history; empty if all is well."""
    world = World(seed, edge=True)
    for node_id in world.node_ids:
        world.disk(node_id).log.sync_delay_s = SYNC_S

    async def direct(workers: TaskWorkers) -> None:
        await asyncio.sleep(2)
        for _ in range(aim.strikes):
            await workers.strike()
        await workers.finish()

    async def story() -> None:
        world.start_all()
        await world.until(lambda: is_upgraded(world), within_s=5, what="the newest cluster version")
        workers = kind(world, revoking=False, odds=aim.odds)
        await asyncio.gather(workers.run(), direct(workers))
        workers.judge(Reference(world.records))

    try:
        with patch.object(logging.getLogger("kvorum"), "handle", lambda _: None):
            world.run(story())
    except Violation as found:
        return str(found)
    return ""


@pytest.mark.extended
def test_tasks_keep_their_promises_and_a_seed_decides_the_history():
    """See the verdict for the replay command."""
    verdict, again = (examine(0, ("killed worker", "downtime", "torn reply"), short=True) for _ in range(2))
    assert verdict.verdict == "counted", f"{verdict.reason}\nreplay with: {verdict.replay}"
    assert verdict.trace == again.trace


@pytest.mark.extended
@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.name)
def test_bug_of_tasks_is_noticed(bug):
    """A history that is aimed at the bug shows it, and says what is wrong. Without the bug it is clean."""
    aim = AIMS[bug.name]
    with bug.seeded():
        seed = next((seed for seed in SEEDS if re.search(aim.finding, violation(seed, aim))), None)

    assert seed is not None
    assert violation(seed, aim) == ""


@pytest.mark.extended
def test_each_change_gets_a_run_unless_rerun_is_off(monkeypatch):
    """While workers are struck, and jobs fail and are cancelled."""
    aim = Aim("got no run", Odds(tasks=("free",), batches=(1,), groups=Groups(pauses_s=(3,))), strikes=3)
    assert violation(0, aim, Reruns) == ""
    monkeypatch.setattr(Reruns, "rerun", False)
    assert any(aim.finding in violation(seed, aim._replace(strikes=0), Reruns) for seed in SEEDS)
