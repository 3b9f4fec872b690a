"""Joins, expiry, hooks and schedules where they meet each other, and keys, purges and large results."""

from __future__ import annotations

import asyncio
import contextvars
import functools
from datetime import UTC, datetime

import pytest

import kvorum
from kvorum_client import Observer
from kvorum_client.tasks.eager import EagerWorker
from tests.unit.database import simulation
from tests.unit.tasks import programs
from tests.unit.tasks.programs import DAY, simulated
from tests.unit.tasks.workflows import Program

clock = programs.clock


@pytest.fixture
def app(monkeypatch):
    monkeypatch.undo()  # the simulated clock
    with kvorum.connect("memory:") as db:
        yield kvorum.Tasks(db)


def hear(app):
    heard = []

    async def hook(job):
        heard.append((job.id, job.state))

    app.on_failure(hook, name="hook")
    return heard


@pytest.mark.slow
@simulated
async def test_hook_hears_of_an_expired_job_although_the_line_outlasts_its_keep(site):
    """The hook's job stands behind a slow one."""
    program = Program(site, "a", keep=1)
    heard = hear(program.app)
    await program.plain.aenqueue("slow", 20)
    job = await program.plain.using(expires=3).aenqueue(0)
    await program.work()
    await asyncio.sleep(30)
    assert heard == [(job.id, "cancelled")]


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.parametrize("cause", ["expires", "cancelled before", "cancelled later"])
@simulated
async def test_hook_hears_of_a_job_that_another_program_enqueues_and_cancels(site, cause):
    """The other program has only the task's name, and a worker of its own queue."""
    owner, other = Program(site, "a"), Program(site, "b")
    heard, task = hear(owner.app), owner.app.task(name="own")(owner._plain)
    await owner.work()
    await owner.plain.aenqueue("slow", 10)
    await other.work(queues=["other"])
    first = await other.plain.using(delay=DAY).aenqueue(0)
    if cause == "cancelled before":
        await first.acancel()
    options = {"expires": 2} if cause == "expires" else {"after": [first]}
    site.cut("a")
    job = await other.app.named(task.name).using(**options).aenqueue(1)
    await first.acancel()
    with pytest.raises(kvorum.JobFailedError):
        await job.aresult(5)
    site.cut("a", "heal")
    await asyncio.sleep(30)
    assert heard == [(job.id, "cancelled")]


@pytest.mark.extended
@pytest.mark.parametrize("size", [2000, 100_000])
@simulated
async def test_follower_reads_large_results_together(site, size, monkeypatch):
    """Sixty take a few requests, and the error names the first that is too large."""
    methods = []

    class Counter(Observer):
        def call_begun(self, method, family):
            methods.append(method)

    monkeypatch.setattr(simulation, "KvorumClient", functools.partial(simulation.KvorumClient, observer=Counter()))
    program = Program(site, "a")

    async def make():
        return "x" * size

    task = program.app.task(make, name="make")
    await program.work(slots=20)
    jobs = [await task.aenqueue() for _ in range(60)]
    for job in jobs:
        await job.aresult(60)
    await program.queue.apause()
    methods.clear()
    last = await program.gather.using(after=jobs).aenqueue()
    assert 0 < len(methods) < 15
    await program.queue.aresume()
    if size == 2000:
        assert await last.aresult(60) == ["x" * size] * 60
    else:
        with pytest.raises(kvorum.JobFailedError, match=f"that of job {jobs[0].id} has more"):
            await last.aresult(60)


def test_retry_forgets_why_kvorum_cancelled_a_job(app):
    """A later cancel by hand does not look like an expiry."""
    task = app.task(name="echo")(lambda: 1)
    job = task.using(expires=datetime.fromtimestamp(1, UTC)).enqueue()
    EagerWorker().run(app)
    assert job.retry()
    assert job.info().error is None
    job.cancel()
    with pytest.raises(kvorum.JobFailedError, match=r"was cancelled$"):
        job.result(0)


def test_cancelled_follower_keeps_the_errors_of_its_attempts(app):
    """The reason for its cancellation is no failed attempt."""
    first = app.task(name="bad", attempts=1)(lambda: 1 / 0).enqueue()
    last = app.task(name="last")(lambda: 1).using(after=[first]).enqueue()
    EagerWorker().run(app)
    errors = last.info().errors
    assert all([first.retry(), last.retry(), first.cancel()])
    EagerWorker().run(app)
    assert (last.info().state, [each[:2] for each in last.info().errors]) == ("cancelled", [errors[0][:2]])
    assert "dead letter" in last.info().errors[0].error


