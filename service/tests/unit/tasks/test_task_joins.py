"""Jobs that wait for others, and jobs that expire, on three simulated nodes."""

from __future__ import annotations

import asyncio
import functools
from datetime import UTC, datetime

import pytest

import kvorum
from kvorum_client import Observer
from kvorum_client._jobs import job_clock
from kvorum_client.tasks.eager import EagerWorker
from tests.unit.database import simulation
from tests.unit.tasks import programs
from tests.unit.tasks.programs import DAY, simulated
from tests.unit.tasks.workflows import Program

clock = programs.clock


async def states(jobs):
    return [(await job.ainfo()).state for job in jobs]


@pytest.mark.slow
@pytest.mark.parametrize("task", ["plain", "nap"])
@pytest.mark.parametrize("state", ["waiting", "delayed", "running", "running for long", "same commit"])
@simulated
async def test_last_end_and_release_are_one_commit(site, task, state):
    """A predecessor that runs already is not run again."""
    program = Program(site, "a", keep=1)
    task = getattr(program, task)
    if state == "same commit":

        async def both(tr):
            first = await task.using(tr=tr).aenqueue(7)
            return first, await program.gather.using(tr=tr, after=[first]).aenqueue()

        first, last = await program.db.run(both)
    else:
        first = await task.using(delay=2 * (state == "delayed")).aenqueue(7, 5 if "long" in state else 0.8)
        if "running" in state:
            await program.work()
            await site.until(lambda: program.begun)
        last = await program.gather.using(after=[first.id]).aenqueue()
    info = await last.ainfo()
    assert (info.state, info.after, info.due_at) == ("delayed", [first.id], info.enqueued_at)
    assert not await last.aretry()
    async with program.commits() as commits:
        if program.running is None:
            await program.work()
        assert await last.aresult(30) == [7]
    assert program.begun == [7, "gather"]
    assert commits[first.id, "done"] == commits[last.id, "waiting"]


@simulated
async def test_task_enqueues_its_own_follower(site):
    """The follower and the end of its predecessor are one commit."""
    program = Program(site, "a")

    async def first(tr):
        return (await program.gather.using(tr=tr, after=[kvorum.current_job().id]).aenqueue()).id

    job = await program.app.task(first).aenqueue()
    async with program.commits() as commits:
        await program.work()
        last = program.app.job(await job.aresult(30))
        assert await last.aresult(30) == [last.id]
    assert commits[job.id, "done"] == commits[last.id, "waiting"]


@pytest.mark.extended
@simulated
async def test_thousand_predecessors_on_busy_workers(site):
    """The follower comes while they end, and few tasks with ``tr`` run twice. Nothing of the join is left."""
    workers = [Program(site, name) for name in "abcd"]
    program = workers[0]
    jobs = await program.fill(range(500), program.plain) + await program.fill(range(500, 1000))
    for each in workers:
        await each.work(slots=10)
    last = await program.gather.using(after=reversed(jobs)).aenqueue()
    assert (await program.queue.astats()).waiting
    assert await last.aresult(120) == [*reversed(range(1000))]
    begun = [value for each in workers for value in each.begun]
    assert (begun.count("gather"), len(begun) < 1100) == (1, True)
    await asyncio.sleep(30)
    assert not await program.parts() & {"join", "follower", "review"}


@pytest.mark.slow
@simulated
async def test_last_predecessors_end_at_one_moment(site):
    """Three workers race, and the last commit releases the follower once."""
    workers = [await Program(site, name).work(queues=[name]) for name in "abc"]
    program = workers[0]
    for task in (program.plain, program.nap):
        at = job_clock.wall() + 2
        jobs = [await task.using(queue=name, at=at).aenqueue(name) for name in "abc"]
        last = await program.gather.using(queue="a", after=jobs).aenqueue()
        async with program.commits() as commits:
            assert await last.aresult(30) == [*"abc"]
        assert max([commits[job.id, "done"] for job in jobs]) == commits[last.id, "waiting"]
    assert program.begun.count("gather") == 2


@pytest.mark.slow
@simulated
async def test_results_outlast_keep_up_to_their_limit(site):
    """Above the limit only a follower that reads them fails."""
    program = await Program(site, "a", keep=1).work(slots=2)
    done = await program.plain.aenqueue("x" * 5000)
    await done.aresult(30)
    slow = await program.plain.aenqueue("slow", 10)
    last = await program.gather.using(after=[slow, done, slow], delay=20).aenqueue()
    assert await last.aresult(60) == ["slow", "x" * 5000, "slow"]
    assert (await last.ainfo()).started_at >= (await last.ainfo()).enqueued_at + 20
    with pytest.raises(kvorum.JobNotFoundError, match="to wait for"):
        await program.gather.using(after=[done]).aenqueue()
    large = [await program.plain.aenqueue("x" * 5000, 1)] * 1000
    reader, other = [
        await program.gather.using(after=large).aenqueue(),
        await program.plain.using(after=large).aenqueue(1),
    ]
    assert await other.aresult(30) == 1
    with pytest.raises(kvorum.JobFailedError, match="may have 4194 bytes"):
        await reader.aresult(30)


