"""What a program sees of its tasks, through the fixture that runs them without a worker."""

from __future__ import annotations

import asyncio
import contextlib
import enum
import functools
import itertools
from datetime import UTC, datetime, timedelta

import pytest
from opentelemetry import propagate, trace
from opentelemetry.sdk.trace import TracerProvider

import kvorum
from kvorum_client.tasks._logging import failures
from kvorum_client.tasks._stored import store
from kvorum_client.tasks.eager import EagerWorker
from kvorum_client.toolkit import on_loop
from tests.support.limits import _patient_client  # noqa: F401 - a fixture


@pytest.fixture
def app(kvorum_tasks):
    """Its URL leads nowhere."""
    made = kvorum.Tasks("kvorum://nowhere.invalid/shop")

    @made.task(name="echo")
    def echo(value=None):
        return value

    return made


@pytest.fixture
def echo(app):
    return app.tasks["echo"]


def greet(greeting, name):
    return f"{greeting} {name}"


@pytest.mark.parametrize("value", [None, 0, {"a": [1]}, "x" * 5000], ids=lambda value: str(value)[:9])
def test_job_has_its_arguments_and_its_result(kvorum_tasks, app, echo, value):
    """Large ones too; and all keys of a done job expire."""
    job = echo.using(meta={"by": "me"}).enqueue(value=value)
    assert (job.info().state, job.info().arguments, echo(3)) == ("waiting", ([], {"value": value}), 3)
    with pytest.raises(TimeoutError):
        job.result(0)
    (info,) = kvorum_tasks.run(app)
    assert (info.state, info.attempts, info.meta, app.job(job.id).result()) == ("done", 1, {"by": "me"}, value)
    assert info.enqueued_at <= info.started_at <= info.finished_at
    keys = [key for key in app.db.keys() if job.id in key]  # noqa: SIM118 - no dict
    assert len(keys) == (4 if value and len(value) > 1000 else 2)
    assert all(80_000 < app.db.ttl(key) <= 86_400.5 for key in keys)


def test_order_is_by_priority_then_by_due_time(kvorum_tasks, app, echo):
    """Over all queues; delayed jobs come last, without waiting."""
    echo.using(delay=timedelta(days=2)).enqueue("later")
    echo.using(at=datetime.now(UTC) + timedelta(days=1)).enqueue("tomorrow")
    echo.using(priority=-1).enqueue("low")
    echo.enqueue("first")
    echo.using(queue="other").enqueue("second")
    echo.using(priority=5).enqueue("urgent")
    assert [job.result for job in kvorum_tasks.run(app, delayed=False)] == ["urgent", "first", "second", "low"]
    assert [job.result for job in kvorum_tasks.run(app)] == ["tomorrow", "later"]


def test_retries_back_off_with_jitter_until_the_job_is_dead(kvorum_tasks, app):
    """`retry` gives it all attempts again."""

    @app.task(attempts=4, backoff=1000)
    def broken():
        raise KeyError(kvorum.current_job().attempts)

    job = broken.enqueue()
    *delayed, dead = kvorum_tasks.run(app)
    for info, longest in zip(delayed, (1000, 2000, 3600), strict=True):
        assert longest / 2 <= info.due_at - info.started_at < longest + 100
    assert (dead.state, dead.error_type, kvorum.current_job()) == ("dead", "builtins.KeyError", None)
    assert "kvorum_client" not in dead.error
    with pytest.raises(kvorum.JobFailedError, match="KeyError: 4"):
        job.result()
    assert (job.cancel(), job.retry(), job.retry(), len(kvorum_tasks.run(app))) == (False, True, False, 4)
    assert app.queue().stats()[:7] == (0, 0, 0, 1, 0, 0, 8)


