"""Workers of tasks on three simulated nodes, in virtual time."""

from __future__ import annotations

import asyncio
import itertools
import json
import math
from collections import Counter
from contextlib import nullcontext
from datetime import timedelta

import pytest

import kvorum
from kvorum_client.tasks._parent import engine
from kvorum_client.tasks._parent.engine import Engine, LoopExecutor
from kvorum_client.tasks._stored.records import Leftovers, Outcome
from tests.unit.tasks import programs
from tests.unit.tasks.programs import DAY, Program, simulated

clock = programs.clock


async def results(handles, within_s=30):
    return [await job.aresult(within_s) for job in handles]


async def state_of(job):
    info = await job.ainfo()
    return info.state, info.attempts


@pytest.mark.slow
@simulated
async def test_quick_jobs_share_commits_and_an_idle_worker_writes_nothing(site):
    """One worker keeps their order; and a stopped one leaves nothing behind."""
    program = Program(site, "a")

    async def plain(value):
        program.begun.append(value)

    handles = await program.fill(range(600), program.app.task(plain))
    before = await program.db.client.get_read_version()
    await program.work(slots=2)
    await handles[-1].aresult(30)
    await asyncio.sleep(1)
    after = await program.db.client.get_read_version()
    assert (program.begun, after - before < 100) == ([*range(600)], True)
    async with program.db.client.watch(from_version=after) as watch:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(watch), 70)
    program.engine.stop()
    await program.running
    assert await program.parts() == {"format", "count", "job", "queue"}
    assert await program.db.client.list_leases() == []


@pytest.mark.slow
@simulated
async def test_idle_worker_hears_of_jobs_delays_and_resumption(site):
    """Of the jobs of one commit, the most urgent goes first."""
    program = await Program(site, "a").work(queues=["default", "other"])
    for number in range(3):
        await asyncio.sleep(1.5)
        assert await (await program.nap.aenqueue(number)).aresult(0.5) == number

    async def both(tr):
        await program.nap.using(tr=tr).aenqueue("usual")
        await program.nap.using(tr=tr, priority=1, queue="other").aenqueue("urgent")

    await program.db.run(both)
    later = await program.nap.using(delay=3).aenqueue("later")
    await later.aresult(3.5)
    assert (await later.ainfo()).started_at >= (await later.ainfo()).enqueued_at + 3
    await program.queue.apause()
    paused = await program.nap.aenqueue("paused")
    with pytest.raises(TimeoutError):
        await paused.aresult(3)
    await program.queue.aresume()
    await paused.aresult(0.5)
    assert program.begun[3:] == ["urgent", "usual", "later", "paused"]


@pytest.mark.slow
@simulated
async def test_unknown_task_waits_for_a_newer_worker_and_blocks_nothing(site):
    """Nor does one whose loading raises. They keep their attempts and their order."""
    old, new = Program(site, "old"), Program(site, "new")
    old.app.resolve = lambda name: 1 / 0
    fresh = await new.fill(range(500), new.app.task(name="fresh")(new._nap))
    known = await new.nap.aenqueue("known")
    await old.work()
    assert await known.aresult(5) == "known"
    assert (await state_of(fresh[0]), (await new.queue.astats()).waiting) == (("waiting", 0), 500)
    await new.work()
    await site.until(lambda: len(new.begun) >= 20)
    assert new.begun[:20] == [*range(20)]


