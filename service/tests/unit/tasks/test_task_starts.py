"""A job's record tells of each start, and neither a soft timeout nor a report damages the job's work."""

import asyncio
import contextlib
import json
import sys
import time
import uuid
from datetime import UTC, datetime

import pytest

import kvorum
from kvorum_client.tasks._stored import joins
from kvorum_client.tasks._stored.store import Store
from tests.unit.tasks import programs
from tests.unit.tasks.programs import Program, simulated

clock = programs.clock


@pytest.fixture
def app(monkeypatch):
    monkeypatch.undo()  # the simulated clock
    with kvorum.connect("memory:?values=cbor") as db:
        yield kvorum.Tasks(db)


@pytest.mark.slow
@simulated
async def test_job_counts_all_deploys_and_keeps_five(site):
    """The count also outlasts a retry by hand."""
    program = Program(site, "a")
    job = await program.nap.aenqueue(0, 600)
    for number in range(8):
        await program.work()
        await site.until(lambda: program.inside)
        if number == 7:
            await job.acancel()
        program.engine.stop(0)
        await program.running
    await job.aretry()
    info = await job.ainfo()
    assert (info.starts, len(program.begun), info.attempts, info.errors) == (8, 8, 0, [])
    assert [each.number for each in info.interruptions] == [1, 4, 5, 6, 7]


@pytest.mark.slow
@simulated
async def test_task_that_catches_its_timeout_has_failed(site):
    """Only a soft timeout may end in a result."""
    program = await Program(site, "a").work()

    async def stubborn():
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.sleep(60)
        return kvorum.current_job().soft_timed_out

    assert await (await program.app.task(stubborn, name="soft", soft_timeout=1).aenqueue()).aresult(30) is True
    with pytest.raises(kvorum.JobFailedError, match="timeout of 1 s"):
        await (await program.app.task(stubborn, name="hard", timeout=1, attempts=1).aenqueue()).aresult(30)


def test_call_after_a_conflict_is_a_start(app, kvorum_tasks):
    """It uses no attempt."""

    @app.task
    def collide(tr):
        if tr.get("seen") is None:
            app.db.set("seen", True)

    collide.enqueue()
    [info] = kvorum_tasks.run(app)
    assert (info.attempts, info.starts, "conflict" in info.interruptions[0].reason) == (1, 2, True)


def test_soft_timeout_undoes_half_a_blocking_enqueue(app, kvorum_tasks, monkeypatch):
    """The time is up between the job's record and its count."""
    count = Store._count

    @app.task(soft_timeout=0.05, attempts=1)
    def crawl(tr):
        with contextlib.suppress(kvorum.SoftTimeoutError):
            while True:
                app.named("visit").using(tr=tr, queue="pages").enqueue()

    job = crawl.enqueue()
    monkeypatch.setattr(Store, "_count", lambda *arguments: (time.sleep(0.1), count(*arguments)))
    kvorum_tasks.run(app)
    assert job.info().state == "done"
    assert app.queue("pages").stats().waiting == len(app.queue("pages").jobs("waiting"))


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_soft_timeout_ends_a_loop_of_reads(app, kvorum_tasks):
    """It comes at any point of the loop, and the task still commits."""

    @app.task(soft_timeout=0.01, attempts=1)
    def poll(tr, number):
        with contextlib.suppress(kvorum.SoftTimeoutError):
            looping.append(number)  # on a slow machine, the time of some is up before this
            while True:
                tr.get("stock")
        tr.set("saved", number)

    looping = []
    polls = [poll.enqueue(number) for number in range(20)]
    kvorum_tasks.run(app)
    assert {polls[number].info().state for number in looping} == {"done"}


def test_soft_timeout_comes_again_after_a_finalizer_has_dropped_it(app, kvorum_tasks):
    """The garbage collector runs finalizers at any point of a task, and Python drops their errors."""

    class Slow:
        def __del__(self):
            while True:
                time.sleep(0.01)

    @app.task(soft_timeout=0.2, attempts=1)
    def work():
        try:
            Slow()
            time.sleep(60)
        except kvorum.SoftTimeoutError:
            return "interrupted"

    job, hook = work.enqueue(), sys.unraisablehook
    kvorum_tasks.run(app)
    assert (job.result(), sys.unraisablehook) == ("interrupted", hook)