@pytest.mark.slow
@simulated
async def test_more_followers_than_fit_a_commit(site):
    """A review releases the rest, each once."""
    program = Program(site, "a")
    first = await program.plain.aenqueue("first")
    jobs = await program.fill(range(250), program.plain.using(after=[first]))
    await program.work(slots=50)
    assert [await job.aresult(60) for job in jobs] == [*range(250)]
    assert len(program.begun) == 251


@pytest.mark.slow
@simulated
async def test_dead_predecessor_fails_a_chain_and_retries_mend_it(site):
    """No follower's task is called until its predecessor is done."""
    program = Program(site, "a", attempts=2)
    jobs = await program.chain(await program.plain.aenqueue("bad"), 15)
    await program.work()
    with pytest.raises(kvorum.JobFailedError, match=f"waited for job {jobs[-2].id}, which is a dead letter"):
        await jobs[-1].aresult(60)
    assert (program.begun, {*await states(jobs)}) == (["bad", "bad"], {"dead"})
    assert not await jobs[1].aretry()
    program.is_mended = True
    assert all([await job.aretry() for job in jobs])
    assert await jobs[-1].aresult(60) == "link"
    assert program.begun[2:] == ["bad"] + ["link"] * 15


@pytest.mark.slow
@pytest.mark.parametrize("end", ["cancel", "expire", "purge"])
@simulated
async def test_predecessor_that_never_runs_ends_a_chain(site, end):
    """Its queue has no worker, and still no follower is left waiting."""
    program = Program(site, "a")
    first = await program.plain.using(queue="idle", expires=8 if end == "expire" else None).aenqueue(0)
    jobs = await program.chain(first, 15)
    await program.work()
    if end != "expire":
        await (first.acancel() if end == "cancel" else program.app.queue("idle").apurge())
    with pytest.raises(kvorum.JobFailedError, match=f"waited for job {jobs[-2].id}"):
        await jobs[-1].aresult(60)
    assert (program.begun, {*await states(jobs[1:])}) == ([], {"dead" if end == "purge" else "cancelled"})
    assert (await program.queue.astats()).delayed == 0


@pytest.mark.slow
@simulated
async def test_cancelled_follower_waits_again_after_a_retry_and_a_purged_one_leaves_nothing(site):
    """A result that came while it was cancelled is kept for it."""
    program = await Program(site, "a", keep=1).work(slots=2)
    jobs = [await program.plain.aenqueue(seconds, seconds) for seconds in (2, 20)]
    last = await program.gather.using(after=jobs).aenqueue()
    assert await last.acancel()
    await asyncio.sleep(10)
    assert await last.aretry()
    assert await last.aresult(30) == [2, 20]
    await program.gather.using(after=[await program.plain.using(delay=DAY).aenqueue(0)], queue="idle").aenqueue()
    assert await program.app.queue("idle").apurge() == 1
    await asyncio.sleep(30)
    assert not await program.parts() & {"join", "follower", "review"}


@pytest.mark.slow
@simulated
async def test_cancellation_reaches_followers_although_no_worker_runs_within_keep(site):
    """They would find their predecessor gone, and become dead letters."""
    program = Program(site, "a", keep=1)
    first = await program.plain.aenqueue(1)
    last = await program.gather.using(after=[first]).aenqueue()
    assert await first.acancel()
    await asyncio.sleep(30)
    await program.work()
    with pytest.raises(kvorum.JobFailedError, match="which was cancelled"):
        await last.aresult(30)


@pytest.mark.slow
@simulated
async def test_expired_job_never_begins_until_it_is_retried(site):
    """A job that has begun keeps all its attempts."""
    program = await Program(site, "a", expires=3, backoff=10, attempts=2).work()
    begun = await program.plain.aenqueue("bad")
    await program.plain.aenqueue("slow", 20)
    late = await program.plain.using(key="k").aenqueue("late")
    past = await program.plain.using(expires=datetime.fromtimestamp(1, UTC)).aenqueue("past")
    for job in (late, past):
        with pytest.raises(kvorum.JobFailedError, match="was cancelled: it expired before it began"):
            await job.aresult(5)
    assert await late.aretry()
    assert await late.aresult(60) == "late"
    with pytest.raises(kvorum.JobFailedError, match="KeyError"):
        await begun.aresult(60)
    assert sorted(program.begun) == ["bad", "bad", "late", "slow"]


