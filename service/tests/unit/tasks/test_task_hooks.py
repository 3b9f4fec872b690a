"""Hooks, the caller's context, soft timeouts, progress and names, without a worker."""

import asyncio
import contextlib
import enum
import signal
import socket
import threading
import time
import uuid
from contextvars import ContextVar

import pytest
from structlog.contextvars import bound_contextvars, get_contextvars

import kvorum
from kvorum_client.tasks._attempt import progress, stopwatch
from kvorum_client.tasks.eager import EagerWorker

request_id = ContextVar("request_id", default=None)


@pytest.fixture
def app(kvorum_tasks):
    return kvorum.Tasks("kvorum://nowhere.invalid/shop")


def until(condition):
    while not condition():
        time.sleep(0.005)


def progress_keys(app):
    return app.connection.run(app.connection.db.client.run(lambda tr: tr.get_keys(*app.store.space.range("progress"))))


def test_hooks_of_both_kinds_wrap_tasks_of_both_kinds(app, kvorum_tasks):
    """The first is outermost, and a run counts as one process."""
    seen = []

    @contextlib.contextmanager
    def plain(job):
        seen.append(f"plain {job.task}")
        yield
        seen.append("plain ends")

    @contextlib.asynccontextmanager
    async def waiting(job):
        seen.append(f"async {job.task}")
        yield
        seen.append("async ends")

    app.around += [plain, waiting]
    app.on_process_start(lambda: seen.append("start"))
    app.on_process_stop(lambda: seen.append("stop"))
    app.task(name="a")(lambda: None).enqueue()

    @app.task(name="b")
    async def b(): ...

    b.enqueue()
    assert [job.state for job in kvorum_tasks.run(app)] == ["done", "done"]
    ends = "async ends", "plain ends"
    assert seen == ["start", "plain a", "async a", *ends, "plain b", "async b", *ends, "stop"]


@pytest.mark.parametrize("takes_tr", [False, True])
def test_a_blocking_task_gets_what_async_hooks_set_and_they_get_its_exception(app, kvorum_tasks, takes_tr):
    """It stays in its thread, where no loop runs, while the hooks' own tasks go on."""
    seen, beat = [], threading.Event()

    @contextlib.asynccontextmanager
    async def append(job):
        with request_id.set(f"{request_id.get()} {kvorum.current_job().task}"):
            asyncio.get_running_loop().call_later(0.01, beat.set)
            try:
                yield
            except KeyError:
                seen.append(request_id.get())
                raise

    def work():
        assert beat.wait(60)
        seen.append((request_id.get(), threading.current_thread(), asyncio.run(asyncio.sleep(0, "own loop"))))
        raise KeyError

    app.around += [append, lambda _: request_id.set(f"{request_id.get()} and"), append]
    app.task(name="w", attempts=1)((lambda tr: work()) if takes_tr else work).enqueue()
    assert [job.error_type for job in kvorum_tasks.run(app)] == ["builtins.KeyError"]
    assert seen == [("None w and w", threading.current_thread(), "own loop"), "None w and w", "None w"]
    assert request_id.get() is None


@pytest.mark.parametrize("takes_tr", [False, True])
def test_an_async_hook_that_is_cancelled_waits_for_its_blocking_task(app, kvorum_tasks, takes_tr):
    """Nothing can stop the task, so its result stands, and the hook keeps what it holds until then."""
    seen, deadlines = [], []

    @contextlib.asynccontextmanager
    async def deadline(_job):
        async with asyncio.timeout(None) as timeout:
            deadlines.append((asyncio.get_running_loop(), timeout))
            try:
                yield
            finally:
                seen.append("hook ends")

    def work():
        loop, timeout = deadlines[-1]
        loop.call_soon_threadsafe(timeout.reschedule, 0)
        until(timeout.expired)
        asyncio.run_coroutine_threadsafe(asyncio.sleep(0), loop).result()
        seen.append("task ends")

    app.around.append(deadline)
    app.task(name="w", attempts=1)((lambda tr: work()) if takes_tr else work).enqueue()
    assert ([job.state for job in kvorum_tasks.run(app)], seen) == (["done"], ["task ends", "hook ends"])


def test_an_async_hook_that_raises_keeps_a_blocking_task_from_running(app, kvorum_tasks):
    """As a guard does."""

    @contextlib.asynccontextmanager
    async def guard(job):
        yield job.meta["tenant"]

    app.around.append(guard)
    app.task(name="w", attempts=1)(lambda: app.db.set("ran", True)).using(meta={"a": 1}).enqueue()
    assert ([job.error_type for job in kvorum_tasks.run(app)], app.db.get("ran")) == (["builtins.KeyError"], None)