@pytest.mark.slow
@simulated
async def test_limit_holds_over_workers_and_blocks_no_other_task(site):
    """The producer does not know of the limit. All slots are used, and a cancelled job keeps its own until it stops."""
    producer, workers = Program(site, "producer"), [Program(site, name, limit=2) for name in "ab"]
    handles = await producer.fill(range(6), seconds=2)
    for each in workers:
        each.app.task(name="other")(each._nap)
        await each.work(slots=4)
    other = await producer.app.task(name="other")(producer._nap).aenqueue("other")
    assert await other.aresult(1) == "other"
    (holder,) = (each for each in workers if 0 in each.inside)
    site.cut(holder.name)
    assert await handles[0].acancel()
    await asyncio.sleep(0.5)
    assert sorted(workers[0].inside + workers[1].inside) == [0, 1]
    site.cut(holder.name, "heal")
    assert await results(handles[1:]) == [1, 2, 3, 4, 5]
    await asyncio.sleep(1)
    assert (await producer.effects()).keys() == {"other", 1, 2, 3, 4, 5}
    assert "slot" not in await producer.parts()


@pytest.mark.slow
@simulated
async def test_cancel_stops_a_running_job_and_timeout_fails_one(site):
    """The slot is free at once; a cancelled job can be run again."""
    program = await Program(site, "a", timeout=3, attempts=2).work()
    job = await program.nap.aenqueue("slow", 60)
    await site.until(lambda: program.inside)
    assert await job.acancel()
    await site.until(lambda: not program.inside, 0.5)
    assert (await state_of(job), await job.aretry()) == (("cancelled", 1), True)
    with pytest.raises(kvorum.JobFailedError, match="longer than its timeout of 3 s"):
        await job.aresult(8)
    assert (program.begun, await program.effects()) == (["slow"] * 3, {})


@pytest.mark.slow
@simulated
async def test_jobs_of_a_dead_worker_come_back(site):
    """A job that ends every worker becomes a dead letter, also if it was claimed ahead at first."""
    producer, first = Program(site, "producer"), await Program(site, "first", attempts=1).work(ttl=2)
    poison, behind = await producer.slow_among_quick("poison")
    await site.until(lambda: first.inside == ["poison"])
    await asyncio.sleep(0.2)
    assert (await producer.queue.astats()).running == 2
    await first.kill()
    second = await Program(site, "second", attempts=1).work(ttl=2)
    await site.until(lambda: second.inside == ["poison"])
    await second.kill()
    await Program(site, "third", attempts=1).work()
    assert (await behind.aresult(5), await state_of(behind)) == ("behind", ("done", 1))
    with pytest.raises(kvorum.JobFailedError, match="its worker died"):
        await poison.aresult(5)
    assert [each.alive for each in await producer.db.client.run(producer.app.store.workers)] == [True]


@pytest.mark.slow
@pytest.mark.parametrize(("how", "why"), [("deploy", "shut down"), ("kill", "died"), ("outage", "renew its lease")])
@simulated
async def test_job_with_one_attempt_starts_once(site, how, why):
    """Behind quick jobs, others would be claimed ahead. The job that has not begun goes to the next worker."""
    first, second, charges, heard = Program(site, "first"), Program(site, "second"), [], []

    async def charge(card, seconds):
        charges.append(card)
        await asyncio.sleep(seconds)

    async def hear(job):
        heard.append(job.id)

    for each in (first, second):
        each.app.on_failure(name="hear")(hear)
        task = each.app.task(name="charge", attempts=1, limit=1 if how == "outage" else None)(charge)
    *_, slow, behind = [await task.aenqueue(card, 60 * (card == 20)) for card in range(22)]
    await first.work(ttl=2)
    await site.until(lambda: 20 in charges)
    if how == "deploy":
        first.engine.stop(1)
        await first.running
    elif how == "kill":
        await first.kill()
    else:
        site.cut("first")
        await asyncio.sleep(5)
        site.cut("first", "heal")
        await asyncio.sleep(10)
    await second.work()
    await behind.aresult(100)
    await site.until(lambda: heard)
    info = await slow.ainfo()
    assert (info.state, info.starts, why in info.error) == ("dead", 1, True), info.error
    assert (charges, heard) == ([*range(22)], [slow.id])


