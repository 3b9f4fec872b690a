"""Schedules that programs store, change and pause, beside real workers in virtual time."""

from __future__ import annotations

import asyncio
import sys
from collections import Counter
from datetime import UTC, datetime, timedelta, timezone  # noqa: F401 - for the refused calls
from zoneinfo import ZoneInfo

import pytest

import kvorum
from kvorum_client import Transaction
from kvorum_client._jobs import job_clock
from kvorum_client._transactions.reader import Reader
from kvorum_client.tasks import ScheduleNotFoundError
from kvorum_client.tasks._stored import schedules, stored_schedules
from kvorum_client.tasks.inspection import Inspection
from tests.unit.tasks import programs
from tests.unit.tasks.programs import DAY, Program, simulated

clock = programs.clock
START = "2030-01-01T00:00:01+00:00"


async def next_run(program):
    inspection = Inspection(program.db.space, program.db.codec)
    return await program.db.client.run(lambda tr: inspection.next_run(tr, "default"))


@pytest.fixture
def app(kvorum_tasks, clock, monkeypatch):
    """Its time stands still at `clock.ahead`."""
    clock.ahead = 1_900_000_000.0
    monkeypatch.setattr(job_clock, "wall", lambda: clock.ahead)
    made = kvorum.Tasks("kvorum://nowhere.invalid/shop")
    made.task(name="echo")(lambda value=None: value)
    return made


async def fill(program, names, **when):
    async def put(tr):
        for name in names:
            await program.app.aset_schedule(str(name), program.nap, args=[name], tr=tr, **when)

    await program.db.run(put)


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.parametrize("when", [{"every": 10}, {"cron": "*/10 * * * * *", "timezone": ZoneInfo("Europe/Oslo")}])
@simulated
async def test_running_workers_follow_each_change(site, clock, when):
    """A new rule makes up for nothing, and a deleted schedule leaves no key."""
    web, workers = Program(site, "web"), [await Program(site, name).work() for name in "ab"]
    clock.set(START)
    await web.app.aset_schedule("s", web.nap, args=["old"], overlap=True, **when)
    await asyncio.sleep(25)
    await web.app.aset_schedule("s", web.nap, args=["new"], every=7200)
    await asyncio.sleep(20)
    await web.app.aset_schedule("s", web.nap, args=["new"], **when)
    await asyncio.sleep(10)
    assert [await web.app.adelete_schedule("s") for _ in range(2)] == [True, False]
    await asyncio.sleep(70)
    assert sorted(workers[0].begun + workers[1].begun) == ["new", "old", "old"]
    assert not await web.parts() & {"stored", "due", "ended"}


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.parametrize("stored", [False, True])
@simulated
async def test_pause_holds_and_resume_makes_up_for_nothing(site, clock, stored):
    """The job can be run meanwhile, by a process without the code."""
    clock.set(START)
    worker, operator = Program(site, "a"), kvorum.Tasks(Program(site, "operator").db)
    if stored:
        await fill(worker, ["s"], every=20)
    else:
        worker.app.schedule("s", worker.nap, args=["s"], every=20)
    await worker.work()
    await asyncio.sleep(2)
    await operator.apause_schedule("s")
    if stored:
        await fill(worker, ["s"], every=10)
    await asyncio.sleep(58)
    (info,) = await operator.alist_schedules()
    assert (info.paused, info.next_at, info.stored, worker.begun) == (True, None, stored, [])
    assert await (await operator.arun_schedule("s")).aresult(5) == "s"
    await operator.aresume_schedule("s")
    await asyncio.sleep(2)
    assert worker.begun == ["s"]
    await site.until(lambda: worker.begun == ["s", "s"], within_s=20)


@simulated
async def test_missed_times_get_one_job_though_the_schedule_is_set_again(site, clock):
    """As by a web process at each start."""
    program = Program(site, "a")
    await fill(program, ["s"], every=3600)
    clock.ahead += DAY
    await fill(program, ["s"], every=3600)
    await program.work()
    await asyncio.sleep(3)
    assert program.begun == ["s"]


@pytest.mark.slow
@pytest.mark.parametrize("how", ["change", "pause", "delete"])
@simulated
async def test_process_with_a_slow_clock_repeats_no_due_time(site, clock, how):
    """Its clock says that the due time is still to come."""
    clock.set(START)
    program = await Program(site, "a").work()
    await fill(program, ["s"], every=10, overlap=True)
    await site.until(lambda: program.begun, within_s=15)
    clock.ahead -= 4
    if how == "pause":
        await program.app.apause_schedule("s")
        await program.app.aresume_schedule("s")
    elif how == "delete":
        await program.app.adelete_schedule("s")
    await fill(program, ["s"], every=5, overlap=True)
    clock.ahead += 4
    await asyncio.sleep(2)
    assert program.begun == ["s"]


