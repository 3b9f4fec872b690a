"""What kvorum adds to Django's contract, tested as a site would test its tasks."""

import logging
import sys
import unittest
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from asgiref.sync import async_to_sync, sync_to_async
from bakery import tasks
from bakery.models import Order
from django.core.exceptions import ImproperlyConfigured
from django.core.management import CommandError, call_command
from django.db import transaction
from django.tasks import default_task_backend, signals, task, task_backends
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist
from django.test import TestCase, TransactionTestCase, override_settings

import kvorum
from kvorum_client.tasks.django import TasksMixin, site_tasks
from kvorum_client.tasks.django.site import SiteTasks
from tests.support.markdown import blocks

BACKEND = "kvorum_client.tasks.django.KvorumBackend"
PAGE = (Path(__file__).parents[4] / "docs/tasks/django.md").read_text(encoding="utf-8")
app = site_tasks()


def configured(**options):
    return override_settings(TASKS={"default": {"BACKEND": BACKEND, "QUEUES": [], "OPTIONS": options}})


def waiting():
    return [job.id for job in app.queue().jobs("waiting")]


@app.task
def count_orders(tr):
    tr.set("orders", Order.objects.count())


@pytest.fixture
def heard():
    """The signals, each with the status that it gave."""
    heard = []
    names = {getattr(signals, f"task_{name}"): name for name in ("enqueued", "started", "finished")}

    def hear(signal, task_result, **_):
        heard.append((names[signal], task_result.status))

    for signal in names:
        signal.connect(hear)
    yield heard
    for signal in names:
        signal.disconnect(hear)


class TestInATestCase(TasksMixin, TestCase):
    @classmethod
    def setUpTestData(cls):
        tasks.echo.enqueue()

    def test_a_view_and_its_task_enqueue_in_atomic_blocks(self):
        """The tasks see the test's rows, and leave its transaction open."""
        refused, placed = (self.client.post(path).json()["id"] for path in ("/orders?refuse", "/orders"))
        assert [(job.task, job.result) for job in self.run_tasks()] == [
            ("bakery.tasks.bake", 1),
            ("bakery.tasks.mail", 1),
        ]
        assert Order.objects.get().state == "mailed"
        assert self.client.get(f"/orders/{placed}").json() == {"status": "SUCCESSFUL", "value": 1}
        with pytest.raises(TaskResultDoesNotExist):
            tasks.bake.get_result(refused)

    def test_arguments_that_do_not_fit_are_refused_at_once(self):
        """Not first by a worker, at each due time of a schedule."""
        with pytest.raises(TypeError, match="do not fit"):
            tasks.mail.enqueue()
        with pytest.raises(TypeError, match="do not fit"):
            app.schedule("wrong", tasks.mail, every=60)
        assert self.run_tasks() == []

    def test_callbacks_that_the_test_has_run_enqueue_once(self):
        """Django leaves them in its list."""
        with self.captureOnCommitCallbacks(execute=True), transaction.atomic():
            result = tasks.echo.enqueue()
        assert waiting() == [result.id]
        assert (len(self.run_tasks()), self.run_tasks()) == (1, [])

    async def test_an_async_test_runs_its_tasks(self):
        """Also one of kvorum's own, with a transaction."""
        await Order.objects.acreate()
        await count_orders.aenqueue()
        await sync_to_async(self.run_tasks)()
        assert app.db.get("orders") == 1