@pytest.mark.parametrize(
    "value", [{"admin"}, uuid.UUID(int=7), (1, 2), [{7: 1}], {"a": enum.StrEnum("Role", "admin").admin}, b"x"], ids=repr
)
def test_a_value_that_json_would_change_is_not_carried(app, value):
    """Neither from a variable nor from a function."""
    app.carry(request_id)
    app.carry(get_contextvars, bound_contextvars)
    task = app.task(name="w")(lambda: None)
    with request_id.set(value), pytest.raises(TypeError, match="'request_id'"):
        task.enqueue()
    with bound_contextvars(user=value), pytest.raises(TypeError, match="'user'"):
        task.enqueue()
    assert app.queue().stats().waiting == 0


def test_each_dead_letter_gets_one_job_of_each_hook_and_a_hook_gets_none(app, kvorum_tasks):
    """A job that is retried and dies again is told again."""

    @app.on_failure
    def count(tr, job):
        tr.set(job.id, [*tr.get(job.id, []), job.error_message])

    @app.on_failure(attempts=2)
    async def broken(job):
        raise KeyError(job.id)

    job = app.task(name="fail", attempts=3, queue="q")(lambda: 1 / 0).enqueue()
    kvorum_tasks.run(app)
    assert app.db.get(job.id) == ["division by zero"]
    assert job.retry()
    kvorum_tasks.run(app)
    assert app.db.get(job.id) == ["division by zero"] * 2
    assert sorted(each.attempts for each in app.queue("q").jobs("dead")) == [2, 2, 3]


def test_the_failure_hook_hears_of_expiry_and_of_failed_predecessors(app, kvorum_tasks):
    """But not of a job that its caller has cancelled."""
    heard = []
    app.on_failure(lambda job: heard.append((job.id, job.state)))
    divide = app.task(name="divide", attempts=1)(lambda by: 1 / by)
    dead, cancelled = divide.enqueue(0), divide.enqueue(1)
    after_dead, after_cancelled = (divide.using(after=[each]).enqueue(1) for each in (dead, cancelled))
    expired = kvorum.Tasks(app.db).named("divide").using(expires=0.01).enqueue(1)
    cancelled.cancel()
    time.sleep(0.02)
    kvorum_tasks.run(app)
    ends = {dead: "dead", after_dead: "dead", after_cancelled: "cancelled", expired: "cancelled"}
    assert sorted(heard) == sorted((job.id, state) for job, state in ends.items())


def test_the_context_travels_on_to_later_jobs_and_to_no_other(app, kvorum_tasks):
    """With a context variable and with structlog; too much of it stores nothing."""
    app.carry(request_id)
    app.carry(get_contextvars, bound_contextvars)
    seen, user = {}, {"id": 7, "roles": ["ü", None, 1.5, True]}

    @app.task
    async def last(name):
        seen[name] = request_id.get(), get_contextvars().get("user")

    @app.task
    def first(tr):
        last.using(tr=tr).enqueue("inner")

    token = request_id.set("r1")
    with bound_contextvars(user=user):
        first.enqueue()
    request_id.reset(token)
    last.using(delay=60).enqueue("other")
    kvorum_tasks.run(app)
    assert seen == {"inner": ("r1", user), "other": (None, None)}
    with bound_contextvars(body="x" * 2000), pytest.raises(ValueError, match=r"2000 bytes.*'body'"):
        first.enqueue()
    assert app.queue().stats().waiting == 0


@pytest.mark.parametrize("wait", [lambda _: time.sleep(600), lambda line: line.recv(1)], ids=["sleep", "socket"])
def test_a_task_catches_its_soft_timeout_and_commits(app, kvorum_tasks, wait):
    """The handler of SIGALRM stays the program's."""
    alarm = signal.getsignal(signal.SIGALRM)

    @app.task(soft_timeout=0.2)
    def slow(tr):
        with contextlib.suppress(kvorum.SoftTimeoutError):
            wait(ours)
        tr.set("saved", signal.getsignal(signal.SIGALRM) is alarm)

    slow.enqueue()
    ours, theirs = socket.socketpair()
    with ours, theirs:
        assert [job.state for job in kvorum_tasks.run(app)] == ["done"]
    assert app.db.get("saved") is True


def test_a_soft_timeout_leaves_no_read_open(app):
    """The signal comes just while a read of tr is being counted."""
    marks = []

    def slow_report(mark):
        marks.append(mark)
        time.sleep(0.4 * (marks == ["start", "start", "wait"]))

    @app.task(soft_timeout=0.2, attempts=1)
    def read(tr):
        with contextlib.suppress(kvorum.SoftTimeoutError):
            tr.get("x")
            time.sleep(600)

    read.enqueue()
    token = stopwatch.report.set(slow_report)
    try:
        assert [job.error for job in EagerWorker().run(app)] == [None]
    finally:
        stopwatch.report.reset(token)
    assert marks.count("wait") == marks.count("resume") > 0


