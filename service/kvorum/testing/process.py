"""A child process that can be started again and again. Not asynchronous, so that signals are sent at once."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
from http.client import HTTPException
from pathlib import Path
from typing import IO, TYPE_CHECKING, Final

from kvorum_idl.clock import monotonic, sleep

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence


START_S: Final = 60.0
STOP_S: Final = 10.0
_TAIL_CHARACTERS: Final = 4000


class Process:
    """A restartable child process whose output goes to a file. Changed attributes apply from the next start."""

    detached = False
    """Whether the process gets its own session, so that Ctrl-C reaches only the caller, which then stops it."""
    not_inherited: tuple[str, ...] = ("KVORUM_", "THRIFT_PORT")
    """Prefixes of environment variables that the process does not inherit, as they would configure it."""

    def __init__(self, program: Sequence[str], arguments: Sequence[str], output: Path) -> None:
        self.program = program
        self.arguments = [*arguments]
        self.output = output
        self.environment: dict[str, str] = {}
        """Environment variables for the process, in addition to the inherited ones."""
        self.cwd: Path | None = None
        self.process: subprocess.Popen[bytes] | None = None

    @property
    def running(self) -> bool:
        """Whether the process runs."""
        return self.process is not None and self.process.poll() is None

    @property
    def pid(self) -> int | None:
        """The process id, or None if the process is not running."""
        return self.process.pid if self.process is not None and self.running else None

    def start(self, *arguments: str) -> None:
        """Start the process without waiting for it. ``arguments`` are appended for this start only."""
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
        """Send a signal to the process, if it is running."""
        if self.process is not None:
            self.process.send_signal(number)

    def pause(self) -> None:
        """Freeze the process with SIGSTOP. Its connections stay open."""
        self.signal(signal.SIGSTOP)

    def resume(self) -> None:
        """Resume a paused process with SIGCONT."""
        self.signal(signal.SIGCONT)

    def terminate(self) -> None:
        """Send SIGTERM to the process, without waiting for its exit."""
        self.signal(signal.SIGTERM)

    def wait(self, timeout_s: float | None = None) -> int | None:
        """Wait for the process to exit, and return its exit code. May raise `subprocess.TimeoutExpired`."""
        if timeout_s is not None:  # `subprocess` would count by the clock that a test may have frozen
            deadline, timeout_s = monotonic() + timeout_s, 0
            while self.running and monotonic() < deadline:
                sleep(0.01)
        return None if self.process is None else self.process.wait(timeout_s)

    def kill(self) -> None:
        """Kill the process with SIGKILL, and wait for its exit."""
        self.signal(signal.SIGKILL)
        self.wait()

    def stop(self, timeout_s: float = STOP_S) -> int | None:
        """Stop the process with SIGTERM, or with SIGKILL after ``timeout_s`` seconds. Returns the exit code."""
        self.resume()
        self.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.wait(timeout_s)
        self.kill()
        return self.wait()

    @property
    def text(self) -> str:
        """Everything that the process has printed since its first start."""
        return self.output.read_text(errors="replace") if self.output.exists() else ""

    def tail(self) -> str:
        """Return the last 4,000 characters that the process has printed."""
        return self.text[-_TAIL_CHARACTERS:]

    def resident_mib(self) -> float:
        """Return the resident memory of the running process in MiB. Linux only."""
        return int(self._proc("statm").split()[1]) * os.sysconf("SC_PAGE_SIZE") / 2**20

    def cpu_seconds(self) -> float:
        """Return the CPU seconds that the running process has used. Linux only."""
        fields = self._proc("stat").rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def _proc(self, name: str) -> str:
        return Path(f"/proc/{self.pid}/{name}").read_text(encoding="utf-8")


def stop_all(processes: Sequence[Process], timeout_s: float = STOP_S) -> None:
    """Stop processes, all at the same time."""
    for process in processes:
        process.resume()
        process.terminate()
    deadline = monotonic() + timeout_s
    for process in processes:
        process.stop(max(0.1, deadline - monotonic()))


def wait_for[T](look: Callable[[], T | None], what: str, processes: Sequence[Process], timeout_s: float = START_S) -> T:
    """
    Poll ``look`` until it returns a truthy value, and return that value. Connection errors are ignored.

    ``what`` names the awaited thing in the timeout's message. Both errors include the processes' last output.

    Raises:
        RuntimeError: All the processes have exited.
        TimeoutError: ``look`` returned nothing truthy within ``timeout_s`` seconds.
    """
    deadline = monotonic() + timeout_s
    while (running := any(process.running for process in processes)) and monotonic() < deadline:
        with contextlib.suppress(OSError, HTTPException):
            if found := look():
                return found
        sleep(0.02)
    tails = "".join(f"\n--- {process.output}\n{process.tail()}" for process in processes)
    message = f"no {what} within {timeout_s:g} s{tails}" if running else f"all nodes have ended{tails}"
    raise TimeoutError(message) if running else RuntimeError(message)
