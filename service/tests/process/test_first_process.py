"""The command as process 1 of a container, whose signals the kernel drops unless it has a handler."""

import signal
import subprocess
import sys

import pytest

PROGRAM = """
import os, signal, sys

class TerminateAtImport:
    def find_spec(self, name, *_):
        if name == "typer":
            signal.raise_signal(signal.SIGTERM)

signal.signal(signal.SIGTERM, signal.SIG_IGN)
os.getpid = lambda: 1
sys.meta_path.insert(0, TerminateAtImport())
from kvorum.cli import main
main()
"""


@pytest.mark.parametrize("command", ["serve", "archive", "worker"])
def test_sigterm_during_the_imports_ends_the_command(command):
    """An ignored signal stands in for a dropped one: a namespace for processes needs privileges."""
    done = subprocess.run([sys.executable, "-c", PROGRAM, command, "--help"], capture_output=True, check=False)

    assert (done.returncode, done.stdout) == (-signal.SIGTERM, b"")