@simulated
async def test_job_with_one_attempt_starts_again_if_it_takes_tr(site):
    """The writes of its first start were discarded."""
    first = await Program(site, "first", attempts=1).work()
    job = await first.nap.aenqueue("once", 5)
    await site.until(lambda: first.inside)
    first.engine.stop(1)
    await first.running
    await Program(site, "second", attempts=1).work()
    assert (await job.aresult(30), await first.effects()) == ("once", {"once": 1})


@pytest.mark.slow
@simulated
async def test_jobs_claimed_ahead_of_a_slow_one_go_to_another_worker(site):
    """At no cost."""
    first = await Program(site, "first").work()
    _, behind = await first.slow_among_quick("slow")
    await site.until(lambda: first.inside == ["slow"])
    await asyncio.sleep(0.2)
    assert await state_of(behind) == ("running", 1)
    await Program(site, "second").work()
    assert (await behind.aresult(1), await state_of(behind)) == ("behind", ("done", 1))


@pytest.mark.slow
@simulated
async def test_drain_finishes_what_it_can_and_gives_back_the_rest(site):
    """A second call may shorten the grace."""
    program = await Program(site, "a").work(slots=2)
    quick, slow = [await program.nap.aenqueue(seconds, seconds) for seconds in (2, 60)]
    await site.until(lambda: len(program.inside) == 2)
    unbegun = await program.nap.aenqueue(0)
    program.engine.stop(30)
    await quick.aresult(3)
    program.engine.stop(1)
    await asyncio.wait_for(program.running, 2)
    assert [await state_of(job) for job in (slow, unbegun)] == [("waiting", 0)] * 2


@pytest.mark.slow
@pytest.mark.parametrize("limit", [None, 1])
@simulated
async def test_outage_costs_no_attempt(site, limit):
    """Only a job with a limit runs again. `result` waits through it."""
    program = await Program(site, "a", limit=limit).work()
    job = await program.nap.aenqueue("job", 2)
    waiting = asyncio.create_task(job.aresult())
    await site.until(lambda: program.inside)
    site.stop()
    await asyncio.sleep(40)
    assert not program.engine.connected
    await site.start()
    assert await asyncio.wait_for(waiting, 20) == "job"
    assert (await state_of(job), await program.effects()) == (("done", 1), {"job": 1})
    await site.until(lambda: program.engine.connected, within_s=2)
    assert len(program.begun) == 1 + bool(limit)


@pytest.mark.slow
@simulated
async def test_worker_that_was_taken_for_dead_writes_nothing_and_goes_on(site):
    """Its job was another's meanwhile."""
    first, second = await Program(site, "first").work(ttl=2), Program(site, "second")
    job = await second.nap.aenqueue("job", 1)
    await site.until(lambda: first.inside)
    site.cut("first")
    await second.work()
    await job.aresult(10)
    second.engine.stop()
    site.cut("first", "heal")
    await (await second.nap.aenqueue("next")).aresult(30)
    assert (await second.effects(), first.begun) == ({"job": 1, "next": 1}, ["job", "next"])


@pytest.mark.slow
@pytest.mark.parametrize("replies", range(1, 5))
@simulated
async def test_claim_or_end_whose_reply_is_lost_takes_effect_once(site, replies):
    """The worker hears nothing for longer than a call may take, from one of its first commits on."""
    producer, worker = Program(site, "producer"), await Program(site, "worker").work(ttl=60)
    await asyncio.sleep(1)
    before = await producer.db.client.get_read_version()
    handles = await producer.fill(range(2))
    async with producer.db.client.watch(producer.app.store.space.pack("job"), from_version=before) as watch:
        versions = set()
        while len(versions) < 1 + replies:  # the first is the producer's
            versions.add((await anext(watch)).version)
    site.cut("worker")
    await asyncio.sleep(17)
    site.cut("worker", "heal")
    assert await results(handles) == [0, 1]
    assert (await producer.effects(), sorted(worker.begun)) == ({0: 1, 1: 1}, [0, 1])
    assert (await producer.queue.astats())[:7] == (0, 0, 0, 0, 2, 0, 0)


