"""Python programs as processes of their own."""

from __future__ import annotations

import contextlib
import subprocess
import sys

from tests.support.fork_server import spawn

PYTHON = [sys.executable, "-Wignore:This process:DeprecationWarning", "-c"]
"""From 3.12 on, Python warns if a process with threads forks."""

OWNER = """
import os, sys, kvorum
db = kvorum.connect(sys.argv[1])
db.set("k", 1)
print("open", flush=True)
exec(sys.stdin.readline())
"""


@contextlib.contextmanager
def owner_of(url):
    """A process that has opened the directory with k = 1, and carries out one line of its input."""
    with spawn([*PYTHON, OWNER, url], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout.readline() == "open\n"
            yield process
        finally:
            process.kill()
