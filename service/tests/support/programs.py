"""Python programs as processes of their own."""

from __future__ import annotations

import contextlib
import subprocess
import sys

PYTHON = [sys.executable, "-Wignore:This process:DeprecationWarning", "-c"]


OWNER = """
import os, sys, kvorum
db = kvorum.connect(sys.argv[1])
db.set("k", 1)
print("open", flush=True)
exec(sys.stdin.readline())
"""


@contextlib.contextmanager
def owner_of(url):
    """A process that has opened the directory, and does what `tell` says."""
    with subprocess.Popen([*PYTHON, OWNER, url], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout.readline() == "open\n"
            yield process
        finally:
            process.kill()
