"""Many workers on one queue: what a job costs, and who steps in for whom."""

from __future__ import annotations

import asyncio

import pytest

from kvorum_client.tasks._parent.crew import FRONT
from kvorum_client.tasks._stored import schema
from tests.unit.tasks import programs
from tests.unit.tasks.programs import Program, simulated

clock, sent = programs.clock, programs.sent


async def crew_of(site, count, roster="blocking", **options):
    """Idle workers, in the order of a roster. Their leases outlast each test."""
    workers = await asyncio.gather(*(Program(site, f"w{n}").work(**{"ttl": 60} | options) for n in range(count)))
    await asyncio.sleep(2)
    return sorted(workers, key=lambda each: each.engine._crew.idle.get(roster, each.engine._crew.chores).own)


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.parametrize(("delay", "slots", "most"), [(0, 2, 20), (0.1, 2, 30), (0, 1, 40)])
@simulated
async def test_job_wakes_only_the_front_of_a_crew(site, sent, delay, slots, most):
    """Each worker that watches makes two requests. A worker with one slot leaves its roster and comes back."""
    await crew_of(site, 20, slots=slots)
    program = Program(site, "a")
    sent.clear()
    for number in range(10):
        assert await (await program.nap.using(delay=delay).aenqueue(number, 0.05)).aresult(1) == number
        await asyncio.sleep(0.1)

    assert sent.total() - sent["ping"] <= 10 * most


@pytest.mark.slow
@simulated
async def test_each_job_finds_the_next_free_worker(site):
    """A worker that is full passes its place on before anybody would glance."""
    workers, program = await crew_of(site, 12), Program(site, "a")
    for number in range(12):
        await program.nap.aenqueue(number, 60)
        await asyncio.sleep(0.3)
        assert sum(len(each.inside) for each in workers) == number + 1


@pytest.mark.extended
@simulated
async def test_backlog_reaches_all_workers(site):
    """Thirty resting workers need no more than a few rounds."""
    workers = await crew_of(site, 30)
    await Program(site, "a").fill(range(30), seconds=60)
    await site.until(lambda: all(each.inside for each in workers), 1.5)


@pytest.mark.slow
@simulated
async def test_job_begins_while_the_whole_front_hangs(site):
    """The fourth worker glances at the queue long before any lease ends."""
    for worker in (await crew_of(site, 6))[:FRONT]:
        site.cut(worker.name)
    assert await (await Program(site, "a").nap.aenqueue(1)).aresult(2) == 1


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.parametrize(("count", "ttl", "within_s"), [(FRONT - 1, 60, 3), (FRONT, 3, 6)])
@simulated
async def test_chores_pass_on_from_workers_that_hang(site, count, ttl, within_s):
    """A deputy does not wait for the end of a lease."""
    for worker in (await crew_of(site, 6, "chores", ttl=ttl))[:count]:
        site.cut(worker.name)
    assert await (await Program(site, "a").nap.using(delay=0.2).aenqueue(1)).aresult(within_s) == 1


@pytest.mark.slow
@simulated
async def test_stopping_workers_hand_over_while_their_jobs_run_on(site):
    """The fourth worker lines up a delayed job, although the first three still have their leases."""
    workers, program = await crew_of(site, FRONT + 1, "chores"), Program(site, "a")
    jobs = await program.fill(range(FRONT + 1), seconds=60)
    await site.until(lambda: all(each.inside for each in workers))
    await jobs[workers[-1].inside[0]].acancel()
    for worker in workers[:FRONT]:
        worker.engine.stop()

    assert await (await program.nap.using(delay=0.2).aenqueue("late")).aresult(1) == "late"


@pytest.mark.slow
@simulated
async def test_worker_with_another_task_relies_on_nobody(site):
    """Its crew is its own, however many older workers are idle."""
    await crew_of(site, 12)
    newer = Program(site, "newer")
    task = newer.app.task(name="new")(newer._nap)
    await newer.work()
    for number in range(5):
        await asyncio.sleep(0.3)
        assert await (await task.aenqueue(number)).aresult(0.5) == number


@simulated
async def test_imported_places_hold_nobody_up(site):
    """An import drops leases, so these places would never end."""
    program = await Program(site, "a").work()
    store = program.app.store
    crew = store.parse(program.engine._crew.chores.own).crew
    for lot in range(5):
        await program.db.client.set(schema.PLACE.key(store.space, crew, "chores", lot, "gone"), b"true")

    assert await (await program.nap.using(delay=0.2).aenqueue(1)).aresult(1) == 1
    assert len(await program.db.client.get_range(*schema.PLACE.range(store.space))) == 1


@pytest.mark.slow
@simulated
async def test_resumed_queue_reaches_resting_workers(site):
    """Delayed jobs became due during the pause."""
    workers, program = await crew_of(site, 8), Program(site, "a")
    await program.queue.apause()
    await program.fill(range(8), program.nap.using(delay=0.2), seconds=60)
    await asyncio.sleep(1)
    await program.queue.aresume()
    await site.until(lambda: all(each.inside for each in workers), 1)


@pytest.mark.slow
@simulated
async def test_limit_stays_filled_by_a_crew(site):
    """The limit exceeds the front. A stopping worker's share goes to another."""
    workers = [await Program(site, f"w{n}", limit=5).work(ttl=60) for n in range(12)]
    await asyncio.sleep(1)
    await workers[0].fill(range(15), seconds=60)
    await site.until(lambda: sum(len(each.inside) for each in workers) == 5, 1)
    others = [each for each in workers if not each.inside]
    for worker in workers:
        if worker.inside:
            worker.engine.stop(0)
    await site.until(lambda: sum(len(each.inside) for each in others) == 5, 1)


@pytest.mark.slow
@simulated
async def test_full_workers_do_the_chores_for_an_idle_one(site):
    """Only the last worker has room for the delayed job, and that worker does no chores."""
    workers, program = await crew_of(site, 6, "chores"), Program(site, "a")
    jobs = await program.fill(range(6), seconds=60)
    await site.until(lambda: all(each.inside for each in workers))
    await jobs[workers[-1].inside[0]].acancel()

    assert await (await program.nap.using(delay=0.3).aenqueue("late")).aresult(0.8) == "late"
