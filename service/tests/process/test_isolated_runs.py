"""The option ``kvorum_tests`` of pytest, in real runs whose URL names a real database."""

import os
import subprocess
import sys

import pytest

import kvorum

PROGRAM = """
import asyncio, contextvars, os
import kvorum

URL = os.environ["KVORUM_URL"]
db, app, other, ran = kvorum.connect(), kvorum.Tasks(), kvorum.Tasks(URL + "-other"), []
db.set(("flag", "at import"), True)
flags = app.db.mirror("flag")

@app.task
def note(what, then=None):
    if then:
        elsewhere.enqueue(then)
    ran.append(what)
    return what

@other.task
def elsewhere(what):
    note.enqueue(what)

@app.task
async def anote(tr, what):
    await note.using(tr=tr).aenqueue(what)

@app.task(attempts=3, backoff=3600)
def flaky(failures):
    ran.append(kvorum.current_job().attempts)
    assert len(ran) > failures, "not yet"

@app.task
def for_ever():
    for_ever.using(delay=60).enqueue()

tenant, request = contextvars.ContextVar("tenant"), contextvars.ContextVar("request")
tenant.set("of the import")
app.carry(request)

@app.task
def context():
    return tenant.get(), request.get()

shared, logins = kvorum.connect_async(), kvorum.RateLimiter(db, "logins", 1, per=10**8)

@app.task
async def count():
    return await shared.increment("count")

app.schedule("nightly", note, every=86400, args=["nightly"])
note.enqueue("at import")
"""
ISOLATED = """
import kvorum, multiprocessing, pytest
from concurrent.futures import ThreadPoolExecutor
from kvorum_client.recipes import subscription
from kvorum_client.toolkit import Bridge, check_url
from kvorum_client.backends.connection import shared_database, unisolated
from program import *

def test_all_share_one_store_and_no_job_runs():
    assert dict(flags) == {("flag", "at import"): True}
    assert (db.get("real"), app.queue().stats().waiting, ran) == (None, 1, [])
    assert other.db.count() == 0

@pytest.mark.parametrize("turn", range(2))
def test_a_fixture_empties_it_and_the_mirror_goes_on(kvorum_tasks, turn):
    assert (dict(flags), kvorum_tasks.run(app)) == ({}, [])
    db.set(("flag", turn), True)
    flags.refresh()
    assert [*flags] == [("flag", turn)]

locks = [db.lock("never released") for _ in range(2)]

@pytest.mark.parametrize("turn", range(2))
def test_nothing_is_left_of_the_test_before(kvorum_backends, turn):
    assert logins.hit("ana")
    assert locks[turn].acquire(blocking=False)
    assert kvorum_backends("memory:").increment("count") == 1
    assert db.get("old", max_age=60) is None
    db.set("old", 1)
    assert db.get("old", max_age=60) == 1
    client = db.db.client
    assert Bridge(db).run(client.increment(b"k", family=subscription.FAMILY)) == 1

@pytest.mark.parametrize("turn", range(2))
def test_fixtures_share_the_keys_of_the_program(kvorum_db, kvorum_tasks, turn):
    assert kvorum_db.run(lambda tr: note.enqueue("joined")).id == kvorum_tasks.run(app)[0].id
    assert (kvorum_db.increment("count"), db.increment("count")) == (1, 2)
    kvorum_db.close()

def test_a_job_sees_the_import_and_what_is_carried(kvorum_tasks):
    tenant.set("of the test"), request.set(7)
    context.enqueue()
    assert [job.result for job in kvorum_tasks.run(app)] == [["of the import", 7]]

@pytest.mark.parametrize("turn", range(2))
def test_jobs_share_an_async_database_with_a_busy_loop(kvorum_tasks, turn):
    jobs, calls = [count.enqueue() for _ in range(5)], 0
    async def serve():
        nonlocal calls
        await shared.ping()
        running = threads.submit(kvorum_tasks.run, app)
        while not running.done():
            calls += bool(await shared.increment("count"))
        return await shared.get("count")
    with ThreadPoolExecutor() as threads:
        assert asyncio.run(serve()) == calls + 5
    assert {job.info().state for job in jobs} == {"done"}

@pytest.mark.parametrize("first", ["views", "jobs"])
def test_an_async_test_runs_jobs_beside_the_loop_of_a_test_client(kvorum_tasks, first):
    with asyncio.Runner() as views, asyncio.Runner() as test:
        assert first == "jobs" or views.run(shared.ping())
        count.enqueue()
        assert [job.result for job in test.run(kvorum_tasks.arun(app))] == [1]
        count.enqueue()
        assert [job.result for job in kvorum_tasks.run(app)] == [2]
        assert views.run(shared.get("count")) == 2

def test_a_cluster_needs_no_certificate_and_memory_stays_apart(kvorum_db):
    with kvorum.connect("kvorums://127.0.0.1:1/app?ca_file=/absent&values=bytes") as secure:
        assert type(secure.db.client).__name__ == "_SharedClient"
        secure.set("k", b"v")
    assert kvorum_db.count() == 0

def answer(how):
    db.set(how, db.get("question") + 1)

@pytest.mark.parametrize("how", ["fork", "spawn"])
def test_a_live_server_shares_the_data(how):
    db.set("question", 1)
    (server := multiprocessing.get_context(how).Process(target=answer, args=[how])).start()
    server.join()
    assert db.get(how) == 2

def test_no_url_is_needed(monkeypatch):
    monkeypatch.delenv("KVORUM_URL")
    check_url(None)

def test_asking_for_the_real_one():
    with unisolated(URL), kvorum.connect() as real:
        assert real.get("real") == app.db.get("real") == 1
    assert shared_database(None).get("real") is None
"""
EAGER = """
import freezegun, pytest
from kvorum_client.tasks import at_once
from program import *

@pytest.fixture(autouse=True)
def forget():
    ran.clear()

def test_jobs_of_jobs_follow_and_that_of_the_import_is_dropped():
    assert note.enqueue("first", "second").result(0) == "first"
    assert ran == ["first", "second"]

def test_a_transaction_runs_its_jobs_after_the_commit():
    def body(tr, fails):
        note.using(tr=tr, key=1).enqueue(fails)
        note.using(tr=tr, key=1).enqueue("joined")
        assert ran == []
        return 1 / (not fails)
    with pytest.raises(ZeroDivisionError):
        db.run(lambda tr: body(tr, True))
    assert (db.run(lambda tr: body(tr, False)), ran) == (1, [False])

def test_async_callers_and_tasks():
    async def main():
        await anote.aenqueue("plain")
        assert ran == ["plain"]
        async with kvorum.connect_async() as own:
            await own.run(lambda tr: anote.using(tr=tr).aenqueue("in tr"))
    asyncio.run(main())
    anote.enqueue("blocking")
    assert ran == ["plain", "in tr", "blocking"]

def test_a_job_sees_the_import_and_what_is_carried():
    tenant.set("of the test"), request.set(7)
    jobs = context.enqueue(), asyncio.run(context.aenqueue())
    assert [job.result(0) for job in jobs] == [["of the import", 7]] * 2

def test_a_transaction_of_the_fixture_enqueues(kvorum_db):
    assert kvorum_db.count() == 0
    kvorum_db.run(lambda tr: note.enqueue("joined"))
    assert ran == ["joined"]

def test_delays_and_retries_do_not_wait_for_a_frozen_clock():
    with freezegun.freeze_time("2026-02-28"):
        flaky.using(delay=3600).enqueue(2)
    assert ran == [1, 2, 3]

def test_the_last_failure_reaches_the_test():
    with pytest.raises(kvorum.JobFailedError, match="not yet"):
        flaky.enqueue(3)

def test_workflows_and_schedules():
    note.using(after=[note.enqueue("part")]).enqueue("sum")
    app.run_schedule("nightly")
    assert ran == ["part", "sum", "nightly"]

def test_jobs_that_do_not_end_fail_only_their_own_call(monkeypatch):
    monkeypatch.setitem(at_once.EagerWorker.run.__kwdefaults__, "most", 5)
    with pytest.raises(RuntimeError, match="do not end"):
        for_ever.enqueue()
    assert note.enqueue("next").result(0) == "next"
"""


