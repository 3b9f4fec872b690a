"""Jobs that take too long, and what finishing a quick one costs."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

import kvorum
from kvorum_client._jobs import job_clock
from kvorum_client._transactions.reader import Reader
from tests.support.limits import _patient_client  # noqa: F401 - a fixture
from tests.unit.database.queues import Clock, count, drain, fill, queue_of
from tests.unit.database.simulation import simulated


@pytest.fixture
def clock(monkeypatch):
    monkeypatch.setattr(job_clock, "wall", Clock())


@pytest.mark.slow
@pytest.mark.usefixtures("clock")
@simulated
async def test_handler_is_cancelled_after_the_job_timeout(site):
    """Each time costs one attempt, also if it ignores that; it writes nothing, and jobs in time are not touched."""
    queue, ran = queue_of(site, "a", attempts=2, backoff=0), []
    await fill(queue, ["hangs", "stubborn", "in time"])

    async def handler(tr, job):
        await count(tr, job)
        began = job_clock.wall()
        try:
            with contextlib.suppress(*[asyncio.CancelledError] * (job.value == "stubborn")):
                await asyncio.sleep(1.9 if job.value == "in time" else 60)
        finally:
            ran.append(round(job_clock.wall() - began, 1))

    assert await queue.work(handler, idle=1, job_timeout=2) == 1
    assert sorted(ran) == [1.9, 2, 2, 2, 2]
    letters = await queue.dead()
    assert [(job.value, job.attempt) for job in letters] == [("hangs", 2), ("stubborn", 2)]
    assert all(job.error.endswith("job_timeout of 2 s") for job in letters)
    assert [pair async for pair in queue.db.items("effect")] == [(("effect", "in time"), 1)]


def test_job_of_a_stuck_thread_goes_to_another_worker(caplog):
    """While its handler still runs; what that writes afterwards is refused."""
    with kvorum.connect("memory:") as db, kvorum.Queue(db, "q", backoff=0) as queue:
        queue.put(1)

        def stuck(tr, job):
            tr.set("by", "the first")
            again = queue.take(30)
            db.run(lambda other: (other.set("by", [again.attempt, again.error]), queue.finish(again, tr=other)))

        assert queue.work(stuck, idle=0, job_timeout=0.05) == 0
        attempt, error = db.get("by")
        assert (attempt, queue.stats()[:5]) == (2, (0, 0, 0, 0, 1))
        assert "JobLostError" in error
        assert [record.exc_info[0] for record in caplog.records] == [kvorum.JobLostError]
        for wrong in (0, -1, "5"):
            with pytest.raises(kvorum.InvalidRequestError, match="job_timeout must be"):
                queue.work(stuck, job_timeout=wrong)


@pytest.mark.slow
@pytest.mark.usefixtures("clock")
@simulated
async def test_quick_job_costs_no_read(site, monkeypatch):
    """Only the claims read."""
    queue, reads, ask = queue_of(site, "a"), [], Reader.ask
    await fill(queue, range(200))
    monkeypatch.setattr(Reader, "ask", lambda tr, method, *rest: reads.append(method) or ask(tr, method, *rest))
    assert len(await drain(queue)) == 200
    assert 0 < len(reads) < 50


@pytest.mark.usefixtures("clock")
@simulated
async def test_quick_job_that_was_lost_writes_nothing(site):
    """Its lease is revoked, and another worker finishes it, right after the claim."""
    first, second, runs = queue_of(site, "a"), queue_of(site, "b"), []
    await first.put(1)

    async def overtaken(tr, job):
        runs.append(job.attempt)
        await count(tr, job)
        (lease,) = await second.db.client.list_leases()
        await second.db.client.revoke_lease(lease.lease_id)
        assert await second.work(count, idle=0) == 1

    assert await first.work(overtaken, idle=0) == 0
    assert (runs, await first.db.get(("effect", 1)), (await first.stats()).done) == ([1], 1, 1)
