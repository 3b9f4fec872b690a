"""A process that renews its parent's lease, because the parent cannot while a task holds the GIL."""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from importlib import import_module
from pathlib import Path

from kvorum_client import KvorumError, LeaseNotFoundError
from kvorum_client.celery._urls import database, for_other_process
from kvorum_client.toolkit import Bridge
from kvorum_idl.clock import monotonic, sleep


class Keeper:
    """The parent's side. It calls `posix` itself: gevent's wrappers work only in the main thread."""

    def __init__(self, url: str, lease: int, ttl: float) -> None:
        self.lease, self._posix = lease, import_module("posix")
        program = [sys.executable, "-m", __name__, str(os.getpid()), str(lease), str(ttl)]
        environment = {**os.environ, "KVORUM_URL": for_other_process(url), "PYTHONPATH": os.pathsep.join(sys.path)}
        deaf = {signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT}  # a warm shutdown needs the keeper
        self._pid = self._posix.posix_spawn(sys.executable, program, environment, setsigmask=deaf)

    def runs(self) -> bool:
        """Whether the process is still there."""
        with contextlib.suppress(ChildProcessError):
            return self._posix.waitpid(self._pid, os.WNOHANG)[0] == 0
        return False

    def end(self) -> None:
        """End the process."""
        if self.runs():
            os.kill(self._pid, signal.SIGKILL)
            with contextlib.suppress(ChildProcessError):
                self._posix.waitpid(self._pid, 0)


def _is_stopped(parent: int) -> bool:
    with contextlib.suppress(OSError):
        return Path(f"/proc/{parent}/stat").read_bytes().rpartition(b") ")[2].startswith(b"T")
    return False


def _keep(parent: int, lease: int, ttl: float) -> None:
    os.closerange(3, os.sysconf("SC_OPEN_MAX"))
    bridge, due = Bridge(database(os.environ["KVORUM_URL"])), 0.0
    while os.getppid() == parent:
        if monotonic() >= due and not _is_stopped(parent):
            try:
                bridge.call(bridge.db.client.renew_lease(lease, timeout_s=ttl / 2, attempt_s=ttl / 4))
                due = monotonic() + ttl / 4
            except LeaseNotFoundError:
                return
            except KvorumError:
                pass  # the parent reports it
        sleep(0.2)
    with contextlib.suppress(KvorumError):  # the parent is dead, so nobody need wait for its lease
        bridge.call(bridge.db.client.revoke_lease(lease, timeout_s=1))


if __name__ == "__main__":
    _keep(int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3]))