def run(folder, mode, tests, *options):
    url = f"file:{folder}/real"
    (folder / "program.py").write_text(PROGRAM)
    (folder / "conftest.py").write_text("import program")
    (folder / "test_it.py").write_text(tests)
    (folder / "pytest.ini").write_text(f"[pytest]\nkvorum_tests = {mode}")
    with kvorum.connect(url) as real:
        real.set("real", 1)
        command = [sys.executable, "-m", "pytest", "-q", "-p", "no:randomly", *options]
        environment = os.environ | {"KVORUM_URL": url}
        done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
        assert [*real.keys()] == ["real"]
    return done.stdout + done.stderr


def test_an_isolated_run_leaves_the_real_database_alone(tmp_path):
    """From the import of ``conftest.py`` on."""
    assert "\n17 passed" in (output := run(tmp_path, "isolated", ISOLATED)), output


def test_an_eager_run_runs_each_job_at_its_enqueue(tmp_path):
    """It is isolated too."""
    assert "\n9 passed" in (output := run(tmp_path, "eager", EAGER)), output


@pytest.mark.extended
def test_a_run_that_cannot_be_isolated_does_not_begin(tmp_path):
    """After a misspelt mode, or a plugin that has connected."""
    assert "must be isolated or eager" in run(tmp_path, "true", "")
    (tmp_path / "early.py").write_text("import kvorum\ndb = kvorum.connect()")
    assert "opened before the tests were isolated" in run(tmp_path, "isolated", "", "-p", "early")


def test_a_setting_beside_the_file_of_pytest_is_followed(tmp_path):
    """Also if only a ``conftest.py`` loads the plugin."""
    (tmp_path / "pytest.ini").write_text("[pytest]\nfilterwarnings = error")
    (tmp_path / "pyproject.toml").write_text('[tool.pytest.ini_options]\nkvorum_tests = "isolated"')
    (tmp_path / "conftest.py").write_text("pytest_plugins = ['kvorum.testing.pytest_plugin']")
    (tmp_path / "test_it.py").write_text("import kvorum\ndef test_it(): kvorum.connect('file:./real').close()")
    environment = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-q"]
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert f"Write kvorum_tests = isolated below [pytest] in {tmp_path}/pytest.ini" in done.stdout
    assert not (tmp_path / "real").exists()