class TestOnCommit(TasksMixin, TransactionTestCase):
    databases = "__all__"

    def test_a_job_is_stored_when_the_outermost_block_commits(self):
        """Under the id that it was given; not if its savepoint was rolled back."""
        for enqueue in (
            tasks.echo.enqueue,
            count_orders.enqueue,
            async_to_sync(tasks.echo.aenqueue),
            async_to_sync(self._aenqueue),
        ):
            with transaction.atomic():
                with transaction.atomic():
                    kept = enqueue()
                with transaction.atomic():
                    enqueue()
                    transaction.set_rollback(True)
                assert waiting() == []
            assert waiting() == [kept.id]
            app.queue().purge()

    async def _aenqueue(self):
        return await count_orders.aenqueue()

    def test_a_change_of_a_schedule_or_a_job_waits_for_the_commit(self):
        """Each call answers at once, and sees the earlier calls for its schedule."""
        app.set_schedule("old", count_orders, every=3600)
        job = count_orders.enqueue()
        for commits in (False, True):
            with transaction.atomic():
                app.set_schedule("new", count_orders, every=3600)
                async_to_sync(app.apause_schedule)("new")
                run = app.run_schedule("new")
                assert [app.delete_schedule("old"), app.delete_schedule("old"), job.cancel()] == [True, False, True]
                with pytest.raises(kvorum.ScheduleNotFoundError):
                    app.resume_schedule("old")
                transaction.set_rollback(not commits)
            found = [(each.name, each.paused) for each in app.list_schedules()], waiting()
            assert found == (([("new", True)], [run.id]) if commits else ([("old", False)], [job.id]))

    def test_a_job_joins_the_running_transaction_of_kvorum(self):
        """Inside `atomic`, the program must say which of the two it follows."""
        app.db.run(lambda tr: (tasks.echo.enqueue(), count_orders.enqueue(), tr.cancel()))
        assert waiting() == []
        with transaction.atomic():
            with pytest.raises(RuntimeError, match="both open"):
                app.db.run(lambda _: count_orders.enqueue())
            job = app.db.run(lambda tr: count_orders.using(tr=tr).enqueue())
        assert waiting() == [job.id]

    def test_a_job_of_django_tasks_joins_an_async_transaction(self):
        """It is stored with the commit, and Django's signal tells of it."""
        told = []

        def hear(task_result, **_):
            told.append(task_result.id)

        @app.task(attempts=1, name=f"{self.id()}.enqueues")
        async def enqueues(tr, *, fails):
            result = await tasks.echo.aenqueue(7)
            if fails:
                raise OSError
            return result.id

        signals.task_enqueued.connect(hear)
        enqueues.enqueue(fails=True)
        assert [job.state for job in self.run_tasks()] == ["dead"]
        enqueues.enqueue(fails=False)
        first, second = self.run_tasks()
        assert (second.id, second.state, second.arguments) == (first.result, "done", ([7], {}))
        assert told[-1] == second.id

    @override_settings(TIME_ZONE="Asia/Tokyo")
    def test_a_cron_line_is_in_the_sites_time_zone(self):
        """Whether it is stored or declared. An interval has none."""
        app.set_schedule("a", count_orders, cron="30 2 * * *")
        app.set_schedule("b", count_orders, cron="30 2 * * *", timezone="UTC")
        app.set_schedule("c", count_orders, every=60)
        assert [f"{datetime.fromtimestamp(each.next_at, UTC):%H:%M}" for each in app.list_schedules()[:2]] == [
            "17:30",
            "02:30",
        ]
        site = SiteTasks("default")
        site.schedule("d", count_orders, cron="30 2 * * *")
        assert site.schedules["d"].when == "30 2 * * * Asia/Tokyo"

    def test_all_open_transactions_must_commit(self):
        """Whichever of two databases rolls back."""
        for failing in ("default", "other", None):
            with transaction.atomic("default"), transaction.atomic("other"):
                tasks.echo.enqueue()
                if failing:
                    transaction.set_rollback(True, failing)
            assert len(waiting()) == (failing is None)

    def test_a_handle_becomes_that_of_the_job_that_has_its_key(self):
        """Which is known only at the commit."""
        first = count_orders.using(key="once").enqueue()
        with transaction.atomic():
            second = count_orders.using(key="once").enqueue()
        assert waiting() == [first.id] == [second.id]

    def test_nothing_waits_with_a_tr_or_without_the_option(self):
        """So a rollback does not take these back."""
        with transaction.atomic():
            app.db.run(lambda tr: count_orders.using(tr=tr).enqueue())
            with configured(ON_COMMIT=False):
                tasks.echo.enqueue()
            assert len(waiting()) == 2

    def test_what_cannot_be_stored_is_refused_before_the_commit(self):
        """Afterwards the rows would stay without their job."""
        for problem, argument in ((TypeError, object()), (kvorum.TooLargeError, "x" * 5_000_000)):
            with pytest.raises(problem), transaction.atomic():
                tasks.echo.enqueue(Order.objects.create().pk, argument)
        assert not Order.objects.exists()


def test_signals_come_for_each_attempt_and_for_the_end(kvorum_tasks, heard):
    """That of the enqueueing waits for the commit too."""
    with transaction.atomic():
        result = tasks.flaky.enqueue(2)
        assert heard == []
    kvorum_tasks.run(app)
    assert heard == [("enqueued", "READY"), *[("started", "RUNNING")] * 3, ("finished", "SUCCESSFUL")]
    result.refresh()
    assert (result.return_value, result.attempts, result.errors[0].exception_class) == (3, 3, OSError)