@pytest.mark.parametrize(
    ("raised", "states"),
    [
        (UnicodeError(), ["dead"]),
        (ExceptionGroup("", [kvorum.RetryTask(), ExceptionGroup("", [UnicodeError()])]), ["dead"]),
        (ExceptionGroup("", [kvorum.RetryTask(after=5000)]), ["delayed", "dead"]),
        (ExceptionGroup("", [OSError()]), ["waiting", "dead"]),
        (kvorum.RetryTask(after=5000), ["delayed", "dead"]),
        (SystemExit(1), ["waiting", "dead"]),
        (asyncio.CancelledError(), ["waiting", "dead"]),
        (OSError("\0\U0001f600\udc00" * 9999), ["waiting", "dead"]),
    ],
    ids=lambda each: type(each).__name__,
)
@pytest.mark.parametrize("is_async", [False, True])
def test_what_a_task_raises_decides_its_next_attempt(kvorum_tasks, app, caplog, raised, states, is_async):
    """Its writes are dropped, the stored error is short, and the log can be written as UTF-8."""

    def task(tr):
        tr.set("written", True)
        raise raised

    async def async_task(tr):
        task(tr)

    job = app.task(attempts=2, backoff=0, final=ValueError)(async_task if is_async else task).enqueue()
    assert [info.state for info in kvorum_tasks.run(app)] == states
    assert app.db.get("written") is None
    assert len(str(app.db.get(("kvorum.tasks", "job", job.id))).encode()) < 7000
    assert job.info().error.encode()
    assert b"dead letter" in caplog.text.encode()


def test_writes_result_and_new_jobs_are_one_commit(kvorum_tasks, app, echo):
    """A conflict runs the function again within its attempt."""
    runs = []

    @app.task
    def ship(tr, order):
        runs.append(tr.get("stock", 0))
        app.db.set_if_absent("stock", 5)
        tr.set(("order", order), "shipped")
        return echo.using(tr=tr).enqueue(order).id

    job, client = ship.enqueue(7), app.db.db.client
    begin = app.connection.run(client.get_read_version())
    shipped, echoed = kvorum_tasks.run(app)
    assert (runs, shipped.attempts, job.result(), echoed.result) == ([0, 5], 1, echoed.id, 7)

    async def commit_of_the_order():
        events = []
        async with client.watch(from_version=begin) as watch:
            async for event in watch:
                events.append(event)
                if event.key == app.db.db.space.pack(("order", 7)):
                    version = event.version
                if echoed.id.encode() in event.key and b'"state":"done"' in (event.value or b""):
                    return {each.key for each in events if each.version == version}
        return None

    keys = app.connection.run(on_loop(commit_of_the_order()))
    assert {app.store.space.pack(("job", each.id)) for each in (job, echoed)} < keys


def test_task_that_cancels_its_transaction_is_done_without_writes(kvorum_tasks, app):
    """It does not stay running."""

    @app.task
    def undecided(tr):
        tr.set("written", True)
        tr.cancel()
        return 1

    job = undecided.enqueue()
    kvorum_tasks.run(app)
    assert (job.result(0), app.db.get("written")) == (1, None)


def test_cancelled_job_writes_nothing(kvorum_tasks, app):
    """Though its function runs to its end."""

    @app.task
    def doomed(tr):
        tr.set("written", True)
        assert app.job(kvorum.current_job().id).cancel()

    job = doomed.enqueue()
    assert [info.state for info in kvorum_tasks.run(app)] == ["cancelled"]
    assert (app.db.get("written"), app.queue().stats()[:7]) == (None, (0, 0, 0, 0, 0, 1, 0))
    with pytest.raises(kvorum.JobFailedError, match="was cancelled"):
        job.result()


def test_retried_job_does_not_expire(app, echo):
    """Nor do its large arguments."""
    job = echo.enqueue("x" * 5000)
    assert (job.cancel(), job.retry()) == (True, True)
    assert {app.db.ttl(key) for key in app.db.keys()} == {float("inf")}  # noqa: SIM118 - no dict


def test_key_holds_while_a_job_is_unfinished(kvorum_tasks, app, echo):
    """Also against `retry`."""
    once = echo.using(key=("order", 7))
    first = once.enqueue(1)
    assert once.enqueue(2).id == first.id
    first.cancel()
    second = once.using(delay=60).enqueue(3)
    assert (first.retry(), first.info().state) == (False, "cancelled")
    assert once.enqueue(4).id == second.id != first.id
    assert [job.result for job in kvorum_tasks.run(app)] == [3]
    assert (first.retry(), once.enqueue(5).id) == (True, first.id)


