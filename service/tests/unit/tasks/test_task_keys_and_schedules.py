"""Keys, schedules and purges beside real workers, in virtual time."""

from __future__ import annotations

import asyncio

import pytest

import kvorum
from tests.unit.tasks import programs
from tests.unit.tasks.programs import DAY, Program, simulated

clock = programs.clock


async def deploy(site, name, queue="default", seconds=0, **when):
    program = Program(site, name, queue=queue)
    program.app.schedule("job", program.nap, args=[name, seconds], **when)
    return await program.work(queues=[queue])


async def stop(program):
    program.engine.stop(0)
    await program.running


async def schedule_of(program):
    return (await program.db.client.run(program.app.store.schedules))[0]


@pytest.mark.slow
@pytest.mark.parametrize("with_tr", [False, True])
@simulated
async def test_successor_begins_only_after_its_predecessor_has_finished(site, with_tr):
    """With free slots, and though each first attempt fails after it has enqueued."""
    program, seen = Program(site, "a"), []

    @program.app.task(name="poll")
    async def poll(tr, left):
        seen.append(left)
        if left:
            await poll.using(tr=tr if with_tr else None, key=7).aenqueue(left - 1)
        await asyncio.sleep(2)
        seen.append(left)
        if seen.count(left) == 2:
            raise OSError

    await program.work(slots=4)
    await poll.using(key=7).aenqueue(2)
    await asyncio.sleep(40)
    assert (seen, (await program.queue.astats())[:5]) == ([2] * 4 + [1] * 4 + [0] * 4, (0, 0, 0, 0, 3))
    assert "key" not in await program.parts()


def polling(program, queue="default"):
    """Its first job enqueues a successor, and then runs for ten seconds."""
    program.successors = []

    @program.app.task(name="poll", queue=queue)
    async def poll(name):
        program.begun.append(name)
        if name == "first":
            program.successors.append(await poll.using(key=7).aenqueue("second"))
            await asyncio.sleep(10)

    return poll


@pytest.mark.slow
@pytest.mark.parametrize("how", ["cancel", "purge", "cancel and retry"])
@simulated
async def test_key_goes_back_to_the_running_job_whose_successor_is_removed(site, how):
    """Else another job with the key would run beside it."""
    poll = polling(program := Program(site, "a"))
    await program.work(slots=4)
    first = await poll.using(key=7).aenqueue("first")
    await site.until(lambda: program.successors)
    (second,) = program.successors
    assert await (program.queue.apurge() if how == "purge" else second.acancel())
    assert (await poll.using(key=7, rerun=False).aenqueue("third")).id == first.id
    if how == "cancel and retry":
        assert not await second.aretry()
    await first.aresult(20)
    assert (program.begun, "key" in await program.parts()) == (["first"], False)


@simulated
async def test_purge_of_a_job_and_its_successor_leaves_no_key(site):
    """Workers of 0.4.0 would take such a key for a job."""
    poll = polling(program := Program(site, "a"))
    await program.work()
    await poll.using(key=7).aenqueue("first")
    await site.until(lambda: program.successors)
    await stop(program)
    await program.queue.apause()
    assert (await program.queue.apurge(), "key" in await program.parts()) == (2, False)


@pytest.mark.slow
@simulated
async def test_chain_goes_on_after_its_task_has_moved(site):
    """The successor has the key, and waits for a job that the old worker gave back."""
    old, new = Program(site, "old"), Program(site, "new")
    old_poll, new_poll = polling(old, "slow"), polling(new, "batch")
    await old.work(queues=["slow"])
    await old_poll.using(key=7).aenqueue("first")
    await site.until(lambda: old.successors)
    await stop(old)
    await new.work(queues=["batch"])
    await (await new_poll.using(key=7).aenqueue("third")).aresult(60)
    assert new.begun == ["first", "second"]


@pytest.mark.parametrize("state", ["waiting", "delayed", "dead", "done", "cancelled"])
@simulated
async def test_keyed_jobs_are_purged_at_the_quota(site, state):
    """Where the cluster takes nothing but deletes."""
    program = Program(site, "a", attempts=1)
    for key in range(3):
        job = await program.nap.using(key=key, delay=DAY * (state == "delayed")).aenqueue(
            key, {"dead": "x"}.get(state, 0)
        )
        if state == "cancelled":
            await job.acancel()
    if state in {"dead", "done"}:
        await program.work()
        await asyncio.sleep(3)
    site.world.leader().consensus.proposals.over_quota = True
    assert (await program.queue.apurge(state), "key" in await program.parts()) == (3, False)