@pytest.mark.parametrize(("kind", "attempts"), [(OSError, 3), (KeyError, 1)])
def test_a_job_fails_with_its_last_attempt_or_a_final_exception(kvorum_tasks, heard, kind, attempts):
    """And only then it is said to have finished."""
    result = tasks.flaky.enqueue(9, kind=kind.__name__)
    kvorum_tasks.run(app)
    result.refresh()
    assert (result.status, result.attempts, result.errors[-1].exception_class) == ("FAILED", attempts, kind)
    assert heard[1:] == [*[("started", "RUNNING")] * attempts, ("finished", "FAILED")]


def test_only_a_task_that_asks_for_it_is_tried_again(kvorum_tasks):
    """By RetryTask, or by the defaults of the settings."""
    later, wrong = tasks.later.enqueue(), tasks.divide.enqueue(0)
    assert [(job.id, job.state) for job in kvorum_tasks.run(app)] == [
        (later.id, "delayed"),
        (wrong.id, "dead"),
        (later.id, "done"),
    ]
    with configured(DEFAULTS={"attempts": 2}):
        tasks.divide.enqueue(0)
        assert [job.state for job in kvorum_tasks.run(app)] == ["delayed", "dead"]


def test_defaults_also_reach_kvorums_own_tasks(kvorum_tasks, monkeypatch):
    """An option of the task wins."""
    monkeypatch.setattr(app, "tasks", {})
    with configured(DEFAULTS={"attempts": 1, "keep": 60}):
        failing = app.task(name="own", keep=5)(lambda: 1 / 0)
        failing.enqueue()
        assert [job.state for job in kvorum_tasks.run(app)] == ["dead"]
    assert failing.options.keep == 5


@task
def count_up(amounts):
    return {int(number) + 1: [{2: amount}] for number, amount in amounts.items()}


def test_numbers_as_keys_become_strings(kvorum_tasks):
    """Django takes such dicts, although kvorum's own tasks refuse them."""
    result = count_up.enqueue({41: "a"})
    kvorum_tasks.run(app)
    result.refresh()
    assert (result.args, result.return_value) == ([{"41": "a"}], {"42": [{"2": "a"}]})


def test_a_receiver_that_raises_fails_no_job(kvorum_tasks):
    """The task has done its work by then."""

    def broken(**_):
        raise RuntimeError

    signals.task_finished.connect(broken)
    tasks.echo.enqueue(1, task="t", rules="r")
    try:
        assert [job.result for job in kvorum_tasks.run(app)] == [[[1], {"task": "t", "rules": "r"}]]
    finally:
        signals.task_finished.disconnect(broken)


@pytest.mark.parametrize("zone", [UTC, None])
def test_priority_queue_and_time_order_the_jobs_and_come_back_with_a_result(kvorum_tasks, zone):
    """With time zones and without; also when the settings have lost the queue."""
    with override_settings(USE_TZ=bool(zone)):
        tomorrow = datetime.now(zone) + timedelta(days=1)
        ways = [{"run_after": tomorrow}, {"priority": -1, "queue_name": "mail"}, {}, {"priority": 100.0}]
        results = [tasks.echo.using(**way).enqueue() for way in ways]
        with override_settings(TASKS={"default": {"BACKEND": BACKEND}}):
            assert [tasks.echo.get_result(each.id) for each in results] == results
        assert [each.task for each in results] == [tasks.echo.using(**way) for way in ways]
        assert [job.id for job in kvorum_tasks.run(app, delayed=False)] == [each.id for each in results[:0:-1]]
        assert results[0].enqueued_at.tzinfo is zone


def test_a_cancelled_job_has_failed(kvorum_tasks):
    """Django has no status for it."""
    result = tasks.echo.enqueue()
    assert app.job(result.id).cancel()
    result.refresh()
    assert (result.status, result.attempts, result.errors[0].exception_class) == ("FAILED", 0, kvorum.JobFailedError)