def test_key_without_its_job_is_free(app, echo):
    """As after an import of a part of the keys."""
    first = echo.using(key=7).enqueue()
    app.db.delete(("kvorum.tasks", "job", first.id))
    assert echo.using(key=7).enqueue().info().state == "waiting"


@pytest.mark.parametrize("with_tr", [False, True])
def test_task_enqueues_its_successor_under_its_own_key(kvorum_tasks, app, with_tr):
    """An attempt that fails afterwards neither forks the chain nor is overtaken."""
    runs = []

    @app.task(backoff=100)
    def poll(tr, left):
        runs.append(left)
        if left:
            following = poll.using(tr=tr if with_tr else None, key=7).enqueue(left - 1)
            assert following.id != kvorum.current_job().id
        if runs == [2]:
            raise OSError

    poll.using(key=7).enqueue(2)
    with pytest.raises(RuntimeError, match="do not end"):
        kvorum_tasks.run(app, most=2)
    assert poll.using(key=7).enqueue(9).info().arguments == ([1], {})
    kvorum_tasks.run(app)
    assert (runs, app.db.count(("kvorum.tasks", "key"))) == ([2, 2, 1, 0], 0)


def test_keyed_job_follows_its_task_out_of_a_queue_without_workers(app, echo):
    """With its id, its arguments and its due time."""
    job = echo.using(queue="old", key=7, delay=60).enqueue("first")
    due_at = job.info().due_at
    info = echo.using(key=7).enqueue("second").info()
    assert (info.id, info.queue, info.due_at, info.arguments) == (job.id, "default", due_at, (["first"], {}))
    assert (app.queue("old").stats().delayed, app.queue().stats().delayed) == (0, 1)


@pytest.mark.slow
def test_listing_has_large_values_or_says_where_they_are(kvorum_tasks, app, echo, monkeypatch):
    """It loads only so many bytes."""
    for _ in range(10):
        echo.enqueue("x" * 2000)
    kvorum_tasks.run(app)
    assert {(job.result, job.arguments[0][0]) for job in app.queue().jobs("done")} == {("x" * 2000,) * 2}
    assert app.queue().jobs("done", 0) == []
    monkeypatch.setattr(store, "LISTED_BYTES_MAX", 1)
    with pytest.raises(ValueError, match=r"info\(\)"):
        _ = app.queue().jobs("done")[-1].result


@pytest.mark.slow
def test_jobs_outlive_a_change_between_json_and_cbor(kvorum_tasks, app):
    """Old and new producers and workers meet during the rollout."""
    apps = [kvorum.Tasks(app.db.with_codec(name)) for name in ("json", "cbor")]
    tasks = [each.task(name="same")(lambda value: value) for each in apps]
    for worker, value in itertools.product(apps, ("abc", "abcdef", {"a": [1]})):
        jobs = [task.enqueue(value) for task in tasks]
        kvorum_tasks.run(worker)
        assert [job.result(0) for job in jobs] == [value, value]


class DeclinedError(Exception):
    pass


@pytest.mark.parametrize(
    "raised",
    [
        ValueError("no such order: 7"),
        KeyError("a"),
        OSError(),
        DeclinedError("two\nValueError: lines"),
        ExceptionGroup("several", [OSError("inner")]),
    ],
    ids=repr,
)
def test_error_message_is_that_of_the_last_exception(kvorum_tasks, app, raised):
    """Without its class, its traceback and its cause."""

    @app.task(attempts=1)
    def broken():
        try:
            int("cause")
        except ValueError as cause:
            raise raised from cause

    assert broken.enqueue().info().error_message is None
    assert kvorum_tasks.run(app)[0].error_message == str(raised)


def test_options_take_enums_and_a_delay_that_has_passed(app, echo):
    """As in ``delay=deadline - now``."""
    info = echo.using(priority=enum.IntEnum("Rank", "LOW HIGH").HIGH, delay=-0.01).enqueue().info()
    assert (info.priority, info.state) == (2, "waiting")