@pytest.mark.slow
@simulated
async def test_at_the_quota_workers_wait_and_purge_makes_room(site):
    """The counts are right afterwards."""
    program, proposals = await Program(site, "a").work(), site.world.leader().consensus.proposals
    job = await program.nap.aenqueue("job", 1)
    await site.until(lambda: program.inside)
    await program.fill(range(250), program.nap.using(delay=DAY))
    proposals.over_quota = True
    await asyncio.sleep(5)
    assert (await program.queue.apurge(), await state_of(job)) == (250, ("running", 1))
    proposals.over_quota = False
    assert (await job.aresult(5), program.begun) == ("job", ["job"])
    assert (await program.queue.astats())[:5] == (0, 0, 0, 0, 1)


@pytest.mark.slow
@simulated
async def test_store_that_goes_back_under_a_worker_is_followed(site):
    """As after a restore: the job that ran then runs again, and the one that came later is stopped."""
    program = await Program(site, "a").work()
    earlier = await program.nap.aenqueue("earlier", 1)
    await site.until(lambda: program.inside)
    backup = await program.db.client.get_range()
    await program.nap.aenqueue("later", 60)
    await site.until(lambda: program.inside == ["later"])
    async with program.db.client.transaction() as tr:
        tr.clear_range(b"", None)
        for key, value in backup:
            tr.set(key, value)
    await earlier.aresult(5)
    assert (program.begun, await program.effects()) == (["earlier", "later", "earlier"], {"earlier": 1})


@pytest.mark.slow
@simulated
async def test_finished_jobs_do_not_pile_up(site, clock):
    """Results expire without a worker; workers delete old dead letters, and what has lost its time to live."""
    program = await Program(site, "a", keep=2, timeout=0.5, attempts=1).work()
    expiring, imported, dead = [await program.nap.aenqueue("x" * 2000, seconds) for seconds in (0, 0, 1)]
    await imported.aresult(1)
    for key in [key async for key in program.db.keys("kvorum.tasks") if imported.id in key]:
        await program.db.persist(key)
    await asyncio.sleep(4)
    with pytest.raises(kvorum.JobNotFoundError):
        await expiring.ainfo()
    for days, left in ((29, {dead.id}), (2, set())):
        clock.ahead += days * DAY
        await asyncio.sleep(61)
        assert {key[-1] async for key in program.db.keys("kvorum.tasks")} & {expiring.id, imported.id, dead.id} == left
    assert (await program.queue.astats())[:5] == (0, 0, 0, 0, 2)


@pytest.mark.slow
@pytest.mark.parametrize("when", [{"every": 2}, {"cron": "*/2 * * * * *"}])
@simulated
async def test_schedule_enqueues_one_job_for_each_due_time(site, clock, when):
    """With any number of workers; one for all that were missed; none beside an unfinished one."""
    clock.set("2030-01-01T00:00:00.5+00:00")
    workers = [Program(site, name) for name in "ab"]
    for each in workers:
        each.app.schedule("often", each.nap, args=["often"], **when)
        each.app.schedule("slow", each.nap, args=["slow"], kwargs={"seconds": 600}, **when)
        each.app.schedule("elsewhere", each.nap.using(queue="other"), args=["elsewhere"], **when)
        await each.work(slots=2)
    await asyncio.sleep(6.5)
    assert await workers[0].effects() == {"often": 3}
    clock.ahead += DAY
    await asyncio.sleep(2)
    assert sorted(workers[0].begun + workers[1].begun) == ["often"] * 4 + ["slow"]
    often, slow = await workers[0].db.client.run(workers[0].app.store.schedules)
    assert (often.name, often.next_at % 2, often.last_at - slow.last_at > DAY) == ("often", 0, True)


