"""The run times of tasks, in virtual time."""

from __future__ import annotations

import asyncio
from functools import partial

import pytest

from kvorum_client.tasks.inspection import Inspection
from tests.unit.tasks import programs
from tests.unit.tasks.programs import Program, simulated

clock = programs.clock


@pytest.mark.slow
@simulated
async def test_run_time_leaves_out_the_wait_of_a_job_that_was_claimed_ahead(site):
    """With and without ``tr``."""
    program = Program(site, "a")

    @program.app.task(name="plain")
    async def plain(seconds):
        await asyncio.sleep(seconds)

    handles = [*await program.fill([0.01] * 39 + [0.21], plain), *await program.fill(range(4), seconds=0.05)]
    await program.work()
    for job in handles:
        await job.aresult(60)
    infos = [await job.ainfo() for job in handles]
    assert any(info._record["ahead"] for info in infos)
    assert [round(info.run_s, 3) for info in infos] == [0.01] * 39 + [0.21] + [0.05] * 4
    inspection = Inspection(program.db.space, program.db.codec)
    assert await program.db.client.run(partial(inspection.totals, queue="default")) == {
        "plain": {"done": 40, "cancelled": 0, "failures": 0, "mean_s": 0.015, "longest_s": 0.21},
        "nap": {"done": 4, "cancelled": 0, "failures": 0, "mean_s": 0.05, "longest_s": None},
    }