def test_a_soft_timeout_ends_with_the_call(app, kvorum_tasks):
    """Slow hooks neither count nor are interrupted."""

    @contextlib.contextmanager
    def slow_hook(_):
        time.sleep(0.4)
        yield
        time.sleep(0.4)

    app.around.append(slow_hook)
    app.task(name="quick", soft_timeout=0.3, attempts=1)(lambda: None).enqueue()
    assert [job.error for job in kvorum_tasks.run(app)] == [None]


def test_an_async_task_is_cancelled_at_its_soft_timeout(app, kvorum_tasks):
    """It may catch that and return."""

    @app.task(soft_timeout=0.01, final=kvorum.SoftTimeoutError)
    async def slow(catches):
        with contextlib.suppress(*[asyncio.CancelledError] * catches):
            await asyncio.sleep(600)
        return "partial"

    caught, failed = slow.enqueue(1), slow.enqueue(0)
    assert len(kvorum_tasks.run(app)) == 2
    assert caught.result() == "partial"
    assert "soft_timeout of 0.01 s" in failed.info().error_message


def test_progress_shows_before_the_commit_and_a_tight_loop_costs_one_write(app, kvorum_tasks, monkeypatch):
    """The last value comes with the end, and a purge deletes it."""
    monkeypatch.setattr(progress, "APART_S", 600)
    seen = []

    @app.task
    def work(tr):
        tr.set("x", tr.get("x", 0))
        kvorum.report_progress(0)
        until(lambda: job.info().progress == 0)
        for step in range(10_000):
            kvorum.report_progress({"done": step})
        seen.append([each.progress for each in app.queue().jobs("running")])

    job = work.enqueue()
    kvorum_tasks.run(app)
    assert (seen, job.info().progress) == ([[0]], {"done": 9999})
    app.queue().purge("done")
    assert progress_keys(app) == []


def test_an_attempt_that_has_lost_its_job_writes_no_progress(app, kvorum_tasks, monkeypatch):
    """A retry clears what it wrote before."""
    monkeypatch.setattr(progress, "APART_S", 0.01)

    @app.task
    def work():
        kvorum.report_progress(1)
        until(lambda: job.info().progress == 1)
        job.cancel()
        kvorum.report_progress(2)
        until(lambda: progress.present.get()._is_over)

    job = work.enqueue()
    kvorum_tasks.run(app)
    assert job.info().progress == 1
    assert job.retry()
    assert (job.info().progress, progress_keys(app)) == (None, [])


def test_progress_expires_with_its_job(app, kvorum_tasks):
    """Its key gets the TTL of keep."""
    app.task(name="work", keep=500)(lambda: kvorum.report_progress(1)).enqueue()
    kvorum_tasks.run(app)
    keys = progress_keys(app)
    (left,) = app.connection.run(app.connection.db.client.run(lambda tr: tr.ttl_many(keys)))
    assert left <= 501


def test_a_job_by_name_has_the_rules_of_the_worker(app, kvorum_tasks):
    """It takes the options of using."""
    app.task(name="fail", attempts=2)(lambda a, b: a / b)
    named = kvorum.Tasks(app.db).named("fail").using(key=1, priority=3, queue="q")
    job = named.enqueue(1, b=0)
    assert named.enqueue(2, 2).id == job.id
    assert [(each.state, each.priority) for each in kvorum_tasks.run(app)] == [("delayed", 3), ("dead", 3)]


@pytest.mark.parametrize(
    ("call", "text"),
    [
        (lambda app: app.on_failure(lambda: None), r"hook\(job\)"),
        (lambda app: app.on_failure("name"), r"hook\(job\)"),
        (lambda app: [app.on_failure(lambda _: None) for _ in "ab"], "another name"),
        (lambda app: app.on_process_start(lambda _: None), r"hook\(\)"),
        (lambda app: app.on_process_stop(3), r"hook\(\)"),
        (lambda app: app.carry("request_id"), "ContextVar"),
        (lambda app: app.task(soft_timeout=5, timeout=5), "less than timeout"),
        (lambda app: app.task(soft_timeout=0), "soft_timeout must be"),
        (lambda app: app.named("elsewhere")(), "call enqueue"),
        (lambda app: app.named(""), "name"),
        (lambda app: app.named(print), "name"),
        (lambda _: kvorum.report_progress(object()), "must be JSON"),
        (lambda _: kvorum.report_progress(float("nan")), "must be JSON"),
        (lambda _: kvorum.report_progress("x" * 1000), "1000 bytes"),
    ],
)
def test_bad_input_is_refused(app, call, text):
    """The error says what is needed."""
    with pytest.raises((TypeError, ValueError), match=text):
        call(app)
