"""
Starts `python -m kvorum` in milliseconds: a server has imported everything, and forks a process for each command.

Imports are most of what a node or a command costs a test. The process is a real one, with its own id, directory,
environment and output, and it ends as an interpreter does. Only its parent differs, so the exit code comes by a socket.
"""

from __future__ import annotations

import atexit
import contextlib
import gc
import importlib
import json
import os
import pkgutil
import runpy
import select
import signal
import socket
import subprocess
import sys
import threading
from functools import cache
from pathlib import Path

KVORUM = [sys.executable, "-m", "kvorum"]
IMPORTED = (
    "aiohttp.web",
    "kvorum.observe.http",
    "kvorum.storage.rocksdict_engine",
    "kvorum.raft.machine",
    "rich.console",
    "rich.table",
)
"""Beside the packages `kvorum.cli` and `kvorum.app`: what they import late."""
MESSAGE_BYTES = 1 << 18
_READ_LATER = ("KVORUM_", "THRIFT_PORT", "PYTEST_", "AWS_")


def _read_at_import(environment):
    """The variables by which Python or a library may have set itself up."""
    return {name: v for name, v in environment.items() if not name.startswith(_READ_LATER)}


ENVIRONMENT = _read_at_import(os.environ)
enabled = True
"""False during a test with the marker `fresh_interpreter`."""
_starting = threading.Lock()


def spawn(command, environment, stdout, stderr, cwd=None):
    """A process without input: forked if the server can stand in for the command, else executed."""
    if enabled and command[: len(KVORUM)] == KVORUM and _read_at_import(environment) == ENVIRONMENT:
        return Forked(command, environment, stdout, stderr, cwd)
    return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr, env=environment, cwd=cwd)


@cache
def _server():
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs:
        command = [sys.executable, "-P", __file__]
        process = subprocess.Popen(command, stdin=theirs, stdout=subprocess.DEVNULL, env=ENVIRONMENT)
    atexit.register(lambda: (ours.close(), process.kill(), process.wait()))
    return ours


class Forked:
    """As much of `subprocess.Popen` as the tests need."""

    def __init__(self, command, environment, stdout, stderr, cwd):
        self.args = command
        self.returncode = None
        self._line, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self._reading = threading.Lock()
        request = [command[len(KVORUM) :], environment, str(Path(cwd or ".").absolute())]
        with theirs, _starting:
            socket.send_fds(_server(), [json.dumps(request).encode()], [f.fileno() for f in (theirs, stdout, stderr)])
        self.pid = int(self._line.recv(32))

    def __del__(self):
        self._line.close()

    def _look(self, seconds):
        readable = select.poll()
        readable.register(self._line, select.POLLIN)
        if self.returncode is None and readable.poll(None if seconds is None else seconds * 1000):
            with self._reading:
                if self.returncode is None:
                    self.returncode = int(self._line.recv(32))
        return self.returncode

    def poll(self):
        return self._look(0)

    def wait(self, timeout=None):
        if self._look(timeout) is None:
            raise subprocess.TimeoutExpired(self.args, timeout)
        return self.returncode

    def send_signal(self, number):
        if self.poll() is None:
            with contextlib.suppress(ProcessLookupError):  # its exit code is on the way
                os.kill(self.pid, number)

    def terminate(self):
        self.send_signal(signal.SIGTERM)

    def kill(self):
        self.send_signal(signal.SIGKILL)


def _serve():
    """Fork for each request until the tests end; returns only in a new process, which is set up to run its command."""
    requests = socket.socket(fileno=os.dup(0))
    os.dup2(nothing := os.open(os.devnull, os.O_RDONLY), 0)
    os.close(nothing)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    while True:
        request, files, _, _ = socket.recv_fds(requests, MESSAGE_BYTES, 3)
        if not request:
            os._exit(0)
        if not os.fork():
            break
        for file in files:
            os.close(file)
    requests.close()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    line, stdout, stderr = files
    if pid := os.fork():  # this process stays behind to report the end
        try:
            os.write(line, b"%d" % pid)
            os.write(line, b"%d" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
        finally:
            os._exit(0)
    os.dup2(stdout, 1)
    os.dup2(stderr, 2)
    for file in files:
        os.close(file)
    sys.argv[1:], environment, directory = json.loads(request)
    os.environ.update(environment)
    os.chdir(directory)
    signal.signal(signal.SIGINT, signal.default_int_handler)


if __name__ == "__main__":
    for package in map(importlib.import_module, ("kvorum.cli", "kvorum.app")):
        for module in pkgutil.iter_modules(package.__path__):
            if module.name != "pytest_plugin":
                importlib.import_module(f"{package.__name__}.{module.name}")
    for name in IMPORTED:
        importlib.import_module(name)
    assert len([*Path("/proc/self/task").iterdir()]) == 1, "a fork would lose threads"
    typer, commands = sys.modules["typer.main"], sys.modules["kvorum.cli.commands"]
    typer.get_command = cache(typer.get_command)  # builds the parser of all commands
    typer.get_command(commands.app)
    gc.freeze()
    _serve()
    runpy.run_module("kvorum", run_name="__main__")