@simulated
async def test_soft_timeout_undoes_half_an_async_enqueue(site, monkeypatch):
    """The time is up between a follower's record and its links."""
    program, link, whole = await Program(site, "a").work(), joins.link, []
    first = await program.nap.using(queue="idle").aenqueue(0)

    async def slowly(*arguments):
        await asyncio.sleep(2)
        await link(*arguments)

    async def crawl(tr):
        with contextlib.suppress(asyncio.CancelledError):
            while True:
                whole.append(await program.nap.using(tr=tr, after=[first], queue="idle").aenqueue(1))
        await program.nap.using(tr=tr, queue="idle").aenqueue("the rest")

    monkeypatch.setattr(joins, "link", slowly)
    await (await program.app.task(crawl, name="crawl", soft_timeout=1).aenqueue()).aresult(30)
    assert (len(whole), (await program.app.queue("idle").astats())[:2]) == (0, (2, 0))


def test_unfit_reports_cost_one_warning(app, kvorum_tasks, caplog):
    """The last fit report stays. Its size counts in UTF-8."""

    @app.task
    def convert():
        for value in ("é" * 490 + "\udc80", "x" * 1000, datetime.now(UTC), float("nan"), {(1, 2): 3}):
            kvorum.report_progress(value)

    convert.enqueue()
    [info] = kvorum_tasks.run(app)
    assert (info.state, info.progress, caplog.text.count("is skipped")) == ("done", "é" * 490 + "\udc80", 1)


def test_jobs_and_stats_have_a_json_form(app, kvorum_tasks):
    """Also with values that only CBOR has."""
    odd = {1: b"hi", "at": datetime(2030, 1, 1, tzinfo=UTC), "id": uuid.UUID(int=0), "far": float("inf")}
    job = app.task(name="odd")(lambda a, b: odd | {a: b}).enqueue("a", b=2)
    assert job.info().to_dict()["result"] is None
    kvorum_tasks.run(app)
    shown = job.info().to_dict()
    assert json.loads(json.dumps(shown, allow_nan=False)) == shown
    assert shown["result"] == {"1": "aGk=", "at": odd["at"].isoformat(), "id": str(odd["id"]), "far": "inf", "a": 2}
    assert (shown["arguments"], shown["starts"], app.queue().stats().to_dict()["done"]) == ([["a"], {"b": 2}], 1, 1)


def test_advice_on_a_codec_for_strings_works(app):
    """The program's own keys stay readable."""
    (strings := app.db.with_codec("str")).set("name", "Ana")
    with pytest.raises(TypeError, match=r"without that option.*app.db.with_codec\('str'\)"):
        kvorum.Tasks(strings).named("mail").enqueue("Ana")
    assert (app.named("mail").enqueue("Ana").info().state, app.db.with_codec("str").get("name")) == ("waiting", "Ana")


def test_repaired_follower_has_its_first_start(app, kvorum_tasks):
    """A task that refuses a second start must not refuse because its predecessor had failed."""
    first = app.task(name="first", attempts=1)(lambda: 1 / app.db.get("divisor")).enqueue()
    follower = app.task(name="once")(lambda: kvorum.current_job().starts).using(after=[first]).enqueue()
    for divisor in (0, 1):
        kvorum_tasks.run(app)
        assert (follower.info().state, follower.info().starts) == ("dead", 0)
        app.db.set("divisor", divisor)
        assert (first.retry(), follower.retry()) == (True, True)
    kvorum_tasks.run(app)
    assert (first.info().starts, follower.result(0)) == (3, 1)


def test_overlong_id_names_no_job(app):
    """A view passes on whatever id a browser sends, and answers JobNotFoundError with 404."""
    job = app.job("a" * 20_000)
    for call in (job.info, job.result):
        with pytest.raises(kvorum.JobNotFoundError):
            call()
    assert (job.cancel(), job.retry()) == (False, False)