@simulated
async def test_worker_that_is_cancelled_twice_closes_its_watch(site):
    """Else the garbage collector would, in any thread."""
    program = await Program(site, "a").work()
    await asyncio.sleep(1)
    watch = program.engine._line._watch
    for _ in range(2):
        program.running.cancel()
        await asyncio.sleep(0)
    await asyncio.wait([program.running])
    assert await asyncio.wait_for(anext(watch, "closed"), 1) == "closed"


@simulated
async def test_tasks_of_a_later_format_are_refused(site):
    """By producers and by workers."""
    program = Program(site, "a")
    await program.db.set(("kvorum.tasks", "format"), 2)
    for call in (program.nap.aenqueue(1), Engine(program.app, program.db, LoopExecutor(None, None, 1)).run()):
        with pytest.raises(kvorum.KvorumError, match="upgrade kvorum"):
            await call


@pytest.mark.slow
@pytest.mark.parametrize("full", ["async", "blocking"])
@simulated
async def test_kind_of_task_without_a_free_slot_does_not_hold_up_the_other(site, full):
    """Its own jobs go on, in their order, when a slot is free again."""
    program = Program(site, "a")
    tasks = {"async": program.nap, "blocking": program.app.task(name="blocking")(lambda value, seconds=0: None)}

    await program.fill(range(300), tasks.pop(full), seconds=10)
    (other,) = tasks.values()
    program.app.resolve, program.app.tasks = program.app.tasks.get, {}  # as a framework finds its own
    begun = (await Sleeper(1).work(program, async_slots=1)).begun
    for name in ("behind", "later"):
        await (await other.aenqueue(name)).aresult(3)
        await asyncio.sleep(1.5)
    await site.until(lambda: len(begun) == 5, 25)
    assert begun == [0, "behind", "later", 1, 2]


@pytest.mark.slow
@simulated
async def test_many_jobs_at_their_limit_are_passed_quickly(site):
    """Their producer does not know of the limit."""
    producer, worker = Program(site, "producer"), Program(site, "worker", limit=1)
    await producer.fill(range(600), seconds=60)
    other = await worker.app.task(name="other")(worker._nap).aenqueue("other")
    await worker.work(slots=2)
    assert await other.aresult(2) == "other"


@pytest.mark.extended
@simulated
async def test_job_that_outlasts_the_history_causes_no_warning(site, caplog):
    """The worker had no free slot meanwhile, and so did not follow the queue."""
    program = await Program(site, "a").work()
    await (await program.nap.aenqueue("long", 330)).aresult()
    await asyncio.sleep(1)
    assert await (await program.nap.aenqueue("next")).aresult(1) == "next"
    assert "waits for the cluster" not in caplog.text


@pytest.mark.slow
@simulated
async def test_conflict_after_a_long_wait_for_the_cluster_costs_no_attempt(site):
    """The wait has used up the time in which a transaction is begun again."""
    program = Program(site, "a")

    @program.app.task(attempts=1)
    async def raise_by_one(tr, name):
        count = await tr.get("count", 0)
        await program._nap(tr, name, 1)
        tr.set("count", count + 1)

    handles = await program.fill("ab", raise_by_one)
    await program.work(slots=2)
    await site.until(lambda: len(program.inside) == 2)
    site.stop()
    await asyncio.sleep(80)
    await site.start()
    await results(handles)
    assert await program.db.get("count") == 2


@pytest.mark.slow
@simulated
async def test_old_keys_written_over_newer_ones_stop_no_worker(site, clock):
    """As by an import without ``--replace``: jobs run again, and the lists and their counts mend."""
    program = Program(site, "a", attempts=1, timeout=2)
    dead, _ = await program.nap.aenqueue("dead", 60), await program.nap.aenqueue("done")
    later = await program.nap.using(delay=DAY).aenqueue("later")
    export = await program.db.client.get_range()
    await later.aretry()
    await program.work()
    await later.aresult(5)
    program.engine.stop()
    await program.running
    async with program.db.client.transaction() as tr:
        for key, value in export:
            tr.set(key, value)
    await program.work()
    await asyncio.sleep(5)
    clock.ahead += DAY
    await later.aresult(70)
    clock.ahead += 3600
    await asyncio.sleep(61)
    assert (await state_of(dead), (await program.queue.astats())[:4]) == (("dead", 1), (0, 0, 0, 1))
    assert program.begun == ["dead", "done", "later"] * 2


