"""The kernel may give a signal to any thread of a process. The handler must run although the main thread waits."""

import asyncio
import subprocess
import sys

import pytest

PATIENCE_S = 120
PATCH = "from gevent import monkey; monkey.patch_all()\n"

SIGNAL_THE_LOOP_SOON = """
import signal

import kvorum
from kvorum_client.database.opening.loop_thread import loop_thread


def signal_the_loop_soon():
    loop = loop_thread().loop
    loop.call_soon_threadsafe(loop.call_later, 1, signal.raise_signal, signal.SIGTERM)
"""

WATCHER = """
import sys

signal.signal(signal.SIGTERM, lambda *_: sys.exit("handled"))
with kvorum.connect(sys.argv[1]) as db, db.watch("nobody writes this") as changes:
    signal_the_loop_soon()
    next(changes)
"""

APP = """
import logging

app = kvorum.Tasks("file:./data")


def signal_when_ready(record):
    if "is ready" in record.getMessage():
        signal_the_loop_soon()
    return True


logging.getLogger("kvorum").addFilter(signal_when_ready)
"""

INTERRUPTED_CONNECT = """
import time

import gevent
import kvorum
from kvorum_client._base.interrupts import SIGNAL_S

start = gevent.Timeout.start


def start_and_be_interrupted(timeout):
    start(timeout)
    if timeout.pending:
        raise KeyboardInterrupt


gevent.Timeout.start = start_and_be_interrupted
try:
    kvorum.connect("kvorum://127.0.0.1:1/never-called")
except KeyboardInterrupt:
    time.sleep(2 * SIGNAL_S)
"""


def ended(*arguments, **options):
    """The exit code and the errors of a Python."""
    done = subprocess.run(
        [sys.executable, *arguments], capture_output=True, text=True, timeout=PATIENCE_S, check=False, **options
    )
    return done.returncode, done.stderr


@pytest.mark.parametrize("patch", ["", PATCH], ids=["threads", "gevent"])
async def test_handler_ends_the_wait_for_a_change(make_cluster, patch):
    """Nothing else would end that wait."""
    cluster = make_cluster(1).alone()
    await cluster.serve()
    program = patch + SIGNAL_THE_LOOP_SOON + WATCHER
    assert await asyncio.to_thread(ended, "-c", program, cluster.url) == (1, "handled\n")


def test_worker_stops(tmp_path):
    """Its main thread waits from the start to the end."""
    (tmp_path / "shop.py").write_text(SIGNAL_THE_LOOP_SOON + APP)
    code, log = ended("-m", "kvorum", "worker", "shop:app", cwd=tmp_path)
    assert code == 0, log
    assert "the worker ends because of SIGTERM" in log


def test_interrupted_connect_leaves_no_timeout_of_gevent():
    """A handler may raise right after a timeout has started. That timeout would then hit the program's own code."""
    assert ended("-c", PATCH + INTERRUPTED_CONNECT) == (0, "")
