"""The app `news` of docs/tasks/django.md, in a project as `startproject` makes it."""

import os
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest
from django.core.management import call_command

import kvorum
from tests.support.django_mail import mail_settings
from tests.support.markdown import blocks

PAGE = (Path(__file__).parents[3] / "docs/tasks/django.md").read_text(encoding="utf-8")
REQUESTS = """
from django.core.management import call_command
from django.db import transaction
from django.test import RequestFactory
from news.views import subscribe

call_command("migrate", run_syncdb=True, verbosity=0)
with transaction.atomic():
    subscribe(RequestFactory().post("/", {"address": "undone@example.com"}))
    transaction.set_rollback(True)
subscribe(RequestFactory().post("/", {"address": "ana@example.com"}))
"""


@pytest.fixture
def site(tmp_path, monkeypatch):
    """The working directory, with the files of the page. Mails go into files."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("DJANGO_SETTINGS_MODULE", raising=False)
    call_command("startproject", "mysite", os.curdir)
    (tmp_path / "news").mkdir()
    (tmp_path / "news/__init__.py").touch()
    mails = "".join(f"{name} = {value!r}\n" for name, value in mail_settings("filebased", file_path="mails").items())
    files = [(block.file, block.text) for block in blocks(PAGE, "py") if not block.file.startswith("shop/")]
    for name, text in [*files, ("mysite/settings.py", mails)]:
        with (tmp_path / name).open("a", encoding="utf-8") as file:
            file.write(text)
    return tmp_path


def manage(*arguments):
    ended = subprocess.run([sys.executable, "manage.py", *arguments], capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stderr
    return ended.stderr


def test_the_tests_of_the_site_pass(site):
    """Without a warning of the checks, and without the real database."""
    said = manage("test")
    assert "Ran 2 tests" in said
    assert "WARNINGS" not in said
    assert not (site / "app-data").exists()


def test_the_worker_finds_the_tasks_and_runs_what_was_committed(site):
    """A request that is rolled back sends no mail. The worker has the schedule too."""
    manage("shell", "-c", REQUESTS)
    (command,) = re.findall(r"^    python (manage.py .*)$", PAGE, re.MULTILINE)
    with kvorum.connect("file:./app-data?timeout=60") as db:
        app = kvorum.Tasks(db)
        (job,) = app.queue().jobs("waiting")
        with subprocess.Popen([sys.executable, *command.split()]) as worker:
            try:
                app.job(job.id).result(120)
                while not (schedules := app.list_schedules()):
                    assert worker.poll() is None
                    time.sleep(0.1)
            finally:
                worker.terminate()
    assert worker.returncode == 0
    assert [(each.task, each.when) for each in schedules] == [
        ("news.tasks.forget_unconfirmed", "30 2 * * * Europe/Oslo")
    ]
    (mail,) = (site / "mails").iterdir()
    assert "To: ana@example.com" in mail.read_text()