@pytest.mark.slow
@simulated
async def test_worker_mends_the_count_that_an_interrupted_purge_has_left(site):
    """At the quota, a purge cannot lower it."""
    program = Program(site, "a")
    await program.fill(range(250), program.nap.using(delay=DAY))
    await program.db.client.run(lambda tr: program.app.store.purge(tr, "default", "delayed", at_quota=True))
    for name in "bc":
        await Program(site, name).work()
    await asyncio.sleep(2)
    assert (await program.queue.astats()).delayed == 50


@pytest.mark.slow
@simulated
async def test_worker_puts_back_more_jobs_than_one_commit_moves(site, monkeypatch):
    """A restore says that it runs them, but it has finished them since."""
    monkeypatch.setattr(engine, "PAGE", 4)
    program = Program(site, "a")
    handles = await program.fill(range(30), seconds=3)
    await program.work(slots=30)
    await site.until(lambda: len(program.inside) == 30)
    backup = await program.db.client.get_range()
    await results(handles[-1:])
    await asyncio.sleep(2)
    async with program.db.client.transaction() as tr:
        for key, value in backup:
            if not key.startswith(program.app.store.space.pack("worker")):  # it keeps its lease
                tr.set(key, value)
        tr.set(program.app.store.space.pack(("worker", program.engine.id, "check")), b"true")
    await site.until(lambda: len(program.begun) == 60)


class Sleeper:
    """An executor whose jobs are their arguments: a value to note, and seconds to sleep."""

    def __init__(self, slots):
        self.slots, self.begun, self.leftovers = slots, [], None

    async def run(self, claim):
        (value,), kwargs = json.loads(claim.arguments)
        self.begun.append(value)
        await asyncio.sleep(kwargs.get("seconds", 0))
        leftovers, self.leftovers = self.leftovers, None
        return Outcome("done", b"[0]", leftovers=leftovers)

    async def work(self, program, **options):
        program.engine = Engine(program.app, program.db, self, **options)
        program.running = asyncio.create_task(program.engine.run())
        await program.engine.ready.wait()
        return self


def count_calls(program):
    """The program's requests from now on by method, and those that fail by their error."""
    caller, counts = program.db.client.caller, Counter()
    call = caller.call

    async def counted(name, *args, **kwargs):
        counts[name] += 1
        try:
            return await call(name, *args, **kwargs)
        except kvorum.ConflictError:
            counts["conflict"] += 1
            raise

    caller.call = counted
    return counts


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.parametrize("crowd", ["empty queues", "full queues", "paused queues", "limits", "unknown tasks"])
@simulated
async def test_cost_of_a_job_does_not_grow_with_queues_or_lanes(site, crowd):
    """There are 50 of them. The jobs keep their order, and an urgent one in any queue goes first."""
    producer, worker = Program(site, "producer"), Program(site, "worker")
    queues = ["default", *(f"q{number}" for number in range(49) if "queues" in crowd)]
    for number in range(50 * ("queues" not in crowd)):
        await producer.fill(["held"] * 6, producer.app.task(name=f"t{number}", limit=1)(producer._nap), seconds=DAY)
        if crowd == "limits":
            worker.app.task(name=f"t{number}", limit=1)(worker._nap)
    for queue in queues[2:] * (crowd == "paused queues"):
        await producer.fill(["paused"], producer.nap.using(queue=queue))
        await producer.app.queue(queue).apause()

    async def put(tr):
        for number in range(60):
            queue = queues[number % 50] if crowd == "full queues" else "default"
            await producer.nap.using(tr=tr, queue=queue).aenqueue(number, seconds=0.55)

    await producer.db.run(put)
    sleeper = await Sleeper(51 if crowd == "limits" else 1).work(worker, queues=queues, ttl=300)
    await site.until(lambda: 9 in sleeper.begun, 200)
    counts = count_calls(worker)
    await producer.nap.using(queue=queues[:2][-1], priority=1).aenqueue("urgent", seconds=1)
    await site.until(lambda: 59 in sleeper.begun, 200)
    assert [each for each in sleeper.begun if each != "held"] == [*range(10), "urgent", *range(10, 60)]
    assert counts.total() / 50 < 5, counts


