"""A site's own tests under kvorum's runners, beside a real database that they must leave alone."""

import os
import subprocess
import sys

import pytest

import kvorum

SITE = {
    "settings.py": """
import os
SECRET_KEY, TEST_RUNNER = "x", os.environ["RUNNER"]
INSTALLED_APPS = ["django.contrib.contenttypes", "django.contrib.auth", "kvorum_client.tasks.django", "news"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "site.db"}}
CACHES = {"default": {"BACKEND": "kvorum_client.backends.django.KvorumCache"}}
TASKS = {"default": {"BACKEND": "kvorum_client.tasks.django.KvorumBackend"}}
""",
    "pytest.ini": "[pytest]\nDJANGO_SETTINGS_MODULE = settings\nkvorum_tests = eager",
    "news/__init__.py": "",
    "news/models.py": """
import kvorum
from django.core.cache import cache
from django.db.models.signals import post_migrate
from news.tasks import note

db = kvorum.connect()
flags = db.mirror("flag")
cache.set("at import", 1)
note.enqueue("at import")
post_migrate.connect(lambda **_: note.enqueue("post_migrate"), weak=False)
""",
    "news/tasks.py": """
import django
from django.contrib.auth.models import Group
from kvorum_client.tasks.django import site_tasks

ran = []

@site_tasks().task
def note(what):
    ran.append(what)

@site_tasks().task
def add(name):
    Group.objects.create(name=name)

@site_tasks().task
async def aadd(name):
    await Group.objects.acreate(name=name)

if django.VERSION >= (6,):
    from django.tasks import task

    @task
    async def native(name):
        await Group.objects.acreate(name=name)
""",
    "news/test_isolated.py": """
from django.core.cache import cache
from django.test import TestCase
from kvorum_client.tasks.django import TasksMixin
from news.models import db, flags

class First(TasksMixin, TestCase):
    def test_mirror(self):
        assert (dict(flags), cache.get("k"), db.get("real")) == ({}, None, None)
        db.set("flag", 1)
        cache.set("k", 1)
        flags.refresh()
        assert flags["flag"] == 1

    test_mirror_again = test_mirror

class Second(First): ...
""",
    "news/test_eager.py": """
import contextlib
import django
import kvorum
from django.contrib.auth.models import Group
from django.db import transaction
from django.test import TestCase, TransactionTestCase
from news import tasks
from news.models import db

class Checks:
    def test_at_once(self):
        tasks.add.enqueue("a")
        assert Group.objects.count() == 1 and "at import" not in tasks.ran

    def test_atomic(self):
        with transaction.atomic():
            with transaction.atomic():
                job = tasks.add.enqueue("kept")
            with contextlib.suppress(KeyError), transaction.atomic():
                tasks.add.enqueue("rolled back")
                raise KeyError
            assert not Group.objects.exists()
        assert [each.name for each in Group.objects.all()] == ["kept"] and job.info().state == "done"

    def test_own_transaction_in_atomic(self):
        with transaction.atomic():
            db.run(lambda tr: tasks.add.using(tr=tr).enqueue("a"))
            assert Group.objects.count() == 1

    async def test_async(self):
        await tasks.add.aenqueue("a")
        async with kvorum.connect_async() as own:
            await own.run(lambda tr: tasks.aadd.using(tr=tr).aenqueue("b"))
        assert await Group.objects.acount() == 2

    def test_native(self):
        if django.VERSION >= (6,):
            tasks.native.enqueue("a")
            tasks.native.get_backend().task_for(tasks.native).using(key=1, rerun=True).enqueue("b")
            assert Group.objects.count() == 2

class NeverCommits(Checks, TestCase): ...
class Commits(Checks, TransactionTestCase): ...
""",
}


@pytest.fixture
def site(tmp_path):
    """Runs a module of Python in the site; returns the output, and the keys of the real database."""
    (tmp_path / "news").mkdir()
    for name, text in SITE.items():
        (tmp_path / name).write_text(text)

    def run(runner, *command):
        url = f"file:{tmp_path}/real"
        environment = os.environ | {"KVORUM_URL": url, "RUNNER": runner, "DJANGO_SETTINGS_MODULE": "settings"}
        with kvorum.connect(url) as real:
            real.set("real", 1)
            done = subprocess.run(
                [sys.executable, "-m", *command],
                cwd=tmp_path,
                env=environment,
                capture_output=True,
                text=True,
                check=False,
            )
            assert done.returncode == 0, done.stdout + done.stderr
            return done.stdout + done.stderr, [*real.keys()]

    return run


@pytest.mark.extended(after=2)
@pytest.mark.parametrize(
    ("runner", "arguments", "count"),
    [
        ("kvorum_client.tasks.django.runner.IsolatedRunner", ["news.test_isolated", "--parallel=2"], 4),
        ("kvorum_client.tasks.django.runner.EagerRunner", [], 14),
        ("kvorum_client.tasks.django.runner.EagerRunner", ["news.test_eager", "--parallel=2"], 10),
    ],
)
def test_a_run_passes_and_reaches_nothing_real(site, runner, arguments, count):
    """Neither at import, nor from ``post_migrate``, nor in a parallel process."""
    output, keys = site(runner, "django", "test", *arguments)
    assert (f"Ran {count} tests" in output, keys) == (True, ["real"])


def test_the_same_under_pytest_django(site):
    """The plugin comes before Django's set-up."""
    pytest.importorskip("pytest_django")
    output, keys = site("", "pytest", "-q")
    assert ("14 passed" in output, keys) == (True, ["real"])


def test_another_command_uses_the_real_database(site):
    """Whatever ``TEST_RUNNER`` says."""
    assert len(site("kvorum_client.tasks.django.runner.EagerRunner", "django", "check")[1]) > 1