def test_schedule_warns_only_once_a_worker_serves_its_app(app, echo, caplog, monkeypatch):
    """A factory or a test may call it anywhere, also for another app within a worker."""
    app.schedule("in a factory", echo, every=5)
    monkeypatch.setattr(failures, "served", app)
    kvorum.Tasks().schedule("of another app", echo, every=5)
    app.schedule("in a factory", echo, every=5)
    app.schedule("late", echo, every=5)
    assert [each.args for each in caplog.records if "too late" in each.msg] == [("late",)]


def test_queue_is_deleted_once_it_is_empty(kvorum_tasks, app, echo):
    """A purge with a wrong state deletes nothing."""
    queue = app.queue()
    echo.enqueue()
    echo.using(delay=60).enqueue()
    kvorum_tasks.run(app, delayed=False)
    queue.pause()
    with pytest.raises(ValueError, match="no state 'typo'"):
        queue.purge("delayed", "typo")
    with pytest.raises(ValueError, match="still has delayed jobs"):
        queue.delete()
    assert (queue.purge(), len(queue.jobs("done"))) == (1, 1)
    queue.delete()
    assert [*app.db.keys()] == [("kvorum.tasks", "format")]


@pytest.mark.parametrize(
    ("function", "why"),
    [
        (lambda other: None, "do not fit the task echo(other): missing a required argument: 'other'"),
        (lambda value: object(), "not JSON serializable"),
        (lambda value: "x" * 2**20, "result may have 1048576 bytes"),
        (lambda value: asyncio.sleep(0), "nobody awaited"),
    ],
)
def test_job_that_can_never_succeed_is_dead_at_once_and_says_why(kvorum_tasks, app, echo, function, why):
    """The worker has another version of the function."""
    echo.enqueue(value=1)
    worker = kvorum.Tasks(app.db)
    worker.task(name="echo")(function)
    (info,) = kvorum_tasks.run(worker)
    assert info.state == "dead"
    assert why in info.error


@pytest.mark.parametrize(
    ("mistake", "said"),
    [
        ("echo.enqueue(1, 2)", "do not fit"),
        ("echo.enqueue(object())", "JSON serializable: make a dict of it"),
        ("echo.enqueue(datetime.now(UTC))", "values=cbor"),
        ("echo.using(at='2030-01-01')", "datetime.fromisoformat"),
        ("echo.using(priority=True)", "priority must be"),
        ("app.queue().jobs('dead', -1)", "0 or more"),
        ("app.schedule('s', echo, cron='@daily', timezone='utc')", "write it as 'UTC'"),
        ("app.schedule('s', echo, cron='@daily', timezone='new york')", "write it as 'America/New_York'"),
        ("echo.using(at=datetime(2030, 1, 1))", "time zone"),
        ("echo.using(at=1, delay=1)", "not both"),
        ("echo.using(delay=float('nan'))", "delay must be"),
        ("echo.using(priority=101)", "priority must be"),
        ("echo.using(key='k' * 1000)", "1000 bytes"),
        ("echo.using(tr=app.db).enqueue()", "needs the tr"),
        ("app.task(limit=0)", "limit must be"),
        ("app.task(final=['ValueError'])", "classes of exceptions"),
        ("app.task(retries=3)", "no option retries, but name, .*attempts"),
        ("app.task(lambda self, order: None)", "plain function"),
        ("echo.enqueue(1, delay=5)", r"using\(delay="),
        ("echo.using(delay=5)(1)", "without its options"),
        ("app.schedule('s', echo, every=5, args='a')", "list or a tuple"),
        ("[app.schedule('s', echo, every=5, args=[n]) for n in (1, 2)]", "another name"),
        ("[app.schedule('s', echo, every=n) for n in (1, 2)]", "another name"),
        ("[app.task(lambda n=n: n) for n in (1, 2)]", "another name"),
        ("[app.task(functools.partial(greet, n)) for n in (1, 2)]", "another name"),
        ("[app.task(kvorum.Tasks().queue) for _ in (1, 2)]", "another name"),
        ("app.task('name')", "by name"),
        ("app.task(lambda: (yield))", "function that returns"),
        ("app.task(name='echo')(len)", "another name"),
        ("app.schedule('s', echo)", "either cron or every"),
        ("app.schedule('s', echo, cron='often')", "no cron line"),
        ("app.schedule('s', echo, every=5, args=[1, 2])", "do not fit"),
        ("app.queue().purge('running')", "cancel them"),
        ("app.queue().jobs('failed')", "no state"),
        ("app.job(echo)", "job.id"),
        ("kvorum.Tasks('redis://x')", "kvorum://"),
    ],
)
def test_mistake_is_refused_where_it_is_made(app, echo, mistake, said):
    """And nothing is stored."""
    with pytest.raises((TypeError, ValueError), match=said):
        eval(mistake, globals() | {"app": app, "echo": echo})
    assert app.db.count() == 0