@pytest.mark.slow
@simulated
async def test_cancel_on_a_busy_worker_meets_no_conflict(site):
    """The worker goes on claiming meanwhile."""
    program = Program(site, "a")
    victim = await program.nap.aenqueue("victim", seconds=DAY)
    for number in range(10):
        await program.fill(range(100), seconds=1 + number / 7)
    sleeper = await Sleeper(200).work(program)
    await site.until(lambda: len(sleeper.begun) > 400)
    operator, counts = Program(site, "operator"), count_calls(program)
    assert await operator.app.job(victim.id).acancel()
    await site.until(lambda: len(sleeper.begun) == 1001 and not program.engine.running)
    assert counts["conflict"] <= 1  # of an end with the cancellation itself


@pytest.mark.slow
@pytest.mark.parametrize("busy", ["async", "blocking"])
@simulated
async def test_kind_whose_slots_turn_over_does_not_starve_the_other(site, busy):
    """One of its jobs ends several times a second, and its backlog would last for a minute."""
    program = Program(site, "a")
    tasks = {"async": program.nap, "blocking": program.app.task(name="blocking")(lambda value, seconds=0: None)}
    await program.fill(range(600), tasks.pop(busy), seconds=0.3)
    sleeper = await Sleeper(3).work(program, async_slots=3)
    await (await tasks.popitem()[1].aenqueue("other")).aresult(3)
    assert [each for each in sleeper.begun if each != "other"] == [*range(len(sleeper.begun) - 1)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("after", "pause_s"),
    [(0, 0), (timedelta(seconds=30), 30), ("30", 30), (-1, 0), ("Fri, 31 Dec", None), (math.nan, None), (print, None)],
)
@simulated
async def test_retry_takes_its_turn_whatever_its_time_is(site, after, pause_s):
    """A subclass of RetryTask may set it to anything. What is no time leaves the back-off."""
    program = Program(site, "a")

    @program.app.task(backoff=1000)
    async def again(value):
        program.begun.append(value)
        if kvorum.current_job().attempts == 1:
            retry = kvorum.RetryTask()
            retry.after = after
            raise retry

    job = await again.aenqueue("again")
    last = (await program.fill(range(5), seconds=1))[-1]
    await program.work()
    await last.aresult(10)
    await asyncio.sleep(1)
    info = await job.ainfo()
    assert program.begun == ["again", *range(5), *["again"] * (pause_s == 0)]
    if pause_s != 0:
        waits_s = info.due_at - info.started_at
        assert (info.state, 500 <= waits_s <= 1001 if pause_s is None else 30 <= waits_s < 31) == ("delayed", True)