@pytest.mark.slow
@simulated
async def test_keyed_job_stays_in_a_queue_that_has_a_worker(site):
    """Only a stranded job moves."""
    program = await Program(site, "a").work()
    job = await program.nap.using(key=7, delay=60).aenqueue(1)
    await program.nap.using(key=7, queue="other").aenqueue(2)
    assert (await job.ainfo()).queue == "default"


@pytest.mark.slow
@simulated
async def test_schedule_goes_on_after_its_task_has_moved(site):
    """The job that the old worker gave back runs in the new queue."""
    old = await deploy(site, "old", "slow", 3, every=5)
    await site.until(lambda: old.inside)
    new = await deploy(site, "new", "batch", every=5)
    await stop(old)
    await site.until(lambda: len(new.begun) == 3, within_s=30)
    assert new.begun == ["old", "new", "new"]


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.parametrize(
    ("changed", "runs"),
    [
        ({"cron": "0 3 * * *"}, 0),
        ({"cron": "0 2 * * *", "timezone": "Etc/GMT+1"}, 0),
        ({"every": 3 * 3600}, 0),
        ({"cron": "0 2 * * *"}, 1),
    ],
)
@simulated
async def test_changed_rule_counts_from_its_deploy(site, clock, changed, runs):
    """Only a rule that was in force makes up for a missed time."""
    clock.set("2030-01-01T01:00:00+00:00")
    old = await deploy(site, "old", cron="0 2 * * *")
    await asyncio.sleep(1)
    await stop(old)
    clock.set("2030-01-01T04:00:00+00:00")
    new = await deploy(site, "new", **changed)
    await asyncio.sleep(2)
    assert len(new.begun) == runs
    clock.ahead += DAY
    await site.until(lambda: len(new.begun) == runs + 1, within_s=70)


@pytest.mark.extended
@simulated
async def test_both_rules_run_while_both_have_workers(site, clock):
    """Neither starts the other's count anew; and the rule that stays is soon the stored one."""
    clock.set("2030-01-01T00:00:00+00:00")
    old, new = await deploy(site, "old", every=7), await deploy(site, "new", cron="20 0 0 * * *")
    await asyncio.sleep(30)
    await stop(old)
    assert await new.effects() == {"old": 4, "new": 1}
    await asyncio.sleep(130)
    assert (await schedule_of(new)).next_at > clock()


@pytest.mark.slow
@simulated
async def test_due_time_of_two_rules_gets_one_job(site, clock):
    """Also with ``overlap``, where no key keeps a second job out."""
    clock.set("2030-01-01T00:00:00+00:00")
    old = await deploy(site, "old", every=6, overlap=True)
    new = await deploy(site, "new", cron="*/3 * * * * *", overlap=True)
    await asyncio.sleep(19)
    assert len(old.begun + new.begun) == 6


@pytest.mark.slow
@simulated
async def test_schedule_that_keeps_being_skipped_is_late(site, clock, caplog):
    """Its next time, which the alert reads, stays at the first skipped one until the job has finished."""
    clock.set("2030-01-01T00:00:01+00:00")
    first = clock() + 19
    program = await deploy(site, "a", seconds=200, every=20)
    await asyncio.sleep(45)
    assert (await schedule_of(program)).next_at == pytest.approx(first + 40, abs=0.01)
    await asyncio.sleep(60)
    late = await schedule_of(program)
    assert (late.next_at, caplog.text.count("keeps being skipped")) == (pytest.approx(first + 20, abs=0.01), 1)
    await program.app.job(late.job).acancel()
    await asyncio.sleep(20)
    assert (await schedule_of(program)).next_at > clock()


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.parametrize("operator_pauses", [False, True])
@simulated
async def test_purge_wins_against_busy_workers(site, operator_pauses):
    """They begin next to no job meanwhile, and go on afterwards, unless somebody has paused the queue."""
    program = Program(site, "a")
    await program.fill(range(1000), seconds=0.05)
    await program.work(slots=5)
    await site.until(lambda: len(program.begun) > 10)
    purging = asyncio.create_task(program.queue.apurge())
    while not (await program.queue.astats()).paused:
        assert not purging.done()
    waiting = (await program.queue.astats()).waiting
    if operator_pauses:
        await program.queue.apause()
    assert not purging.done()
    assert await purging >= max(waiting, 801)  # the first page may be gone before the count is read
    job = await program.nap.aenqueue("after")
    await asyncio.sleep(15)
    assert (await job.ainfo()).state == ("waiting" if operator_pauses else "done")


