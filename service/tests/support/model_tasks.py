"""The program of `test_task_model.py`. Tasks tell of themselves by files in the working directory."""

import asyncio
import contextlib
import fcntl
import itertools
import os
import sys
import threading
import time
from pathlib import Path

import kvorum
from kvorum_client._jobs import job_clock
from kvorum_client.tasks._parent import engine, slots
from kvorum_client.tasks._processes import children, link

app = kvorum.Tasks(globals().get("db"))

if "MODEL_BUGS" in os.environ:  # a worker
    vars(children).update(CANCEL_S=0.5, SUSPECT_S=0.5)
    link.BEGIN_S = 0.5
    if "CLOCK_ERROR_S" in os.environ:
        job_clock.wall = lambda: time.time() + float(os.environ["CLOCK_ERROR_S"])
        children.CANCEL_S = engine.LEAVE_S = 60
        slots.AHEAD_MAX = 0  # a job that was claimed ahead may go back, and be overtaken
    seeded = contextlib.ExitStack()
    if os.environ["MODEL_BUGS"]:
        sys.path.append(str(Path(__file__).resolve().parents[2]))
        from kvorum_sim.seeded_bugs.tasks import MODEL_BUGS

        for bug in MODEL_BUGS:
            if bug.name in os.environ["MODEL_BUGS"]:
                seeded.enter_context(bug.seeded())


def note(file, name):
    with Path(file).open("a", encoding="utf-8") as journal:
        print(name, file=journal)


def hold(name, file):
    """Use what the limit protects."""
    with Path(file).open("a", encoding="utf-8") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            note("overlaps", name)
        time.sleep(0.4)


@app.task(name="flaky", attempts=2, backoff=0)
def flaky(tr, name, failures):
    tr.add(("effect", name))
    if kvorum.current_job().attempts <= failures:
        raise KeyError(name)
    return name


@app.task(name="bystander", attempts=1, priority=1)
async def bystander(tr, name, gate):
    note("runs", name)
    while not Path(gate).exists():
        await asyncio.sleep(0.02)
    tr.add(("effect", name))
    return name


@app.task(name="chain", attempts=1)
def chain(tr, name, left):
    tr.add(("effect", name))
    if left:
        chain.using(tr=tr, key=name).enqueue(name, left - 1)
    return name


@app.task(name="exit", attempts=2, backoff=0)
def exiting(name):
    os._exit(3)


@app.task(name="crash", attempts=2, backoff=0)
async def crash(name, in_thread):
    def later():
        time.sleep(0.1)
        os._exit(3)

    await asyncio.to_thread(later) if in_thread else later()


@app.task(name="block", attempts=1, timeout=0.2)
async def block(name):
    time.sleep(600)


@app.task(name="leave", attempts=2, backoff=0, timeout=0.1, limit=1)
async def leave(name):
    await asyncio.to_thread(hold, name, "left")
    await asyncio.Future()


@app.task(name="spawn", attempts=1, limit=1)
def spawn(name):
    threading.Thread(target=hold, args=[name, "spawned"]).start()
    return name


@app.task(name="hog", attempts=1)
async def hog(name, gate):
    note("runs", name)
    while not Path(gate).exists():
        time.sleep(0.02)


def drawn(tr, name, gate):
    """It waits for its gate or its soft timeout, and says which has come."""
    try:
        note("runs", name)
        tr.add(("effect", name))
        while not Path(gate).exists():
            time.sleep(0.02)
    except kvorum.SoftTimeoutError:
        return report(name, "early")
    return report(name, "whole")


async def adrawn(tr, name, gate):
    try:
        note("runs", name)
        tr.add(("effect", name))
        while not Path(gate).exists():
            await asyncio.sleep(0.02)
    except asyncio.CancelledError:
        return report(name, "early")
    return report(name, "whole")


def report(name, how):
    kvorum.report_progress(name * 1000)
    return [name, how, [each[0] for each in kvorum.current_job().results]]


for function, limit, soft in itertools.product((drawn, adrawn), (None, 1), (None, 0.5, 600)):
    app.task(function, name=f"{function.__name__} {limit} {soft}", attempts=1, limit=limit, soft_timeout=soft)