@pytest.mark.extended
@simulated
async def test_stored_schedule_keeps_its_name_against_a_declared_one(site, clock, caplog):
    """And a declared one keeps its name against a later `set_schedule`."""
    web, worker = Program(site, "web"), Program(site, "a")
    await fill(web, ["s"], every=5)
    worker.app.schedule("s", worker.nap, args=["declared"], every=5)
    await worker.work()
    await asyncio.sleep(12)
    assert ({*worker.begun}, caplog.text.count("has stored one of this name")) == ({"s"}, 1)
    await web.app.adelete_schedule("s")
    await site.until(lambda: "declared" in worker.begun, within_s=130)
    with pytest.raises(ValueError, match="has declared"):
        await fill(web, ["s"], every=5)


@pytest.mark.slow
@simulated
async def test_schedules_that_a_worker_cannot_run_stop_no_other(site, clock, caplog, monkeypatch):
    """They stay late, and run once the worker can."""
    monkeypatch.setattr(stored_schedules, "BATCH", 3)
    clock.set(START)
    program = Program(site, "a")
    await fill(program, "abcdfg", cron="*/10 * * * * *")
    await fill(program, "ez", every=10)
    await program.db.set(("kvorum.tasks", "stored", "g"), [1])
    with monkeypatch.context() as patch:
        patch.setitem(sys.modules, "cronsim", None)
        await program.work()
        await asyncio.sleep(25)
        assert Counter(program.begun) == {"e": 2, "z": 2}
        assert caplog.text.count("pip install '.[cron]'") == 1
        assert await next_run(program) < clock()
    await site.until(lambda: {*program.begun} == {*"abcdefz"}, within_s=70)


@pytest.mark.slow
@simulated
async def test_skipped_schedule_is_late_and_no_schedules_runs_none(site, clock, caplog):
    """Running it now gives the job that is in the way."""
    clock.set(START)
    program, first = await Program(site, "a").work(schedules=False), clock() // 10 * 10 + 10
    await program.app.aset_schedule("s", program.nap, args=["s", 500], every=10)
    await asyncio.sleep(12)
    assert program.begun == []
    await Program(site, "b").work()
    await asyncio.sleep(40)
    (info,) = await program.app.alist_schedules()
    earliest = await next_run(program)
    assert (info.next_at, earliest, caplog.text.count("keeps being skipped")) == (first + 10, first + 10, 1)
    assert (await program.app.arun_schedule("s")).id == info.job


@pytest.mark.extended
async def test_ten_thousand_cost_what_ten_do_and_fire_in_batches(kvorum_tasks, app, clock, monkeypatch):
    """Requests and rows are counted; an idle worker has nothing to do until the next due time."""
    store, client, echo, seen = app.store, app.connection.db.client, app.tasks["echo"], Counter()
    call, due = schedules.call_of(*echo.job_for([], {}, store.codec)), clock.ahead // DAY * DAY + DAY
    ask, get_range = Reader.ask, Transaction.read_range

    async def asking(*arguments):
        seen.update(requests=1)
        return await ask(*arguments)

    async def getting(*arguments, **options):
        seen.update(rows=len(rows := await get_range(*arguments, **options)))
        return rows

    async def put(tr, numbers):
        await store.check_format(tr, mark=True)
        for number in numbers:
            keyed = call | {"fields": call["fields"] | {"key": f"{number:04x}"}}
            state = {"task": "echo", "queue": "default", "call": keyed, "rule": [DAY, "UTC"], "since": clock.ahead}
            stored_schedules._write(store, tr, f"{number:05}", None, state | {"due": due})

    async def cost():
        seen.clear()
        return await app.connection.arun(client.run(stored_schedules.Runner(store, "default").tick)), +seen

    monkeypatch.setattr(Reader, "ask", asking)
    monkeypatch.setattr(Transaction, "read_range", getting)
    await app.connection.arun(client.run(lambda tr: put(tr, range(10))))
    of_ten = await cost()
    for first in range(0, 10_000, 2000):
        await app.connection.arun(client.run(lambda tr, first=first: put(tr, range(first, first + 2000))))
    assert await cost() == of_ten == (due, {"requests": 2, "rows": 1})
    assert await app.connection.arun(client.run(store.schedules)) == []  # for `tasks list` and the metrics
    assert [each.name for each in await app.alist_schedules(after="09997")] == ["09998", "09999"]
    clock.ahead += DAY
    assert (await cost())[1]["requests"] <= 6
    assert (await app.queue().astats()).waiting == stored_schedules.BATCH