@pytest.mark.parametrize(
    "path", ["bakery.tasks.plain", "bakery.tasks.renamed", "os.getpid", "this.s", "bakery.gone.task", "bakery", "a..b"]
)
def test_a_job_that_names_no_task_is_not_run(kvorum_tasks, path):
    """It waits, as for a later release of the site; and no module from outside of the site is imported."""
    job = kvorum.Tasks(app.db).task(name=path)(lambda: None).enqueue()
    tasks.echo.enqueue()
    assert [each.task for each in kvorum_tasks.run(app)] == ["bakery.tasks.echo"]
    assert (job.info().state, app.db.get("plain"), "this" in sys.modules) == ("waiting", None, False)
    with pytest.raises(TaskResultDoesNotExist, match="no task of django.tasks"):
        default_task_backend.get_result(job.id)


def test_a_task_that_no_worker_could_find_or_run_is_refused(kvorum_tasks):
    """When it is enqueued, or defined."""
    with pytest.raises(InvalidTask, match="bakery.tasks.plain must be the Task itself"):
        tasks.renamed.enqueue()
    with pytest.raises(InvalidTask, match="attempts must be"):
        task(attempts=0)(tasks.plain)


@pytest.mark.parametrize("options", [{"url": "memory:"}, {"DEFAULTS": {"retries": 1}}, {"URL": "redis://cache"}])
def test_wrong_settings_are_named(options):
    """Before anything connects."""
    wrong = override_settings(TASKS={"wrong": {"BACKEND": BACKEND, "OPTIONS": options}})
    with pytest.raises(ImproperlyConfigured, match=r"TASKS\['wrong'\]"), wrong:
        _ = task_backends["wrong"]


@pytest.mark.parametrize(
    ("arguments", "why"),
    [(["--backend=other"], "no entry 'other'"), (["-c-1"], "--concurrency must be"), ([], "cannot share memory:")],
)
def test_the_command_says_why_it_cannot_start(arguments, why):
    """In one line, with the exit code for wrong usage."""
    with configured(URL="memory:"), pytest.raises(CommandError, match=why) as raised:
        call_command("kvorum_worker", *arguments)
    assert raised.value.returncode == 2


def test_the_examples_of_the_page_run(tmp_path, monkeypatch):
    """Its test passes on its tasks, under its settings."""
    found = {block.file: block.text for block in blocks(PAGE, "py")}
    settings, tests = {"INSTALLED_APPS": []}, {}
    exec(found["mysite/settings.py"], settings)
    (tmp_path / "of_the_page.py").write_text(found["shop/tasks.py"].replace("shop.models", "bakery.models"))
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(app, "schedules", {})
    with override_settings(TASKS=settings["TASKS"]):
        exec(found["shop/tests.py"].replace("shop.tasks", "of_the_page").replace("shop.", "bakery."), tests)
        result = unittest.TestResult()
        unittest.defaultTestLoader.loadTestsFromTestCase(tests["OrderTests"]).run(result)
    assert (result.testsRun, result.errors, result.failures, [*app.schedules]) == (1, [], [], ["nightly"])
    assert settings["INSTALLED_APPS"] == [BACKEND.rpartition(".")[0], "news"]


@pytest.mark.parametrize(("by", "kind"), [(0, ZeroDivisionError), (1e-320, ValueError)])
def test_a_test_sees_the_signal_and_the_error_that_a_worker_gives(kvorum_tasks, heard, caplog, by, kind):
    """Also for a result that cannot be stored, here infinity."""
    tasks.divide.enqueue(by)
    assert [job.state for job in kvorum_tasks.run(app)] == ["dead"]
    assert heard[1:] == [("started", "RUNNING"), ("finished", "FAILED")]
    loud = [(each.name, each.levelname, each.exc_info[0]) for each in caplog.records if each.levelno > logging.INFO]
    assert loud == [("django.tasks", "ERROR", kind)]


def test_a_failure_is_logged_where_the_site_has_silenced_django(kvorum_tasks, caplog, monkeypatch):
    """As disable_existing_loggers does."""
    monkeypatch.setattr(logging.getLogger("django.tasks"), "disabled", True)
    tasks.divide.enqueue(0)
    kvorum_tasks.run(app)
    assert [(each.name, each.levelname) for each in caplog.records] == [("kvorum", "ERROR")]


def test_the_command_warns_of_what_has_no_effect(monkeypatch, capsys):
    """A queue that nothing names."""
    monkeypatch.setattr(app, "tasks", {})
    monkeypatch.setattr(app, "named_queues", {"mail"})
    with configured(URL="memory:"), pytest.raises(CommandError):
        call_command("kvorum_worker", "--queue=mail,Mail")
    assert capsys.readouterr().err.splitlines() == [
        "kvorum: neither QUEUES nor a task names the queue 'Mail'; they name default, mail",
    ]