def test_module_may_define_its_tasks_and_schedules_again(app):
    """As when it is reloaded."""
    for _ in range(2):
        task = app.task(functools.wraps(greet)(functools.partial(greet)))
        app.schedule("s", task, every=5, args=["hello", "Ana"])
    assert (app.tasks[task.name], [*app.schedules]) == (task, ["s"])


def test_decorator_may_supply_arguments(kvorum_tasks, app):
    """And ``tr`` is found below decorators."""

    def polite(function):
        return functools.wraps(function)(lambda *args: function(*args, session="open"))

    @app.task
    @polite
    def plain(order, session):
        return order, session

    @app.task
    @polite
    def with_tr(tr, order, session):
        return tr.get("missing", order), session

    @app.task
    @kvorum.transactional
    def transactional(tr, order):
        return tr.get("missing", order)

    for order, task in enumerate((plain, with_tr, transactional)):
        task.enqueue(order)
    assert [job.result for job in kvorum_tasks.run(app)] == [[0, "open"], [1, "open"], 2]


def test_forgotten_await_is_named_in_the_warning(echo):
    """Once, and not as a function inside of kvorum."""
    with pytest.warns(RuntimeWarning, match="aenqueue' was never awaited"):
        echo.aenqueue()


def test_task_may_wait_for_a_job_only_with_a_timeout(kvorum_tasks, app, echo):
    """Otherwise such tasks could take all slots for ever."""
    first = echo.enqueue(1)

    @app.task(attempts=1)
    def blocking(timeout):
        return first.result(timeout)

    @app.task(attempts=1)
    async def awaiting(timeout):
        return await first.aresult(timeout)

    kvorum_tasks.run(app)
    for task in (blocking, awaiting):
        task.enqueue(None)
        task.enqueue(60)
        refused, done = kvorum_tasks.run(app)
        assert ("needs a timeout" in refused.error, done.result) == (True, 1)


def test_fixture_logs_why_an_attempt_failed(kvorum_tasks, app, caplog):
    """Pytest shows that with a test that fails."""
    app.task(name="broken", attempts=1)(lambda: 1 / 0).enqueue()
    kvorum_tasks.run(app)
    assert "of broken failed; it is now a dead letter" in caplog.text
    assert "ZeroDivisionError" in caplog.text


@pytest.mark.slow
def test_queue_is_paused_listed_and_purged(kvorum_tasks, app, echo):
    """Purging takes several commits, and frees keys and large arguments."""
    queue = app.queue()
    queue.pause()
    jobs = app.db.run(lambda tr: [echo.using(tr=tr).enqueue(number) for number in range(450)])
    echo.using(delay=60, key="k").enqueue("x" * 5000)
    stats = queue.stats()
    assert (kvorum_tasks.run(app), stats[:2], stats.paused) == ([], (450, 1), True)
    assert stats.oldest_due_at == pytest.approx(jobs[0].info().due_at, abs=1e-5)
    assert [job.id for job in queue.jobs("waiting", 3)] == [job.id for job in jobs[:3]]
    assert (queue.purge(), queue.stats().paused) == (451, True)
    queue.resume()
    assert queue.stats() == (0, 0, 0, 0, 0, 0, 0, False, None)
    assert {key[1] for key in app.db.keys()} == {"format", "count"}  # noqa: SIM118 - no dict
    with pytest.raises(kvorum.JobNotFoundError):
        jobs[0].result()


