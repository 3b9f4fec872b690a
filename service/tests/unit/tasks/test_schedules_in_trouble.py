"""Schedules beside wrong clocks and busy editors, in virtual time."""

import asyncio
import contextvars
import json
import random

import pytest

from kvorum_client.tasks._stored import schedules, schema, stored_schedules, timeline
from tests.unit.tasks import programs
from tests.unit.tasks.programs import DAY, Program, simulated

clock = programs.clock
START = "2030-01-01T00:00:01+00:00"


@pytest.mark.extended(after=10)
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(30))
def test_no_clock_repeats_a_due_time_and_the_right_one_misses_none(seed):
    """Wrong clocks fire and edit at random. Then the right clock runs through the times that they have visited."""
    chance, times, now, served = random.Random(seed), timeline.Times(60, "UTC"), 1e9, []
    state = timeline.skipped_to(schedules.created(None), now)

    def tick(state, now):
        state = timeline.by_clock(json.loads(json.dumps(state)), now)
        if (due := timeline.next_due(state, times)) > now:
            return state
        served.append(now // 60 * 60)
        return timeline.fired(state, times, due, now)

    for error in [chance.choice((-3600, -90, -3, 3, 200, 3600, 400 * DAY)) for _ in range(3)]:
        if chance.random() < 0.3:
            state = timeline.skipped_to(timeline.by_clock(state, now + error), now + error)
        for _ in range(chance.randrange(30)):
            state = tick(state, (now := now + 7) + error * (chance.random() < 0.8))
    for step in range(0, 5000, 2):
        state = tick(state, now + step)
    assert len(served) == len({*served})
    assert {*range(int(now + 70) // 60 * 60, int(now + 4900), 60)} <= {*served}


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.parametrize("when", [{"every": 20}, {"cron": "*/20 * * * * *"}])
@simulated
async def test_schedules_go_on_when_their_workers_clock_is_right_again(site, clock, when, caplog, monkeypatch):
    """The search takes several batches."""
    monkeypatch.setattr(stored_schedules, "BATCH", 2)
    clock.set(START)
    program = Program(site, "a")
    program.app.schedule("declared", program.nap, args=["d"], **when)
    for name in "abc":
        await program.app.aset_schedule(name, program.nap, args=[name], **when)
    await program.work(slots=4)
    await asyncio.sleep(3)
    clock.ahead += DAY
    await asyncio.sleep(25)
    clock.ahead -= DAY
    await asyncio.sleep(20)
    assert all(clock() < each.next_at <= clock() + 20 for each in await program.app.alist_schedules())
    program.begun.clear()
    await asyncio.sleep(40)
    assert (sorted(program.begun), caplog.text.count("whose clock was ahead")) == (sorted("abcd" * 2), 2)


@pytest.mark.extended
@pytest.mark.parametrize("fails", [False, True])
@simulated
async def test_job_that_a_wrong_clock_has_delayed_stops_no_schedule(site, clock, fails):
    """The clock is corrected during the job's delay, or during its back-off."""
    clock.set(START)
    program, done = Program(site, "a"), []

    @program.app.task(name="report", backoff=20)
    async def report(name):
        assert not fails
        done.append(name)

    task = report if fails else report.using(delay=15)
    program.app.schedule("declared", task, args=["declared"], every=20)
    await program.app.aset_schedule("stored", task, args=["stored"], every=20)
    await program.work()
    await asyncio.sleep(3)
    clock.ahead += DAY
    while (await program.queue.astats()).delayed < 2:
        await asyncio.sleep(0.5)
    clock.ahead -= DAY
    fails = False
    done.clear()
    await asyncio.sleep(100)
    assert min(done.count("declared"), done.count("stored")) >= 2


@pytest.mark.slow
@simulated
async def test_blocked_schedule_is_late_by_the_right_clock(site, clock):
    """A clock that was ahead has skipped its first due times."""
    clock.set(START)
    program = await Program(site, "a").work()
    await program.queue.apause()
    await program.app.aset_schedule("s", program.nap, args=["s"], every=5)
    clock.ahead += DAY
    await asyncio.sleep(25)
    clock.ahead -= DAY
    await asyncio.sleep(25)
    assert (await program.app.alist_schedules())[0].next_at < clock()


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.parametrize("how", ["change", "resume", "replace"])
@simulated
async def test_editor_whose_clock_is_ahead_stops_no_schedule(site, clock, how):
    """The worker is idle meanwhile."""
    clock.set(START)
    program = await Program(site, "a").work()
    await program.app.aset_schedule("s", program.nap, args=["s"], every=30 if how == "resume" else 9 * DAY)
    await asyncio.sleep(8)

    async def edit(tr):
        clock.ahead += DAY
        if how == "resume":
            await program.app.apause_schedule("s", tr=tr)
            await program.app.aresume_schedule("s", tr=tr)
        elif how == "replace":
            await program.app.adelete_schedule("s", tr=tr)
        await program.app.aset_schedule("s", program.nap, args=["s"], every=30, tr=tr)
        clock.ahead -= DAY

    await program.db.run(edit)
    await asyncio.sleep(60)
    assert program.begun == ["s", "s"]


@pytest.mark.slow
@simulated
async def test_schedules_that_always_conflict_hold_up_no_other(site, clock, monkeypatch):
    """They fill more than the first batch. Once the edits end, they fire too."""
    monkeypatch.setattr(stored_schedules, "BATCH", 2)
    clock.set(START)
    program, web, fire, edited = Program(site, "a"), Program(site, "web"), stored_schedules.fire, {*"abc"}

    def put(name):
        return web.app.aset_schedule(name, web.nap.using(meta={"name": name, "at": clock()}), args=[name], every=600)

    async def edit_and_fire(*arguments):
        if (name := arguments[-1][0]["meta"]["name"]) in edited:
            await put(name)
        return await fire(*arguments)

    for name in "abcde":
        await put(name)
    monkeypatch.setattr(stored_schedules, "fire", edit_and_fire)
    clock.ahead += 600
    await program.work()
    await site.until(lambda: sorted(program.begun) == [*"de"], within_s=10)
    edited.clear()
    await site.until(lambda: sorted(program.begun) == [*"abcde"], within_s=10)


@pytest.mark.slow
@simulated
async def test_jobs_of_a_schedule_have_the_context_of_their_caller(site, clock):
    """That is who has set the schedule, or who runs it by hand."""
    program, tenant = Program(site, "a"), contextvars.ContextVar("tenant")
    program.app.carry(tenant)
    tenant.set("setter")
    await program.app.aset_schedule("s", program.nap, args=[0], every=14 * DAY, overlap=True)
    tenant.set("runner")
    await program.app.arun_schedule("s")
    clock.ahead += 14 * DAY
    await program.work()
    await asyncio.sleep(5)
    assert [job.context["tenant"] for job in await program.queue.ajobs("done")] == ["setter", "runner"]
    assert (await program.app.alist_schedules())[0].when == "every 1209600 s"


@simulated
async def test_long_interval_is_stored_as_older_workers_spell_it(site):
    """They take another text for a changed rule, and then drop a run that was due before their start."""
    program = Program(site, "a")
    program.app.schedule("s", program.nap, args=[0], every=14 * DAY)
    await program.work()
    await asyncio.sleep(1)
    stored = await program.db.client.get(schema.DECLARED.key(program.app.store.space, "s"))
    assert json.loads(stored)["when"] == "every 1.2096e+06 s"
    assert (await program.app.alist_schedules())[0].when == "every 1209600 s"


@pytest.mark.slow
@pytest.mark.parametrize("harm", [{"task": None}, {"key": "no hex"}, {"priority": "high"}])
@simulated
async def test_damaged_schedule_holds_up_no_other(site, clock, caplog, harm):
    """The damage shows only when its job is stored."""
    clock.set(START)
    program = Program(site, "a")
    for name in "abc":
        await program.app.aset_schedule(name, program.nap, args=[name], every=600)
    state = json.loads(await program.db.client.get(key := schema.STORED.key(program.app.store.space, "b")))
    state["call"]["fields"] = {
        name: each for name, each in (state["call"]["fields"] | harm).items() if each is not None
    }
    await program.db.client.set(key, json.dumps(state).encode())
    clock.ahead += 600
    await program.work()
    await asyncio.sleep(5)

    assert sorted(program.begun) == [*"ac"]
    assert "cannot run the schedule 'b'" in caplog.text
