"""Python ends its pools of threads with the main thread, but other threads and exit handlers go on using a database."""

from __future__ import annotations

import subprocess
import sys

from kvorum.testing import LocalCluster


def run(program, url):
    """Standard output and standard error of a program."""
    ended = subprocess.run(
        [sys.executable, "-c", program, url], capture_output=True, text=True, timeout=120, check=True
    )
    return ended.stdout.splitlines(), ended.stderr


LATE_THREAD = """
import asyncio, sys, threading, kvorum
async def read():
    async with kvorum.connect_async(sys.argv[1]) as db:
        print(await db.get("k"))
def work():
    threading.main_thread().join()
    with kvorum.connect(sys.argv[1]) as db, db.lock("job"):
        db.set("k", 1)
        asyncio.run(read())
threading.Thread(target=work).start()
"""


def test_thread_dials_a_name_after_the_main_thread_has_ended(tmp_path):
    """A program may start its workers and return; they connect, and connect again, by the name of a host."""
    with LocalCluster(tmp_path, size=1) as cluster:
        cluster.start()
        url = f"kvorum://localhost:{cluster.url.rpartition(':')[2]}?timeout=60"
        assert run(LATE_THREAD, url) == (["1"], "")


def test_thread_opens_a_directory_after_the_main_thread_has_ended(tmp_path):
    """Nothing but the package itself was imported by then."""
    assert run(LATE_THREAD, f"file:{tmp_path}?timeout=60") == (["1"], "")


def test_exit_handlers_use_a_directory_that_was_opened_after_they_were_registered(tmp_path):
    """One that is older than the import of kvorum runs after the node has stopped, and is told so."""
    program = """
import atexit, sys
@atexit.register
def too_late():
    try:
        db.get("k")
    except kvorum.DatabaseFailedError as problem:
        print(problem)
import kvorum
@atexit.register
def save():
    db.set("k", 1)
    print(db.get("k"))
db = kvorum.connect(sys.argv[1])
"""
    (saved, refused), errors = run(program, f"file:{tmp_path}?timeout=60")
    assert (saved, errors) == ("1", "")
    assert "the program is ending" in refused
