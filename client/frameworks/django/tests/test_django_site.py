"""A site as it is deployed: a web server and a worker from manage.py, three nodes, and Debian's PostgreSQL."""

import json
import os
import re
import secrets
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request
from contextlib import contextmanager, suppress
from pathlib import Path

import psycopg
import pytest
from bakery import tasks
from django.conf import settings
from django.db import OperationalError
from django.test import override_settings

import kvorum
from tests.support.tools import skip_without

MANAGE = [sys.executable, "-u", Path(__file__).parent / "site" / "manage.py"]
PROGRAMS = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
USER = {"user": "postgres", "group": "postgres"} if os.geteuid() == 0 else {}
"""PostgreSQL refuses to run as root."""
WAIT_S = 120


def until(ask):
    deadline = time.monotonic() + WAIT_S
    while not (answer := ask()):
        assert time.monotonic() < deadline
        time.sleep(0.05)
    return answer


class Postgres:
    """A server that listens only on a socket in its folder."""

    def __init__(self, folder):
        self.folder = folder
        if USER:
            shutil.chown(folder, **USER)
        subprocess.run([PROGRAMS, "--no-sync", "-A", "trust", "-U", "postgres", folder], cwd=folder, check=True, **USER)

    def start(self):
        command = [PROGRAMS.with_name("postgres"), "-F", "-D", self.folder, "-k", self.folder, "-h", ""]
        self._process = subprocess.Popen(command, cwd=self.folder, **USER)
        until(lambda: self.ask("select 1"))

    def stop(self):
        self._process.send_signal(signal.SIGINT)
        self._process.wait()

    def restart(self):
        self.stop()
        self.start()

    def ask(self, query):
        with suppress(psycopg.OperationalError), psycopg.connect(host=self.folder, user="postgres") as connection:
            return connection.execute(query).fetchall()


@pytest.fixture(scope="module")
def postgres():
    if PROGRAMS is None:
        skip_without("PostgreSQL", "apt install postgresql")
    with tempfile.TemporaryDirectory() as folder:  # only its owner may enter pytest's
        server = Postgres(folder)
        server.start()
        yield server
        server.stop()


@pytest.fixture(autouse=True)
def _url(cluster, monkeypatch):
    monkeypatch.setenv("KVORUM_URL", url := f"{cluster.url}/{secrets.token_hex(4)}?timeout=60")
    with override_settings(TASKS={"default": settings.TASKS["default"] | {"OPTIONS": {"URL": url}}}):
        yield


def use(postgres, monkeypatch, **more):
    sql = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "postgres", "HOST": postgres.folder}
    monkeypatch.setenv("BAKERY_SQL", json.dumps(sql | more))


@contextmanager
def running(*command, **options):
    with subprocess.Popen([*MANAGE, *command], text=True, **options) as process:
        try:
            yield process
        finally:
            process.terminate()


def result_of(job):
    return tasks.app.job(job.id).result(WAIT_S)


@pytest.mark.parametrize(
    "connections",
    [{"CONN_MAX_AGE": None}, {"CONN_HEALTH_CHECKS": True, "OPTIONS": {"pool": {"min_size": 1}}}],
    ids=["persistent", "pooled"],
)
def test_no_job_fails_after_a_restart_of_postgresql_or_has_the_connection_of_the_parent(
    postgres, monkeypatch, connections
):
    """Each kind of task has one attempt, and is the first to run after a restart. The site queries on import."""
    use(postgres, monkeypatch, **connections)
    kinds = tasks.sessions, tasks.async_sessions, tasks.own_sessions, tasks.own_sessions_with_tr
    with running("kvorum_worker", "--concurrency=1", "--no-schedules") as worker:
        for kind in (*kinds, tasks.own_async_sessions):
            of_import, before = result_of(kind.enqueue())
            postgres.restart()
            assert len({of_import, before, result_of(kind.enqueue())[1]}) == 3
    assert worker.returncode == 0
    assert (tasks.app.db.get("counted"), tasks.app.queue().stats().failures) == (2, 0)


def test_orders_go_from_the_web_server_to_the_worker_across_a_restart_during_a_query(postgres, monkeypatch):
    """That job is tried again, and an order that was rolled back has none."""
    use(postgres, monkeypatch)
    subprocess.run([*MANAGE, "migrate", "--run-syncdb"], check=True)
    browser = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with running("runserver", "--noreload", "127.0.0.1:0", stdout=subprocess.PIPE) as web, running("kvorum_worker"):
        url = next(found[0] for line in web.stdout if (found := re.search(r"http://127\S+/", line)))

        def ask(path):
            with browser.open(url + path, timeout=WAIT_S) as answer:
                return json.load(answer)

        ids = [ask(path)["id"] for path in ("orders?refuse", "orders", "orders")]
        until(lambda: postgres.ask("select state from bakery_order") == [("mailed",)] * 2)
        query = tasks.long_query.enqueue()
        until(lambda: postgres.ask("select 1 from pg_stat_activity where wait_event = 'PgSleep'"))
        postgres.restart()
        ids.append(ask("orders")["id"])
        until(lambda: postgres.ask("select state from bakery_order") == [("mailed",)] * 3)
        for each in ids[1:]:
            tasks.app.job(each).result(WAIT_S)
            assert ask(f"orders/{each}") == {"status": "SUCCESSFUL", "value": 1}
        result_of(query)
    query.refresh()
    assert query.attempts > 1
    assert query.errors[0].exception_class is OperationalError
    with pytest.raises(kvorum.JobNotFoundError):
        tasks.app.job(ids[0]).info()


def test_the_worker_keeps_schedules_finds_tasks_and_outlives_them():
    """A module of an app is imported for its job; a killed job comes back, and one that hangs has failed."""
    from bakery.rare import rare  # noqa: PLC0415 - the worker has not imported it

    found, killed, hung = rare.enqueue(), tasks.killed_once.enqueue(), tasks.hang.enqueue()
    with running("kvorum_worker"):
        assert (result_of(found), result_of(killed)) == ("found", None)
        with pytest.raises(kvorum.JobFailedError):
            result_of(hung)
        until(lambda: tasks.app.db.get("ticks"))
    for each in (killed, hung):
        each.refresh()
    assert (killed.attempts, killed.errors[0].exception_class) == (2, kvorum.JobFailedError)
    assert (hung.status, hung.errors[0].exception_class) == ("FAILED", TimeoutError)