def test_calls_commit_with_their_transaction(kvorum_tasks, app):
    """And the job has the options of its task."""

    def sign_up(tr, fail):
        app.set_schedule("s", app.tasks["echo"].using(priority=3, meta={"a": 1}), every=60, args=[1], tr=tr)
        app.pause_schedule("s", tr=tr)
        job = app.run_schedule("s", tr=tr)
        assert [each.paused for each in app.list_schedules(tr=tr)] == [True]
        if fail:
            raise OSError
        return job

    with pytest.raises(OSError):
        app.db.run(lambda tr: sign_up(tr, fail=True))
    assert (app.list_schedules(), kvorum_tasks.run(app)) == ([], [])
    job = app.db.run(lambda tr: sign_up(tr, fail=False))
    assert [(each.id, each.result, each.priority, each.meta) for each in kvorum_tasks.run(app)] == [
        (job.id, 1, 3, {"a": 1})
    ]


def test_pages_hold_each_schedule_of_both_kinds_once(app):
    """A prefix is one of the name, whatever follows it."""
    names = ["a", "a\0", "a/1", "a/2", "aé", "b"]
    for name in names[::2]:
        app.set_schedule(name, app.named("elsewhere"), cron="@daily", timezone=UTC)
    for name in names[1::2]:
        app.schedule(name, app.tasks["echo"], every=60)
        app.connection.run(app.connection.db.client.run(lambda tr, name=name: app.schedules[name].tick(app.store, tr)))
    found = []
    while page := app.list_schedules("a", after=found[-1] if found else None, limit=2):
        found += [each.name for each in page]
    assert (found, [each.name for each in app.list_schedules("a/")]) == (names[:-1], names[2:4])
    app.pause_schedule("b")
    assert app.db.get(("kvorum.tasks", "schedule", "b"))["since"] == schedules.NEVER  # for workers of 0.4.0


@pytest.mark.parametrize(
    ("call", "said"),
    [
        ("put(cron='0 0 30 2 *')", "no cron line"),
        ("put(cron='*/5 2 * 3 0L', timezone='Europe/Oslo')", "never run"),
        ("put(cron=5)", "cron must be"),
        ("put(cron='@daily', timezone='Oslo')", "Europe/Oslo"),
        ("put(cron='@daily', timezone=timezone(timedelta(hours=1)))", "with a name"),
        ("put(every=5, timezone='Europe/Oslo')", "no time zone"),
        ("put()", "either cron or every"),
        ("put(every=0)", "every must be"),
        ("put(every=5, args=[1, 2])", "do not fit"),
        ("put(every=5, kwargs=[1])", "must be a dict"),
        ("put(every=5, args=[object()])", "object"),
        ("put(every=5, args=['x' * 9000])", "8000 bytes"),
        ("put(every=5, tr=app.db)", "blocking db.run"),
        ("app.set_schedule('s', echo.using(at=5), every=5)", "for one job"),
        ("app.set_schedule('s', 'echo', every=5)", "@app.task"),
        ("app.set_schedule('s' * 501, echo, every=5)", "500 bytes"),
        ("app.set_schedule('', echo, every=5)", "not empty"),
        ("app.pause_schedule('s')", "no schedule"),
        ("app.resume_schedule('s')", "no schedule"),
        ("app.run_schedule('s')", "no schedule"),
        ("app.delete_schedule(5)", "a string"),
        ("app.list_schedules(limit=0)", "from 1 to"),
        ("app.list_schedules(after=5)", "after must be"),
    ],
)
def test_bad_call_is_refused_and_stores_nothing(app, call, said):
    """The message names the cause."""
    echo = app.tasks["echo"]
    names = {"app": app, "echo": echo, "put": lambda **given: app.set_schedule("s", echo, **given)}
    with pytest.raises((TypeError, ValueError, ScheduleNotFoundError), match=said):
        eval(call, globals() | names)
    assert [*app.db.keys()] == []


def test_expiry_counts_from_each_job(app, clock):
    """A fixed time would end all later jobs, and is refused."""
    app.set_schedule("s", app.tasks["echo"].using(expires=30), every=60)
    clock.ahead += DAY
    assert app.run_schedule("s").info().expires_at == clock.ahead + 30
    with pytest.raises(ValueError, match="for one job"):
        app.set_schedule("s", app.tasks["echo"].using(expires=datetime(2031, 1, 1, tzinfo=UTC)), every=60)
