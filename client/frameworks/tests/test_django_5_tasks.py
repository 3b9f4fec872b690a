"""Django 5.2 has no django.tasks, but can run kvorum's own. `make django` tests the rest."""

import os
import subprocess
import sys

from django.db import transaction
from django.test import override_settings

from kvorum_client.tasks.django import site_tasks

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
        "TASKS": {"default": {"OPTIONS": {"URL": f"file:{tmp_path}/data?timeout=60"}}},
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