@pytest.mark.slow
@simulated
async def test_queue_goes_on_if_the_purging_process_dies(site):
    """Its pause ends with its lease."""
    operator, program = Program(site, "operator"), Program(site, "a")
    await program.fill(range(700))
    purging = asyncio.create_task(operator.queue.apurge())
    while not (await program.queue.astats()).paused:
        assert not purging.done()
    site.cut("operator")
    await asyncio.sleep(15)
    stats = await program.queue.astats()
    assert (stats.paused, stats.waiting > 0) == (False, True)
    purging.cancel()
    await asyncio.wait([purging])


@pytest.mark.slow
@simulated
async def test_purge_takes_over_the_pause_of_one_that_has_died(site):
    """Else that pause would end in the middle of the second purge, or outlast it."""
    operator, program = Program(site, "operator"), Program(site, "a")
    await program.fill(range(450))
    purging = asyncio.create_task(operator.queue.apurge())
    while not (await program.queue.astats()).paused:
        assert not purging.done()
    site.cut("operator")
    assert await program.queue.apurge() > 0
    assert not (await program.queue.astats()).paused
    purging.cancel()
    await asyncio.wait([purging])


@pytest.mark.slow
@simulated
async def test_purge_leaves_an_earlier_pause_and_outlasts_a_leader(site):
    """It counts each job once."""
    program = Program(site, "a")
    await program.fill(range(450))
    await program.queue.apause()
    purging = asyncio.create_task(program.queue.apurge())
    while (await program.queue.astats()).waiting == 450:
        pass
    site.world.crash(site.world.leader().node_id)
    assert await purging == 450
    await asyncio.sleep(15)
    stats = await program.queue.astats()
    assert (stats.waiting, stats.paused) == (0, True)


@pytest.mark.slow
@pytest.mark.parametrize("first_ends", ["done", "retried", "killed"])
@simulated
async def test_rerun_keeps_one_job_running_and_one_waiting(site, first_ends):
    """Later calls join the successor, which keeps its arguments, and waits for all attempts of the first job."""
    programs_, seen = [Program(site, name) for name in "ab"], []

    async def index(name):
        seen.append(name)
        await asyncio.sleep(5)
        if first_ends == "retried" and len(seen) == 1:
            raise OSError

    _, task = (each.app.task(name="index")(index).using(key=7) for each in programs_)
    first = await task.aenqueue("first")
    assert (await task.aenqueue("joins the first")).id == first.id
    await programs_[0].work(slots=4)
    await asyncio.sleep(1)
    later = [
        await each.aenqueue(name) for each, name in ((task, "2nd"), (task, "3rd"), (task.using(rerun=False), "4th"))
    ]
    assert len({job.id for job in later} - {first.id}) == 1
    await programs_[1].work(slots=4)
    if first_ends == "killed":
        await programs_[0].kill()
    await later[0].aresult(120)
    assert seen == ["first"] * (1 + (first_ends != "done")) + ["2nd"]
    assert (await first.ainfo()).finished_at <= (await later[0].ainfo()).started_at


@pytest.mark.slow
@simulated
async def test_rerun_notices_a_claim_before_its_commit(site):
    """The job that was waiting at the enqueue reads the price before the transaction has changed it."""
    program, read = Program(site, "a"), []

    @program.app.task(name="index")
    async def index():
        read.append(await program.db.get("price"))
        await asyncio.sleep(5)

    async def change(tr):
        tr.set("price", 12)
        job = await index.using(tr=tr, key=7).aenqueue()
        if not read:
            await program.work()
            await asyncio.sleep(1)
        return job

    await index.using(key=7).aenqueue()
    await (await program.db.run(change)).aresult(60)
    assert read == [None, 12]


@pytest.mark.slow
@pytest.mark.parametrize("how", ["cancel", "expire"])
@simulated
async def test_rerun_after_its_successor_is_gone_waits_again(site, how):
    """The running job has the key back, so the next call adds another successor."""
    program = await Program(site, "a").work(slots=4)
    task = program.nap.using(key=7)
    await task.aenqueue("first", 20)
    await asyncio.sleep(1)
    gone = await task.using(expires=2 if how == "expire" else None).aenqueue("gone")
    await (gone.acancel() if how == "cancel" else asyncio.sleep(3))
    last = await task.using(delay=1).aenqueue("last")
    await asyncio.sleep(10)
    assert program.begun == ["first"]
    assert (await last.aresult(60), program.begun) == ("last", ["first", "last"])


def test_rerun_needs_a_key_and_is_not_for_schedules():
    """A stored schedule would lose the option."""
    app = kvorum.Tasks("memory:")
    task = app.task(name="index")(lambda: None)
    with pytest.raises(ValueError, match="needs a key"):
        task.using(rerun=True)
    with pytest.raises(ValueError, match=r"rerun=\.\.\.\) is for one job"):
        app.schedule("often", task.using(key=1, rerun=True), every=60)
