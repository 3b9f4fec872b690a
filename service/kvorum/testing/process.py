"""A child process that can be started again and again. Not asynchronous, so that signals are sent at once."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import time
from http.client import HTTPException
from pathlib import Path
from typing import IO, TYPE_CHECKING, Final, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

T = TypeVar("T")

START_S: Final = 60.0
STOP_S: Final = 10.0
_TAIL_CHARACTERS: Final = 4000


class Process:
    """A program and the file of what it prints. Changes of its attributes count from the next start."""

    detached = False
    """Whether it gets a session of its own, so that Ctrl-C reaches only the caller, which then stops it."""
    not_inherited: tuple[str, ...] = ("KVORUM_", "THRIFT_PORT")
    """How the variables begin that would configure it by accident."""

    def __init__(self, program: Sequence[str], arguments: Sequence[str], output: Path) -> None:
        self.program = program
        self.arguments = [*arguments]
        self.output = output
        self.environment: dict[str, str] = {}
        """Variables in addition to the caller's."""
        self.cwd: Path | None = None
        self.process: subprocess.Popen[bytes] | None = None

    @property
    def running(self) -> bool:
        """Whether the process runs."""
        return self.process is not None and self.process.poll() is None

    @property
    def pid(self) -> int | None:
        """Process id while it runs."""
        return self.process.pid if self.process is not None and self.running else None

    def start(self, *arguments: str) -> None:
        """Start the process and return at once; the arguments count for this time only."""
        assert not self.running, "started twice"
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(self.not_inherited)}
        environment = inherited | self._defaults() | self.environment
        self.output.parent.mkdir(parents=True, exist_ok=True)
        with self.output.open("ab") as output:
            self.process = self._spawn([*self._command(), *arguments], environment, output)

    def _command(self) -> list[str]:
        return [*self.program, *self.arguments]

    def _defaults(self) -> dict[str, str]:
        return {}

    def _spawn(self, command: list[str], environment: dict[str, str], output: IO[bytes]) -> subprocess.Popen[bytes]:
        return subprocess.Popen(  # noqa: S603 - the caller's own command
            command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=environment, cwd=self.cwd,
            start_new_session=self.detached,
        )  # fmt: skip

    def signal(self, number: int) -> None:
        """Send a signal if it runs."""
        if self.process is not None:
            self.process.send_signal(number)

    def pause(self) -> None:
        """Send SIGSTOP: it stands still with open connections."""
        self.signal(signal.SIGSTOP)

    def resume(self) -> None:
        """SIGCONT."""
        self.signal(signal.SIGCONT)

    def terminate(self) -> None:
        """SIGTERM, without waiting."""
        self.signal(signal.SIGTERM)

    def wait(self, timeout_s: float | None = None) -> int | None:
        """Wait for the end; the exit code. Raises `subprocess.TimeoutExpired`."""
        return None if self.process is None else self.process.wait(timeout_s)

    def kill(self) -> None:
        """SIGKILL, and wait until the process is gone."""
        self.signal(signal.SIGKILL)
        self.wait()

    def stop(self, timeout_s: float = STOP_S) -> int | None:
        """SIGTERM, SIGKILL if that does not end it in time; returns the exit code."""
        self.resume()
        self.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.wait(timeout_s)
        self.kill()
        return self.wait()

    @property
    def text(self) -> str:
        """Everything that it has printed since its first start."""
        return self.output.read_text(errors="replace") if self.output.exists() else ""

    def tail(self) -> str:
        """The end of `text`."""
        return self.text[-_TAIL_CHARACTERS:]

    def resident_mib(self) -> float:
        """Resident memory now. Only on Linux, and while it runs."""
        return int(self._proc("statm").split()[1]) * os.sysconf("SC_PAGE_SIZE") / 2**20

    def cpu_seconds(self) -> float:
        """CPU time since its start. Only on Linux, and while it runs."""
        fields = self._proc("stat").rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def _proc(self, name: str) -> str:
        return Path(f"/proc/{self.pid}/{name}").read_text(encoding="utf-8")


def stop_all(processes: Sequence[Process], timeout_s: float = STOP_S) -> None:
    """Stop processes, all at the same time."""
    for process in processes:
        process.resume()
        process.terminate()
    deadline = time.monotonic() + timeout_s
    for process in processes:
        process.stop(max(0.1, deadline - time.monotonic()))


def wait_for(look: Callable[[], T | None], what: str, processes: Sequence[Process], timeout_s: float = START_S) -> T:
    """
    Look again and again, also while nobody answers; the first result that is true.

    Raises:
        RuntimeError: All the processes have ended.
        TimeoutError: Nothing was found in time. Both errors hold the last output of the processes.
    """
    deadline = time.monotonic() + timeout_s
    while (running := any(process.running for process in processes)) and time.monotonic() < deadline:
        with contextlib.suppress(OSError, HTTPException):
            if found := look():
                return found
        time.sleep(0.02)
    tails = "".join(f"\n--- {process.output}\n{process.tail()}" for process in processes)
    message = f"no {what} within {timeout_s:g} s{tails}" if running else f"all nodes have ended{tails}"
    raise TimeoutError(message) if running else RuntimeError(message)