@pytest.mark.parametrize("state", ["waiting", "done"])
def test_pages_have_each_job_once(kvorum_tasks, app, echo, state):
    """Finished ones latest first."""
    ids = [echo.enqueue().id for _ in range(5)]
    if state == "done":
        kvorum_tasks.run(app)
    found, after = [], None
    for _ in range(3):
        tr = app.db.db.client.transaction()
        page, after = app.connection.run(app.store.page(tr, "default", state, after=after, limit=2))
        found += [job.id for job in page]
    assert (found, after) == (ids[:: -1 if state == "done" else 1], None)


def test_transaction_of_another_connection_must_lead_to_the_same_database(tmp_path):
    """One that raises enqueues nothing."""
    with kvorum.connect(f"file:{tmp_path}") as own, kvorum.connect(f"file:{tmp_path}") as same:
        app = kvorum.Tasks(own)
        task = app.task(lambda: None)
        assert same.run(lambda tr: task.using(tr=tr).enqueue()).info().state == "waiting"
        with pytest.raises(ZeroDivisionError):
            own.run(lambda tr: (task.using(tr=tr).enqueue(), 1 / 0))
        with kvorum.connect("memory:") as other, pytest.raises(ValueError, match="another database"):
            other.run(lambda tr: task.using(tr=tr).enqueue())
        assert app.queue().stats().waiting == 1


async def test_async_twins_and_tasks_in_an_async_test(kvorum_tasks, app, echo):
    """An async task runs on the test's loop; a transaction does not commit without its await."""
    loop = asyncio.get_running_loop()

    @app.task
    async def here():
        return asyncio.get_running_loop() is loop

    @app.task(attempts=1)
    async def forgetful(tr):
        echo.using(tr=tr).aenqueue(1)

    queue, jobs = app.queue(), [await task.aenqueue() for task in (here, echo, forgetful, echo)]
    waiting = asyncio.create_task(jobs[0].aresult())
    await queue.apause()
    assert await kvorum_tasks.arun(app) == []
    await queue.aresume()
    assert await jobs[3].acancel()
    assert [job.state for job in await kvorum_tasks.arun(app)] == ["done", "done", "dead"]
    assert await waiting is True
    assert "await task.using(tr=tr).aenqueue(" in (await queue.ajobs("dead"))[0].error
    assert (await jobs[2].aretry(), (await jobs[2].ainfo()).state, await queue.apurge()) == (True, "waiting", 1)
    assert (await queue.astats()).done == 2


def test_hooks_see_the_job_its_trace_and_its_exception(kvorum_tasks, app):
    """One that swallows the exception does not make a success of it."""
    seen = []

    @contextlib.contextmanager
    def hook(job):
        seen.append(trace.get_current_span(propagate.extract(job.trace)).get_span_context().span_id)
        with contextlib.suppress(ZeroDivisionError):
            yield

    app.around.append(hook)
    with TracerProvider().get_tracer("test").start_as_current_span("request") as span:
        app.task(attempts=1)(lambda: 1 / 0).enqueue()
    assert [job.state for job in kvorum_tasks.run(app)] == ["dead"]
    assert seen == [span.get_span_context().span_id]


def test_fixture_ends_a_task_that_enqueues_itself_for_ever(kvorum_tasks, app):
    """It says which."""

    @app.task(name="poll")
    def poll():
        poll.using(delay=60).enqueue()

    poll.enqueue()
    with pytest.raises(RuntimeError, match="poll is next"):
        kvorum_tasks.run(app, most=3)
    assert app.queue().stats()[:5] == (0, 1, 0, 0, 3)


async def test_eager_workers_side_by_side_end_their_own_jobs(app):
    """In the eager mode, each call of a ``gather`` has a worker of its own."""
    begun, both = asyncio.Event(), asyncio.Barrier(2)

    @app.task(name="meet")
    async def meet():
        begun.set()
        await both.wait()

    jobs = [await meet.aenqueue() for _ in range(2)]
    first = asyncio.create_task(EagerWorker().arun(app))
    await begun.wait()
    await asyncio.gather(first, EagerWorker().arun(app))

    assert [(await job.ainfo()).state for job in jobs] == ["done", "done"]
