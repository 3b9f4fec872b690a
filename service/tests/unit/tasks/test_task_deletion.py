"""Deleting one finished job."""

from __future__ import annotations

import asyncio

import pytest

import kvorum
from kvorum_client.tasks._stored import joins
from kvorum_client.tasks.eager import EagerWorker
from tests.unit.tasks import programs
from tests.unit.tasks.programs import simulated
from tests.unit.tasks.workflows import Program

clock = programs.clock


async def traces(program, job):
    """The stored pairs that name a job, but for reviews, which workers clear away."""
    pairs = await program.db.client.get_range()
    return [pair for pair in pairs if job.id.encode() in pair.key + pair.value and b"review" not in pair.key]


@pytest.mark.parametrize("state", ["done", "dead", "cancelled"])
def test_blocking_delete_leaves_nothing_of_a_job(state, monkeypatch):
    """Not its large arguments and result, its progress or its key; and it joins a transaction."""
    monkeypatch.undo()  # the virtual clock
    with kvorum.connect("memory:") as db:
        app = kvorum.Tasks(db)

        @app.task(attempts=1)
        def echo(text):
            kvorum.report_progress("secret")
            return text if state == "done" else 1 / 0

        job = echo.using(key="k").enqueue("secret" * 20_000)
        job.cancel() if state == "cancelled" else EagerWorker().run(app)
        assert job.info().state == state

        def undone(tr):
            assert job.delete()
            tr.cancel()

        db.run(undone)
        assert [job.delete(), job.delete(), app.queue().jobs(state), app.queue().stats().dead] == [True, False, [], 0]
        assert {key[1] for key in db.keys("kvorum.tasks")} <= {"count", "format", "probe"}
        with pytest.raises(kvorum.JobNotFoundError):
            job.result()


@pytest.mark.slow
@simulated
async def test_running_job_is_deleted_only_after_its_cancellation(site):
    """Its end does not bring it back, and the next job keeps the key."""
    program = await Program(site, "a").work()
    job = await program.nap.using(key="k").aenqueue(1, 2)
    await site.until(lambda: program.begun)
    with pytest.raises(ValueError, match="is running"):
        await job.adelete()
    await job.acancel()
    second = await program.nap.using(key="k", delay=60).aenqueue(2)
    assert await job.adelete()
    await asyncio.sleep(5)
    assert (await traces(program, job), await program.effects()) == ([], {})
    assert (await program.nap.using(key="k").aenqueue(3)).id == second.id


@pytest.mark.slow
@pytest.mark.parametrize("is_joined", [False, True])
@simulated
async def test_followers_that_were_not_told_yet_get_the_result(site, monkeypatch, is_joined):
    """One commit tells only some of them."""
    monkeypatch.setattr(joins, "FOLLOWERS", 1)
    program = Program(site, "a")
    first = await program.plain.aenqueue(7)
    followers = [await program.gather.using(after=[first], queue="later").aenqueue() for _ in range(7)]
    with monkeypatch.context() as patch:
        patch.setattr(joins, "review", lambda *_: asyncio.sleep(0, joins.NEVER))
        await program.work(queues=["default"])
        await first.aresult(10)
        assert "delayed" in [(await job.ainfo()).state for job in followers]
        assert await (program.db.run(lambda _: first.adelete()) if is_joined else first.adelete())
    await Program(site, "b").work(queues=["later"])
    assert [await job.aresult(10) for job in followers] == [[7]] * 7


@simulated
async def test_follower_takes_its_copies_along_and_its_own_followers_are_cancelled(site):
    """They hear of the cancellation, and not that the job is gone."""
    program = await Program(site, "a").work()
    done, delayed = await program.plain.aenqueue(7), await program.plain.using(delay=600).aenqueue(8)
    await done.aresult(10)
    follower = await program.gather.using(after=[done, delayed]).aenqueue()
    last = await program.gather.using(after=[follower]).aenqueue()

    async def both(_):
        await follower.acancel()
        await follower.adelete()

    await program.db.run(both)
    assert (await last.ainfo()).state == "cancelled"
    assert await last.adelete()
    assert await traces(program, follower) == []


@simulated
async def test_cancelled_job_stays_while_it_keeps_two_jobs_of_a_key_apart(site):
    """The last of a line can go at once."""
    program = Program(site, "a")
    store, run = program.app.store, program.db.client.run
    first = await program.plain.using(key="k").aenqueue(1)
    fields = await run(lambda tr: store.record(tr, first.id))
    ids = [first.id]
    for _ in range(3):
        ids.append(await run(lambda tr: store.put(tr, fields | {"id": "", "behind": ids[-1]}, b"[[1],{}]")))
    _, second, _, last = map(program.app.job, ids)
    await last.acancel()
    assert await last.adelete()
    await second.acancel()
    with pytest.raises(ValueError, match=f"behind job {first.id}"):
        await second.adelete()
    await first.acancel()
    assert await second.adelete()