@pytest.mark.slow
@simulated
async def test_job_that_expires_after_its_claim_does_not_begin(site):
    """Its child may be slow to start."""
    program = Program(site, "a")
    job = await program.plain.using(expires=3).aenqueue(1)
    await program.queue.apause()
    await program.work()
    run = program.engine._executor.run

    async def slowly(claim):
        await asyncio.sleep(5)
        return await run(claim)

    program.engine._executor.run = slowly
    await program.queue.aresume()
    with pytest.raises(kvorum.JobFailedError, match="expired"):
        await job.aresult(30)
    assert ((await job.ainfo()).worker, program.begun) == (program.engine.id, [])


@pytest.mark.slow
@simulated
async def test_limit_holds_for_jobs_that_expire(site):
    """They have a lane of their own, which a free slot must wake too."""
    workers = [await Program(site, name, limit=1, expires=DAY).work(slots=3) for name in "ab"]
    jobs = await workers[0].fill(range(4), seconds=2)
    while {*await states(jobs)} != {"done"}:
        assert sum(len(each.inside) for each in workers) <= 1


def counted(monkeypatch):
    """The methods that the next programs call."""
    methods = []

    class Counter(Observer):
        def call_begun(self, method, family):
            methods.append(method)

    monkeypatch.setattr(simulation, "KvorumClient", functools.partial(simulation.KvorumClient, observer=Counter()))
    return methods


@pytest.mark.parametrize("task", ["plain", "nap"])
@simulated
async def test_plain_job_takes_three_requests(site, task, monkeypatch):
    """One each to enqueue, claim and end it, beside the watches."""
    methods = counted(monkeypatch)
    program = await Program(site, "a").work(ttl=600)
    await (await program.plain.aenqueue(0)).aresult(30)
    await asyncio.sleep(0.2)
    methods.clear()
    await getattr(program, task).aenqueue(1)
    await asyncio.sleep(0.4)
    assert program.begun == [0, 1]
    assert [each for each in methods if "watch" not in each.lower()] == ["atomicCommit"] * 3


@simulated
async def test_link_of_a_chain_takes_three_commits_and_four_reads(site, monkeypatch):
    """Its enqueue reads the predecessor, its claim the result, and its end the links and the follower."""
    methods = counted(monkeypatch)
    program = await Program(site, "a").work(ttl=600)
    await (await program.plain.aenqueue(0)).aresult(30)
    first = await program.plain.aenqueue("first", 1)
    await asyncio.sleep(0.2)
    methods.clear()
    jobs = await program.chain(first, 10)
    assert [each for each in methods if each != "watch"] == ["getMany", "atomicCommit"] * 10
    await asyncio.sleep(0.2)
    methods.clear()
    await asyncio.sleep(1.5)
    link = ["getKeys", "getMany", "atomicCommit", "snapshotGetRange", "atomicCommit"]
    assert [each for each in methods if each != "watch"] == ["getMany", *link * 10, "atomicCommit"]
    assert methods.count("watch") <= 12
    assert await jobs[-1].aresult(0) == "link"


def test_joins_work_in_tests_and_bad_input_stores_nothing(monkeypatch):
    """The worker of `kvorum_tasks` keeps the order, and passes a cancellation on."""
    monkeypatch.undo()  # the simulated clock
    with kvorum.connect("memory:") as db:
        app = kvorum.Tasks(db)
        echo = app.task(name="echo")(lambda value: value)
        total = app.task(name="total")(lambda: sum(kvorum.current_job().results))
        for options in (
            *({"after": bad} for bad in ("id", app.job("id"), [1], [None], [""], [echo], ["id"] * 1001)),
            *({"expires": bad} for bad in (0, -1, float("nan"), "soon", datetime(2030, 1, 1))),  # noqa: DTZ001
        ):
            with pytest.raises((TypeError, ValueError), match=r"after|expires|wait for"):
                total.using(**options).enqueue()
        with pytest.raises(kvorum.JobNotFoundError):
            total.using(after=["unknown"], key=1).enqueue()
        with pytest.raises(ValueError, match="not for a schedule"):
            app.schedule("nightly", total.using(after=["id"]), every=60)
        assert not [*db.keys("kvorum.tasks")]
        job = total.using(after=[echo.using(delay=60).enqueue(n) for n in (1, 2)]).enqueue()
        empty, dropped = total.using(after=[]).enqueue(), echo.enqueue(0)
        orphan = total.using(after=[dropped]).enqueue()
        dropped.cancel()
        EagerWorker().run(app)
        assert (job.result(0), empty.result(0), orphan.info().state) == (3, 0, "cancelled")