@pytest.mark.parametrize("call", ["schedule", "set_schedule"])
def test_schedule_whose_jobs_would_all_expire_is_refused(app, call):
    """Such a schedule would never run its task."""
    task = app.task(name="echo", expires=60)(lambda: 1)
    for options in ({"expires": datetime(2030, 1, 1, tzinfo=UTC)}, {"delay": 60}, {"delay": 9, "expires": 5}):
        with pytest.raises(ValueError, match="expire"):
            getattr(app, call)("never", task.using(**options), every=60)
    assert not app.schedules
    assert not [*app.db.keys("kvorum.tasks")]


def test_context_and_hooks_follow_a_failing_chain(app):
    """Each hook runs once, with the context of its own job."""
    request, seen = contextvars.ContextVar("request"), []
    app.carry(request)
    app.on_failure(lambda job: seen.append((job.id, request.get())), name="hook")
    task, jobs = app.task(name="bad", attempts=2)(lambda: 1 / 0), []
    for number in range(3):
        request.set(number)
        jobs.append(task.using(after=jobs[-1:], key=number).enqueue())
    request.set("worker")
    EagerWorker().run(app)
    assert sorted(seen) == sorted((job.id, number) for number, job in enumerate(jobs))


@pytest.mark.slow
@simulated
async def test_successor_waits_for_its_caller_and_its_predecessor(site):
    """It has the key of its caller, which ends last."""
    program = await Program(site, "a").work(slots=3)
    made = []

    async def again(number):
        program.begun.append(number)
        if number == 0:
            slow = await program.plain.aenqueue("slow", 5)
            made.append(await task.using(key="k", after=[slow]).aenqueue(1))
            await asyncio.sleep(10)
            program.begun.append("end")
        return kvorum.current_job().results

    task = program.app.task(again, name="again", limit=2)
    await (await task.using(key="k").aenqueue(0)).aresult(30)
    assert (await made[0].aresult(30), program.begun) == (["slow"], [0, "slow", "end", 1])


def test_name_that_no_worker_could_set_aside_or_that_hides_a_hook_is_refused(app):
    """The error comes before any job is stored."""
    for name in ("x" * 20_000, "\ud800"):
        with pytest.raises(ValueError, match=r"1000 bytes|surrogates"):
            app.named(name)
    hear(app)
    with pytest.raises(ValueError, match="another name"):
        app.task(name="hook")(lambda: 1)


@pytest.mark.slow
@simulated
async def test_purge_at_the_quota_frees_copies_of_results_and_ends_followers_afterwards(site):
    """Workers can write no review at the quota, so the purge clears up."""
    program = await Program(site, "a").work()
    done, never = await program.plain.aenqueue("x" * 5000), await program.plain.using(queue="idle").aenqueue(0)
    await done.aresult(30)
    last = await program.gather.using(after=[never]).aenqueue()
    await program.gather.using(after=[done, never], queue="idle").aenqueue()
    proposals = site.world.leader().consensus.proposals
    proposals.over_quota = True
    assert await program.app.queue("idle").apurge() == 2
    store = program.app.store
    keys = await program.db.client.run(lambda tr: tr.get_keys(*store.space.range("join")))
    proposals.over_quota = False
    with pytest.raises(kvorum.JobFailedError, match="which is gone"):
        await last.aresult(60)
    assert [store.space.unpack(key)[1] for key in keys] == [last.id]


@pytest.mark.slow
@simulated
async def test_schedule_is_deleted_after_a_minute_at_the_quota(site):
    """Until then, the delete would write the last due time."""
    program = await Program(site, "a").work()
    await program.app.aset_schedule("often", program.plain, every=1, args=[0])
    await site.until(lambda: program.begun)
    site.world.leader().consensus.proposals.over_quota = True
    await asyncio.sleep(61)
    assert await program.app.adelete_schedule("often")


@pytest.mark.slow
@simulated
async def test_workflow_goes_on_after_a_copy_of_its_keys(site):
    """As an import does: in pages, in the order of the keys, and without lifetimes."""
    program = Program(site, "a")
    heard, client, span = hear(program.app), program.db.client, program.app.store.space.range(())
    jobs = await program.chain(await program.plain.aenqueue("first"), 3)
    late = await program.plain.using(expires=1).aenqueue("late")
    await program.app.aset_schedule("later", program.plain, every=5, args=["scheduled"])
    pairs = await client.get_range(*span)
    for key, _ in pairs:
        await client.delete(key)
    await asyncio.sleep(10)
    for key, value in pairs:
        await client.set(key, value)
    await program.work()
    assert await jobs[-1].aresult(30) == "link"
    await site.until(lambda: heard and "scheduled" in program.begun)
    assert (heard, program.begun.count("link")) == ([(late.id, "cancelled")], 3)
