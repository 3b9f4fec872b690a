"""
A process that owns a shared directory for a program that declines to, or for a forked child, which cannot run RocksDB.

It is given the program's claim, says in one line whether it has opened the directory, and ends when its standard input
does: when the program closes the database, ends, or is killed. It also makes way for a new program that would own it.
"""

from __future__ import annotations

import asyncio
import contextlib
import faulthandler
import json
import os
import select
import socket
import subprocess
import sys
from pathlib import Path
from typing import Final

from kvorum.core.cluster_version import FLOOR
from kvorum.core.errors import KvorumError, StartupError
from kvorum.embedded.node import CLOSE_S, NODE, STOP_S, open_embedded, refuse_data_directory
from kvorum.embedded.owner_socket import Claim, ClaimedError, has_candidate, no_fork, not_for_children
from kvorum.storage.data_directory import DirectoryInUseError
from kvorum_idl.clock import monotonic, sleep

LOOK_S: Final = 0.1
"""How often it looks for a program that would own the directory."""


class UnsharedError(StartupError):
    """No other process can serve the directory to this one."""


class OwnerProcess:
    """The program's end of it."""

    def __init__(self, directory: Path, *, keeps_version: bool = False) -> None:
        """
        Start it, and wait until it serves.

        Raises:
            ClaimedError: Another process owns the directory.
            UnsharedError: It cannot be shared.
            StartupError: It cannot be opened.
        """
        # Inside uWSGI or a frozen program, the executable is not an interpreter.
        is_python = Path(sys.executable).name.lower().startswith("python")
        python = sys.executable if is_python else f"{sys.exec_prefix}/bin/python3"
        pin = {"KVORUM_CLUSTER__VERSION_MAX": str(FLOOR)} if keeps_version else {}
        with no_fork:
            self._line, theirs = socket.socketpair()
            not_for_children.update((self._line, theirs))
        with contextlib.ExitStack() as undo:
            undo.enter_context(self._line)
            with theirs, contextlib.closing(_claim(directory)) as claim:
                locks = [claim.descriptor, claim.second.descriptor]
                try:
                    self._process = subprocess.Popen(  # noqa: S603 - this module, in this Python
                        [python, "-P", "-m", __name__, directory, *map(str, locks)],
                        stdin=theirs.fileno(),
                        stdout=subprocess.DEVNULL,
                        pass_fds=[lock for lock in locks if lock >= 0],
                        env=os.environ | pin | {"PYTHONPATH": os.pathsep.join(map(str, sys.path))},
                        start_new_session=True,  # Ctrl-C is for the program, which may have more to write
                    )
                except OSError as error:
                    msg = f"this process needs {python} to open {directory}, and cannot start it: {error}"
                    raise UnsharedError(msg) from error
            undo.callback(self.stop)
            self._wait_until_open(directory)
            undo.pop_all()

    def _wait_until_open(self, directory: Path) -> None:
        self._line.setblocking(True)
        with self._line.makefile() as lines:
            answer = lines.readline()
        if not answer:
            if self._process.wait() < 0:
                raise ClaimedError(str(directory))  # killed, as any owner may be: the next one is looked for
            msg = f"the process that should open {directory} for this one has ended; see standard error"
            raise StartupError(msg)
        problem, holder, is_shared = json.loads(answer)
        if problem:
            raise DirectoryInUseError(problem, holder) if holder else StartupError(problem)
        if not is_shared:
            msg = f"this process was forked and cannot open {directory}, which cannot hold a socket"
            raise UnsharedError(msg)

    def stop(self) -> None:
        """Have it close the directory, and wait for that."""
        self._line.close()
        deadline = monotonic() + STOP_S  # `subprocess` would count by the clock that a test may have frozen
        while self._process.poll() is None and monotonic() < deadline:
            sleep(0.01)
        self._process.kill()
        self._process.wait()


def _claim(directory: Path) -> Claim:
    refuse_data_directory(directory)
    claim = Claim.take(directory / NODE)
    if claim is None:
        msg = f"this process was forked and cannot open {directory} itself, and that cannot be written or shared"
        raise UnsharedError(msg)
    return claim


def _main(directory: str, *locks: str) -> None:
    def say(problem: str = "", holder: str = "", *, is_shared: bool = False) -> None:
        with contextlib.suppress(OSError):  # the program has ended
            os.write(0, json.dumps([problem, holder, is_shared]).encode() + b"\n")

    os.set_blocking(0, True)
    path = Path(directory, NODE)
    # One that is there already has had its chance, and may be stopped.
    had_candidate = has_candidate(path)
    try:
        node = open_embedded(directory, lambda _: Claim(*map(int, locks)))
    except KvorumError as error:
        say(str(error), error.holder if isinstance(error, DirectoryInUseError) else "")
        return
    say(is_shared=node.is_shared)
    while not select.select([0], [], [], LOOK_S)[0]:
        before, had_candidate = had_candidate, has_candidate(path)
        if had_candidate and not before:
            break
    # The program may be gone, and then nobody else ends this process. The timer needs no interpreter lock.
    faulthandler.dump_traceback_later(CLOSE_S + STOP_S, exit=True, file=2)
    asyncio.run(node.close())


if __name__ == "__main__":
    _main(*sys.argv[1:])