@pytest.mark.slow
@pytest.mark.parametrize("reads", [0, 1, math.inf])
@simulated
async def test_timeout_counts_the_time_of_the_task_and_no_outage(site, reads):
    """The outage meets its commit or a read. A task that reads for ever times out all the same."""
    program = Program(site, "a")

    @program.app.task(timeout=3, attempts=1)
    async def pay(tr):
        await program._nap(tr, "pay", 1)
        for _ in itertools.takewhile(lambda number: number < reads, itertools.count()):
            await tr.get("balance")

    job = await pay.aenqueue()
    await program.work(ttl=60)
    await site.until(lambda: program.inside)
    site.stop()
    await asyncio.sleep(20)
    await site.start()
    with pytest.raises(kvorum.JobFailedError, match="timeout of 3 s") if reads > 1 else nullcontext():
        await job.aresult(30)
    assert await program.effects() == ({} if reads > 1 else {"pay": 1})


@pytest.mark.slow
@pytest.mark.parametrize("end", ["by themselves", "cut off", "stop"])
@simulated
async def test_limit_holds_until_the_leftovers_of_a_job_have_ended(site, end):
    """Its result is stored at once. They are killed before the lease can end, and when the worker leaves."""
    first, second = Program(site, "first", limit=1), Program(site, "second", limit=1)
    sleeper, ended = await Sleeper(2).work(first, ttl=4), asyncio.Future()
    sleeper.leftovers = Leftovers(ended, lambda: ended.done() or ended.set_result(None))
    await (await second.nap.aenqueue("leaves")).aresult(1)
    await second.work()
    job = await second.nap.aenqueue("next")
    await asyncio.sleep(20)
    assert await state_of(job) == ("waiting", 0)
    if end == "by themselves":
        ended.set_result(None)
    else:
        site.cut("first") if end == "cut off" else first.engine.stop(1)
    await site.until(lambda: "next" in second.begun + sleeper.begun)
    assert ended.done()


@pytest.mark.slow
@simulated
async def test_job_runs_again_whose_end_a_restore_undoes_while_its_leftovers_last(site):
    """The worker has the claim still, but no run that would end it."""
    program = Program(site, "a", limit=1)
    sleeper, ended = await Sleeper(2).work(program), asyncio.Future()
    sleeper.leftovers = Leftovers(ended, lambda: ended.done() or ended.set_result(None))
    job = await program.nap.aenqueue("job", seconds=2)
    await site.until(lambda: sleeper.begun)
    backup = await program.db.client.get_range()
    await job.aresult(5)
    async with program.db.client.transaction() as tr:
        tr.clear_range(b"", None)
        for key, value in backup:
            tr.set(key, value, lease=program.engine._lease.id if b"alive" in key else None)
    program.engine._doubt.set()  # as when its watch meets the versions of a restored cluster
    await asyncio.sleep(5)
    ended.set_result(None)
    await job.aresult(10)
    assert sleeper.begun == ["job", "job"]


@pytest.mark.slow
@simulated
async def test_stats_of_many_lanes_take_few_requests(site):
    """The oldest job is in the last lane."""
    program, firsts = Program(site, "a"), []
    for number in reversed(range(50)):
        firsts += await program.fill("abc", program.app.task(name=f"t{number:02}", limit=1)(program._nap))
    oldest, counts = (await firsts[0].ainfo()).due_at, count_calls(program)
    assert (await program.queue.astats()).oldest_due_at == pytest.approx(oldest, abs=1e-5)
    assert counts.total() <= 7


@pytest.mark.slow
@simulated
async def test_aworkers_lists_the_living_workers_oldest_first(site):
    """A worker that stops leaves at once, and one that is cut off when its lease expires."""
    app = Program(site, "a").app
    assert await app.aworkers() == []
    cut_off = await Program(site, "k").work(2, queues=["mail"], ttl=5)
    stopped = await Program(site, "s").work(3)

    assert [(each.id, each.queues, each.slots) for each in await app.aworkers()] == [
        (cut_off.engine.id, ["mail"], 2),
        (stopped.engine.id, ["default"], 3),
    ]

    stopped.engine.stop()
    await stopped.running
    site.cut("k")
    assert [each.id for each in await app.aworkers()] == [cut_off.engine.id]
    await asyncio.sleep(7)
    assert await app.aworkers() == []
