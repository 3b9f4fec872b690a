"""Programs whose clock is patched before they import kvorum, or while their worker forks."""

import subprocess
import sys

import pytest

import kvorum
from tests.support.programs import PYTHON

pytestmark = pytest.mark.fresh_interpreter

PATCHES = {
    "freezegun": "import freezegun; patch = freezegun.freeze_time('2020-01-01')",
    "time-machine": "import time_machine; patch = time_machine.travel(1577836800, tick=False)",
    "mock": "from unittest import mock; patch = mock.patch.multiple('time', time=lambda: 5.0, monotonic=lambda: 5.0)",
}
PROGRAM = """
patch.start()
import asyncio, datetime, sys, kvorum

async def wait():
    async with kvorum.connect_async(sys.argv[1]) as db, db.lock("async", ttl=60):
        assert await kvorum.AsyncQueue(db, "q").take(timeout=0.05) is None

with kvorum.connect(sys.argv[1]) as db, db.lock("blocking", ttl=60):
    asyncio.run(wait())
    for end in (patch.stop, bool):
        assert kvorum.Queue(db, "q").take(timeout=0.05) is None
        dates = [datetime.datetime.now(), datetime.datetime.now(datetime.UTC), datetime.date.today()]
        db.set("k", dates)
        assert db.get("k") == dates
        end()
"""
TASKS = """
import asyncio, time, freezegun, kvorum
freezegun.freeze_time("2020-01-01").start()
app = kvorum.Tasks({url!r})

@app.task
def date(): return time.time()

@app.task(attempts=1, soft_timeout=0.1)
def hangs(): time.sleep(300)

@app.task(attempts=1, timeout=0.1)
async def waits(): await asyncio.sleep(300)
"""
ENQUEUE = """
import frozen, kvorum
assert frozen.date.enqueue().result(timeout=60) == 1577836800
for job in [frozen.hangs.enqueue(), frozen.waits.enqueue()]:
    try:
        job.result(timeout=60)
    except kvorum.JobFailedError as error:
        print(error)
"""


def run(program, *arguments, **options):
    command = [*PYTHON, program, *arguments]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False, **options)
    assert (ended.returncode, ended.stderr) == (0, "")
    return ended.stdout


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("patch", PATCHES.values(), ids=PATCHES)
def test_kvorum_is_imported_under_a_patch(patch, tmp_path):
    """Waits end, locks last, and dates are stored, also once the patch has ended."""
    run(patch + PROGRAM, f"file:{tmp_path}?timeout=60&values=cbor")


@pytest.mark.extended
def test_a_frozen_worker_runs_jobs_and_ends_them_in_time(tmp_path):
    """Its children inherit the patch: tasks see its date, and their timeouts count real seconds."""
    url = f"file:{tmp_path}/data?timeout=60"
    (tmp_path / "frozen.py").write_text(TASKS.format(url=url))
    command = [sys.executable, "-m", "kvorum", "worker", "frozen:app"]
    with kvorum.connect(url), subprocess.Popen(command, cwd=tmp_path) as worker:
        try:
            errors = run(ENQUEUE, cwd=tmp_path)
        finally:
            worker.terminate()
    assert ("SoftTimeout" in errors, "timeout of 0.1" in errors, worker.returncode) == (True, True, 0), errors
