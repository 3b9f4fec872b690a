"""Hooks, soft timeouts and progress in a real worker."""

import contextlib
import os
import signal
import sys
import time

import pytest

import kvorum
from tests.support.fork_server import spawn

WAIT_S = 90
WORKER = (
    "from kvorum_client.tasks._processes import children; from kvorum_client.tasks._api import hooks;"
    "from kvorum_client.tasks import worker; import os, sys; children.EXIT_S = 600;"
    "hooks.START_S = float(os.environ.get('START_S', 600)); sys.exit(worker.main(sys.argv[1:]))"
)
PROGRAM = """
import asyncio, os, time, kvorum
app = kvorum.Tasks()

def note(text):
    with open("notes", "a") as file:
        file.write(f"{os.getpid()} {text}\\n")

@app.on_process_start
def start():
    if os.path.exists("raise"):
        os.remove("raise")
        raise OSError("no pool")
    if os.path.exists("hang"):
        os.remove("hang")
        time.sleep(600)
    note("start")

app.on_process_stop(lambda: note("stop"))

@app.on_process_start
async def astart(): note("astart")

@app.on_process_stop
async def astop(): note("astop")

@app.on_failure
def failed(tr, job): tr.set(job.id, [*tr.get(job.id, []), job.error_message])

@app.task(backoff=0)
def plain(): note("job")

@app.task
async def waiting():
    kvorum.report_progress("async")
    note("job")

@app.task(attempts=1, timeout=0.05)
def late(): time.sleep(600)

@app.task(attempts=1)
def crash():
    kvorum.report_progress("half")
    while app.job(kvorum.current_job().id).info().progress is None:
        time.sleep(0.01)
    os._exit(3)

@app.task(attempts=1)
def stay():
    kvorum.report_progress("begun")
    time.sleep(600)

@app.task(soft_timeout=0.2, timeout=600)
def soft():
    try:
        time.sleep(600)
    except kvorum.SoftTimeoutError:
        return "caught"
"""


def until(condition):
    end = time.monotonic() + WAIT_S
    while not (found := condition()):
        assert time.monotonic() < end
        time.sleep(0.02)
    return found


@pytest.fixture
def app(tmp_path):
    """It has none of the worker's code."""
    (tmp_path / "shop.py").write_text(PROGRAM)
    with kvorum.connect(f"file:{tmp_path}/data") as db:
        yield kvorum.Tasks(db)


@contextlib.contextmanager
def worker(directory, *options, **variables):
    command = [sys.executable, "-c", WORKER, "shop:app", "-c", "1", *options]
    environment = os.environ | {"KVORUM_URL": f"file:{directory}/data"} | variables
    with spawn(command, cwd=directory, env=environment) as process:
        try:
            yield process
            process.terminate()
            process.wait(WAIT_S)
        finally:
            process.kill()


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_each_process_starts_and_stops_once(app, tmp_path, method):
    """Async hooks run only in the process for async tasks."""
    with worker(tmp_path, "--lease", "120", "--start-method", method):
        assert app.named("shop.soft").enqueue().result(WAIT_S) == "caught"
        for name in ("plain", "plain", "waiting"):
            (job := app.named(f"shop.{name}").enqueue()).result(WAIT_S)
        assert job.info().progress == "async"
        assert [each.queues for each in app.workers()] == [["default"]]
    assert app.workers() == []
    lives = {}
    for pid, text in map(str.split, (tmp_path / "notes").read_text().splitlines()):
        lives.setdefault(pid, []).append(text)
    assert [*lives.values()] == [["start", "job", "job", "stop"], ["start", "astart", "job", "astop", "stop"]]


@pytest.mark.parametrize("trouble", ["raise", "hang"])
def test_a_start_that_fails_costs_an_attempt(app, tmp_path, trouble):
    """The next attempt gets a new process."""
    (tmp_path / trouble).touch()
    with worker(tmp_path, "--lease", "120", "--start-method", "fork", START_S="2"):
        (job := app.named("shop.plain").enqueue()).result(WAIT_S)
    assert job.info().attempts >= 2
    assert ("OSError: no pool" in job.info().errors[0].error) == (trouble == "raise")


def test_the_failure_hook_hears_of_every_cause_once(app, tmp_path):
    """A dead worker, a timeout, a crash and unfit arguments; the progress stays."""
    with worker(tmp_path, "--lease", "3") as first:
        orphan = app.named("shop.stay").enqueue()
        until(lambda: orphan.info().progress)
        first.send_signal(signal.SIGKILL)
    until(lambda: not app.workers())
    with worker(tmp_path, "--lease", "120"):
        late, crash = app.named("shop.late").enqueue(), app.named("shop.crash").enqueue()
        unfit = app.named("shop.plain").enqueue(1)
        for job in (orphan, late, crash, unfit):
            until(lambda job=job: app.db.get(job.id))
    for job, text in {orphan: "", late: "timeout", crash: "code 3", unfit: "do not fit"}.items():
        assert app.db.get(job.id) == [job.info().error_message]
        assert text in job.info().error_message
    assert (orphan.info().progress, crash.info().progress) == ("begun", "half")
