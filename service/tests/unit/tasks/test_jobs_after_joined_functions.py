"""A job ends after the joined functions that its handler has left running."""

import asyncio

import pytest

import kvorum
from tests.unit.tasks.programs import Program, simulated


@kvorum.transactional
async def later(tr, function):
    await asyncio.sleep(0.5)
    return await function()


async def leave_running(tr, function):
    task = asyncio.create_task(later(tr, function))
    await asyncio.sleep(0)
    return task


@pytest.mark.parametrize(("ending", "done", "dead"), [("finish", 1, 0), ("fail", 0, 1)])
@simulated
async def test_queue_counts_a_job_once(site, ending, done, dead):
    """The function ends the job after the handler has returned."""

    async def handle(tr, job):
        await leave_running(
            tr, lambda: queue.finish(job, tr=tr) if ending == "finish" else queue.fail(job, "no", retry=False, tr=tr)
        )
        queue.stop()

    async with site.connect("shop") as db:
        queue = kvorum.AsyncQueue(db, "mail")
        await queue.put("hello")
        assert await queue.work(handle) == done
        stats = await queue.stats()
        assert (stats.done, stats.dead, stats.running) == (done, dead, 0)


@simulated
async def test_task_hands_on_to_a_follower_that_comes_late(site):
    """The function enqueues the follower after the task has returned."""
    program, enqueuing = await Program(site, "a").work(), []

    async def first(tr):
        follower = program.nap.using(tr=tr, after=[kvorum.current_job().id])
        enqueuing.append(await leave_running(tr, lambda: follower.aenqueue(0)))

    await (await program.app.task(first, name="first").aenqueue()).aresult(30)
    follower = await enqueuing[-1]
    await follower.aresult(30)
    assert (await follower.ainfo()).state == "done"
