"""kvorum's own tasks in Django, which `make oldest-rest` also runs on 5.2. `make django` tests django.tasks."""

import os
import subprocess
import sys

import django
from django.core import mail
from django.db import transaction
from django.test import override_settings

import kvorum
from kvorum_client.tasks.django import site_tasks
from kvorum_client.tasks.django.checks import check_settings
from tests.support.django_mail import mail_settings

BACKEND = "kvorum_client.tasks.django.KvorumBackend"
SITE = """
from django.db import connection
from kvorum_client.tasks.django import site_tasks

@site_tasks().task(name="double")
def double(number):
    return connection.cursor().execute("select 2 * %s", [number]).fetchone()[0]
"""


def test_the_command_runs_what_was_enqueued_on_commit(tmp_path):
    """From the module that it is given."""
    settings = {
        "INSTALLED_APPS": ["kvorum_client.tasks.django"],
        "DATABASES": {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
        "TASKS": {"default": {"BACKEND": BACKEND, "OPTIONS": {"URL": f"file:{tmp_path}/data?timeout=60"}}},
    }
    (tmp_path / "settings.py").write_text("".join(f"{name} = {value!r}\n" for name, value in settings.items()))
    (tmp_path / "jobs.py").write_text(SITE)
    command = [sys.executable, "-m", "django", "kvorum_worker", "jobs"]
    with override_settings(TASKS=settings["TASKS"]), site_tasks().db:
        with transaction.atomic():
            job = site_tasks().task(name="double")(lambda number: None).enqueue(21)
            assert site_tasks().queue().stats().waiting == 0
        with subprocess.Popen(command, cwd=tmp_path, env=os.environ | {"DJANGO_SETTINGS_MODULE": "settings"}) as worker:
            try:
                assert job.result(120) == 42
            finally:
                worker.terminate()
    assert worker.returncode == 0


def test_defaults_apply_and_a_dead_letter_is_mailed_to_the_admins(kvorum_tasks, monkeypatch):
    """A task's own options come first. A retry sends no mail."""
    monkeypatch.setattr(mail, "outbox", [], raising=False)
    with override_settings(
        TASKS={"default": {"OPTIONS": {"DEFAULTS": {"attempts": 2, "keep": 60}}}},
        ADMINS=["ops@example.com"] if django.VERSION >= (6,) else [("Ops", "ops@example.com")],
        **mail_settings("locmem"),
    ):
        task = site_tasks().task(name="divide", keep=5)(lambda by: 1 / by)
        task.enqueue(0)
        assert [job.state for job in kvorum_tasks.run(site_tasks())] == ["delayed", "dead"]
    (sent,) = mail.outbox
    assert (task.options.keep, "ZeroDivisionError" in sent.body) == (5, True)


def test_the_check_names_settings_without_effect():
    """But not those of another back end."""
    options = {"url": "memory:", "DEFAULTS": {"retries": 1, "attempts": 1}, "ON_COMMIT": "False"}
    entries = {"default": {"QUEUE": [], "QUEUES": "mail", "OPTIONS": options}, "other": {"BACKEND": "a.B", "X": 1}}
    with override_settings(TASKS=entries):
        assert [each.msg.removeprefix("TASKS['default']").split()[0] for each in check_settings()] == [
            "['QUEUE']",
            "['OPTIONS']['url']",
            "['OPTIONS']['DEFAULTS']['retries']",
            "['QUEUES']",
            "['OPTIONS']['ON_COMMIT']",
        ]


def test_a_follower_in_atomic_waits_for_the_job_that_holds_its_predecessors_key(kvorum_tasks):
    """Only the commit shows that the key is taken, and so which id the predecessor has."""
    app = site_tasks()
    echo = app.task(name="echo")(lambda text: text)
    collect = app.task(name="collect")(lambda: kvorum.current_job().results)
    echo.using(key="taken").enqueue("holder")
    with transaction.atomic():
        before = [echo.using(key=key).enqueue(key) for key in ("taken", "free", "free")]
        follower = collect.using(after=[*before, echo.enqueue("plain")]).enqueue()
    kvorum_tasks.run(app)
    assert follower.result() == ["holder", "free", "free", "plain"]
