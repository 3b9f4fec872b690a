"""
A process that owns a shared directory for a forked child, which cannot run RocksDB.

It is given the child's claim, says in one line whether it has opened the directory, and ends when its standard input
does: when the child closes the database, ends, or is killed.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import socket
import subprocess
import sys
from pathlib import Path

from kvorum.app.embedded import NODE, STOP_S, open_embedded, refuse_data_directory
from kvorum.app.owner_socket import Claim, ClaimedError, no_fork, not_for_children
from kvorum.core.errors import KvorumError, StartupError
from kvorum.storage.data_directory import DirectoryInUseError


class OwnerProcess:
    """The child's end of it."""

    def __init__(self, directory: Path) -> None:
        """
        Start it, and wait until it serves.

        Raises:
            ClaimedError: Another process owns the directory.
            StartupError: It cannot be opened.
        """
        # Inside uWSGI or a frozen program, the executable is not an interpreter.
        is_python = Path(sys.executable).name.lower().startswith("python")
        python = sys.executable if is_python else f"{sys.exec_prefix}/bin/python3"
        with no_fork:
            self._line, theirs = socket.socketpair()
            not_for_children.update((self._line, theirs))
        with contextlib.ExitStack() as undo:
            undo.enter_context(self._line)
            with theirs, contextlib.closing(_claim(directory)) as claim:
                try:
                    self._process = subprocess.Popen(  # noqa: S603 - this module, in this Python
                        [python, "-P", "-m", __name__, directory, str(claim.descriptor)],
                        stdin=theirs.fileno(),
                        stdout=subprocess.DEVNULL,
                        pass_fds=[claim.descriptor],
                        env=os.environ | {"PYTHONPATH": os.pathsep.join(map(str, sys.path))},
                        start_new_session=True,  # Ctrl-C is for the program, which may have more to write
                    )
                except OSError as error:
                    msg = f"a forked process needs {python} to open {directory}, and cannot start it: {error}"
                    raise StartupError(msg) from error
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
            msg = f"the process that should open {directory} for this forked one has ended; see standard error"
            raise StartupError(msg)
        problem, holder = json.loads(answer)
        if problem:
            raise DirectoryInUseError(problem, holder) if holder else StartupError(problem)

    def stop(self) -> None:
        """Have it close the directory, and wait for that."""
        self._line.close()
        try:
            self._process.wait(STOP_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()


def _claim(directory: Path) -> Claim:
    refuse_data_directory(directory)
    claim = Claim.take(directory / NODE)
    if claim is None:
        msg = f"this process was forked and cannot open {directory} itself, and that cannot be written or shared"
        raise StartupError(msg)
    return claim


def _main(directory: str, descriptor: str) -> None:
    def say(problem: str = "", holder: str = "") -> None:
        with contextlib.suppress(OSError):  # the child has ended
            os.write(0, json.dumps([problem, holder]).encode() + b"\n")

    os.set_blocking(0, True)
    try:
        node = open_embedded(directory, lambda _: Claim(int(descriptor)))
    except KvorumError as error:
        say(str(error), error.holder if isinstance(error, DirectoryInUseError) else "")
        return
    say("" if node.is_shared else f"this process was forked and cannot open {directory}, which cannot hold a socket")
    with contextlib.suppress(OSError):
        os.read(0, 1)
    asyncio.run(node.close())


if __name__ == "__main__":
    _main(*sys.argv[1:])
