"""
The application of the benchmarks `celery-*`. It has two URLs, and no other setting.

Its tasks note what they do in a file, so that no verdict relies on the broker.
"""

import ctypes
import os
import signal
import time
from pathlib import Path

from celery import Celery
from celery.signals import worker_ready

FOLDER = Path(os.environ["BENCH_FOLDER"])
MAIN_PID = os.getpid()

app = Celery(broker=os.environ["BENCH_URL"], backend=os.environ["BENCH_URL"])


def note(event: str, name: str) -> None:
    """Add a line to the record."""
    with (FOLDER / "record").open("a") as record:
        record.write(f"{event} {name} {os.environ['BENCH_WORKER']} {time.monotonic()}\n")


@worker_ready.connect
def ready(**_: object) -> None:
    """The worker consumes."""
    note("ready", os.environ["BENCH_WORKER"])


@app.task(name="add")
def add(one: int, other: int) -> int:
    """A task that only has a result."""
    return one + other


@app.task(name="mark")
def mark(name: str) -> None:
    """A task that only leaves a note."""
    note("begin", name)


@app.task(name="work", acks_late=True)
def work(name: str, seconds: float = 0, gate: str = "", gil_s: int = 0) -> str:
    """Sleep, wait until the gate is open, and hold the GIL."""
    note("begin", name)
    time.sleep(seconds)
    while not (FOLDER / gate).exists():
        time.sleep(0.1)
    ctypes.PyDLL(None).sleep(gil_s)
    note("end", name)
    return name


@app.task(name="gather", acks_late=True)
def gather(parts: object, name: str) -> object:
    """The callback of a chord, or the second task of a chain."""
    work.run(name)
    return parts


@app.task(name="poison", acks_late=True)
def poison(name: str, gate: str) -> str:
    """Kill the worker's main process, unless the gate is open."""
    if not (FOLDER / gate).exists():
        note("begin", name)
        os.kill(MAIN_PID, signal.SIGKILL)
        os.kill(os.getpid(), signal.SIGKILL)
    return work.run(name)
