"""An expired job counts as cancelled, whether or not a worker has looked."""

from __future__ import annotations

import asyncio
import re

import pytest

import kvorum
from kvorum_client.tasks._stored import schema
from kvorum_client.tasks._stored.store import number
from tests.unit.tasks import programs
from tests.unit.tasks.programs import DAY, simulated
from tests.unit.tasks.workflows import Program

clock, sent = programs.clock, programs.sent


@pytest.mark.slow
@simulated
async def test_expired_job_is_cancelled_without_a_worker(site):
    """Its handle ends, its key is free, and a retry requeues it."""
    program = Program(site, "a", expires=1)
    retried, cancelled, keyed = [await program.plain.using(key=each).aenqueue(each) for each in ("retried", "c", "k")]
    with pytest.raises(kvorum.JobFailedError, match="expired"):
        await keyed.aresult(5)

    assert (await keyed.ainfo()).state == "cancelled"
    assert not await cancelled.acancel()
    assert await retried.aretry()
    fresh = await program.plain.using(key="k", expires=60).aenqueue("fresh")
    await program.work()
    assert await fresh.aresult(5) == "fresh"
    assert program.begun == ["retried", "fresh"]


@pytest.mark.slow
@pytest.mark.parametrize(("expires", "state"), [(None, "done"), (60, "done"), (2, "cancelled")])
@simulated
async def test_holder_of_a_key_lasts_as_long_as_the_job_that_it_keeps_out(site, expires, state):
    """A request just before the holder's expiry is not lost."""
    program = Program(site, "a")
    holder = await program.plain.using(key="k", expires=1).aenqueue(1)
    assert (await program.plain.using(key="k", expires=expires).aenqueue(1)).id == holder.id
    await asyncio.sleep(3)
    await program.work()
    await asyncio.sleep(1)

    assert [job.id for job in await program.queue.ajobs(state)] == [holder.id]


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.parametrize("expiring", ["low", "high"])
@simulated
async def test_lanes_keep_the_order_of_priorities(site, expiring):
    """The worker claims further ahead with each quick job, also while it reads."""
    program = Program(site, "a")
    for name, priority, count in (("low", -1, 30), ("high", 1, 200)):
        task = program.nap.using(priority=priority, expires=DAY if name == expiring else None)
        await program.fill([name] * count, task)
    await program.work(slots=8)
    await site.until(lambda: "low" in program.begun, 60)

    assert program.begun.index("low") == 200


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.parametrize("limit", [None, 1])
@simulated
async def test_expired_backlog_takes_few_commits_and_leaves_a_trace(site, sent, caplog, limit):
    """The log and the queue's total have each job once."""
    program = Program(site, "a", limit=limit)
    await program.fill(range(450), program.plain.using(expires=0.1))
    fresh = await program.plain.using(expires=DAY).aenqueue("fresh")
    await asyncio.sleep(1)
    sent.clear()
    await program.work()

    assert await fresh.aresult(10) == "fresh"
    await asyncio.sleep(1)
    assert sent["atomicCommit"] <= 15
    assert sum(int(each or 1) for each in re.findall(r"(\d+) jobs of plain expired|it expired", caplog.text)) == 450
    assert number(await program.db.client.get(schema.COUNT.key(program.app.store.space, "default", "expired"))) == 450


@pytest.mark.slow
@pytest.mark.parametrize(("expires", "state"), [(None, "done"), (60, "done"), (1, "cancelled")])
@simulated
async def test_running_holder_lasts_as_long_after_a_deploy(site, expires, state):
    """It keeps a job out during its first attempt, and then counts as not begun."""
    program = await Program(site, "a").work()
    holder = await program.plain.using(key="k", expires=2).aenqueue(1, 10)
    await asyncio.sleep(3)
    assert (await program.plain.using(key="k", rerun=False, expires=expires).aenqueue(1)).id == holder.id
    program.engine.stop(2)
    await program.running
    await Program(site, "b").work()
    await asyncio.sleep(12)

    assert (await holder.ainfo()).state == state


@pytest.mark.slow
@simulated
async def test_waiter_hears_of_a_job_that_the_last_worker_puts_back_expired(site):
    """No worker is left to cancel the job."""
    program = await Program(site, "a").work()
    job = await program.plain.using(expires=2).aenqueue(1, 60)
    await site.until(lambda: program.begun)
    program.engine.stop(5)

    with pytest.raises(kvorum.JobFailedError, match="expired"):
        await job.aresult(30)


@simulated
async def test_expired_jobs_hide_no_urgent_job_with_a_limit(site):
    """A worker usually looks only at as many jobs of such a task as the limit has room for."""
    program = Program(site, "a")
    limited = program.app.task(name="limited", limit=1, priority=1)(program._plain)
    await program.fill(range(5), limited.using(expires=0.1))
    await limited.using(expires=DAY).aenqueue("urgent")
    minor = await program.plain.aenqueue("minor")
    await asyncio.sleep(1)
    await program.work()
    await minor.aresult(10)

    assert program.begun == ["urgent", "minor"]
