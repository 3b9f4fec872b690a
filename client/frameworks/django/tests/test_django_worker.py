"""What ``manage.py kvorum_worker`` tells a site of its jobs: signals, its log, and mail to its admins."""

import os
import secrets
import subprocess
import sys
import time

import pytest

import kvorum

MANAGE = """
import sys
from django.core.management import execute_from_command_line

def main():
    sys.set_up_by_script = True
    execute_from_command_line(sys.argv)

if __name__ == "__main__":
    main()
"""
SETTINGS = """
SECRET_KEY, INSTALLED_APPS, ADMINS = "none", ["shop", "kvorum_client.tasks.django"], ["ops@example.com"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
MAILERS = {"default": {"BACKEND": "django.core.mail.backends.console.EmailBackend"}}
TASKS = {"default": {"BACKEND": "kvorum_client.tasks.django.KvorumBackend", "QUEUES": [], "URL": "misplaced"}}
"""
TASKS = """
import asyncio, os, signal, sys, time
from django.db import connection
from django.dispatch import receiver
from django.tasks import signals, task
from kvorum_client.tasks.django import site_tasks

@receiver(signals.task_finished)
def finished(task_result, **_):
    connection.cursor().execute("select 1")
    os.write(1, f"\\nfinished {task_result.id} {task_result.status} {len(task_result.args)}\\n".encode())

@task(queue_name="mail")
def good(): return sys.set_up_by_script

@task(attempts=3, backoff=0)
def raises(): raise ZeroDivisionError("in the task")

@task
async def araises(): raise KeyError("in the task")

@task
def nan(): return float("nan")

@task
async def large(): return "x" * 2**20

@task(timeout=1, attempts=1)
def hangs(text): time.sleep(300)

@task(timeout=1, attempts=1)
async def ahangs(): await asyncio.sleep(300)

@task(attempts=2, backoff=0)
def crashes(): os.kill(os.getpid(), signal.SIGKILL)

@task
def changed(added): pass

@site_tasks().task(name="shop.tasks.own", attempts=1)
def own(): raise OSError("in the task")

both = asyncio.Barrier(2)

@task
async def meets(): await both.wait()
"""
FAILING = "raises", "araises", "nan", "large", "hangs", "ahangs", "crashes", "changed", "own"


@pytest.mark.parametrize(("debug", "start_method"), [(False, "fork"), (True, "spawn")])
def test_each_end_of_a_job_is_told_once_and_as_it_is_stored(cluster, tmp_path, debug, start_method):
    """However the job fails. Async tasks run side by side, and an empty QUEUES takes those that tasks name."""
    url = f"{cluster.url}/{secrets.token_hex(4)}?timeout=60"
    (tmp_path / "shop").mkdir()
    for name, text in {
        "manage.py": MANAGE,
        "settings.py": f"{SETTINGS}DEBUG = {debug}",
        "shop/tasks.py": TASKS,
    }.items():
        (tmp_path / name).write_text(text)
    command = [
        sys.executable,
        "-u",
        "manage.py",
        "kvorum_worker",
        "--settings=settings",
        f"--start-method={start_method}",
    ]

    with kvorum.connect(url) as db, (tmp_path / "out").open("a") as out, (tmp_path / "log").open("a") as log:

        def enqueue(name, *args, queue="default"):
            return kvorum.Tasks(db).task(name=f"shop.tasks.{name}", queue=queue)(lambda *_: None).enqueue(*args)

        def wait_for(jobs):
            deadline = time.monotonic() + 120
            while not all(job.info().finished_at for job in jobs):
                assert (worker.poll(), time.monotonic() < deadline) == (None, True), (tmp_path / "log").read_text()
                time.sleep(0.1)

        environment = os.environ | {"KVORUM_URL": url}
        with subprocess.Popen(command, cwd=tmp_path, env=environment, stdout=out, stderr=log) as worker:
            try:
                wait_for(good := [enqueue("good", queue="mail"), enqueue("meets"), enqueue("meets")])
                wait_for(bad := [enqueue(name, *["x" * 2000] * (name == "hangs")) for name in FAILING])
            finally:
                worker.terminate()
        assert [job.info().state for job in good + bad] == ["done"] * 3 + ["dead"] * len(FAILING)
        assert good[0].result() is True

    printed, logged = (tmp_path / "out").read_text(), (tmp_path / "log").read_text()
    ends = [f"finished {job.id} SUCCESSFUL 0" for job in good]
    ends += [f"finished {job.id} FAILED {int(name == 'hangs')}" for name, job in zip(FAILING[:-1], bad, strict=False)]
    assert sorted(line for line in printed.splitlines() if line.startswith("finished ")) == sorted(ends), logged
    for job in bad:
        last_words = [
            line for line in logged.splitlines() if job.id in line and ("FAILED" in line or "dead letter" in line)
        ]
        assert len(last_words) == 1, logged
        assert debug or " ERROR django.tasks " in last_words[0]
    assert printed.count("Subject: [Django] ERROR") == (0 if debug else len(FAILING))
    assert logged.count("ZeroDivisionError: in the task") == 3
    assert "During handling" not in logged, logged
    assert (logged.count("state=SUCCESSFUL"), logged.count("kvorum.W001")) == (3, 1)
    assert "takes only default, mail; name others with --queue" in logged
