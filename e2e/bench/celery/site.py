"""Workers of `celery_app` on one URL, a program that sends them tasks, and the record of what ran where."""

import contextlib
import os
import signal
import sys
import time
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, NamedTuple, Self

from celery import Celery
from celery.canvas import Signature, chord
from celery.result import AsyncResult

from bench import machine
from bench.clusters import BenchError
from kvorum.testing import Process

POOLS: Final = ("prefork", "solo", "threads", "gevent")
WAIT_S: Final = 60.0
LOOK_S: Final = 0.2


class Note(NamedTuple):
    """Who noted an event, and when."""

    worker: str
    at: float


class Worker(Process):
    """One life of a `celery worker`."""

    def __init__(self, name: str, pool: str, url: str, folder: Path) -> None:
        options = f"--quiet --app bench.celery_app worker --hostname {name}@bench --pool {pool} --concurrency 2"
        super().__init__([sys.executable, "-m", "celery"], options.split(), folder / f"{name}.out")
        self.name, self.pool = name, pool
        self.environment = {"BENCH_URL": url, "BENCH_FOLDER": str(folder), "BENCH_WORKER": name, "C_FORCE_ROOT": "1"}

    def signal_all(self, *numbers: signal.Signals) -> None:
        """Send signals to all of its processes, as if their machine failed."""
        pids = [pid, *machine.descendants(pid)] if (pid := self.pid) else []
        for number in numbers:
            for pid in pids:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, number)


class Site:
    """As a context manager, it kills its workers at the end."""

    def __init__(self, url: str, folder: Path, pool: str = "prefork") -> None:
        if overrides := [name for name in os.environ if name.startswith("CELERY_")]:
            raise BenchError(f"unset {', '.join(overrides)}: Celery prefers such variables to the benchmark's URLs")
        self.url, self.folder, self.pool = url, folder, pool
        self.app = Celery(broker=url, backend=url, set_as_current=False)
        self.app.set_default()  # Celery's own default has a broker that is none of ours
        self.workers: list[Worker] = []
        """Those that should be running."""
        self.killed_at: dict[str, float] = {}
        self._hired, self._unfinished = 0, ""
        self._notes: dict[str, dict[str, list[Note]]] = defaultdict(dict)
        folder.mkdir(parents=True)
        (folder / "record").touch()

    def __enter__(self) -> Self:
        self._record = (self.folder / "record").open()
        return self

    def __exit__(self, *_: object) -> None:
        while self.workers:
            self.kill(self.workers[0])
        self._record.close()

    def notes(self, event: str) -> dict[str, list[Note]]:
        """The notes of an event so far, by the task's name."""
        *lines, self._unfinished = (self._unfinished + self._record.read()).split("\n")
        for line in lines:
            kind, name, worker, at = line.split()
            self._notes[kind].setdefault(name, []).append(Note(worker, float(at)))
        return self._notes[event]

    def runs(self, name: str) -> list[Note]:
        """The beginnings of a task."""
        return self.notes("begin").get(name, [])

    def wait[T](self, look: Callable[[], T], what: str, timeout_s: float = WAIT_S) -> T:
        """The first result of `look` that is true."""
        deadline = time.monotonic() + timeout_s
        while not (found := look()):
            if time.monotonic() > deadline:
                tails = "".join(f"\n--- {worker.name}\n{worker.tail()}" for worker in self.workers)
                raise BenchError(f"no {what} within {timeout_s:g} s{tails}")
            time.sleep(LOOK_S)
        return found

    def begun(self, name: str, times: int = 1) -> Note:
        """Wait until a task has begun so often."""
        return self.wait(lambda: self.runs(name)[times - 1 :], f"run {times} of {name}")[0]

    def hire(self, pool: str = "") -> Worker:
        """Start a worker, without waiting for it."""
        self._hired += 1
        pool = pool or self.pool
        self.workers.append(worker := Worker(f"{pool}{self._hired}", pool, self.url, self.folder))
        worker.start()
        return worker

    def staff(self, count: int) -> list[Worker]:
        """Start workers or stop the latest, until so many are ready."""
        while len(self.workers) > count:
            self.workers.pop().stop(WAIT_S)
        while len(self.workers) < count:
            self.hire()
        self.wait(lambda: all(worker.name in self.notes("ready") for worker in self.workers), "ready workers")
        return [*self.workers]

    def kill(self, worker: Worker) -> float:
        """End all of its processes, so that none sees another die. Returns the time."""
        worker.signal_all(signal.SIGSTOP, signal.SIGKILL)
        self.killed_at[worker.name] = time.monotonic()
        worker.wait()
        self.workers.remove(worker)
        return self.killed_at[worker.name]

    def bury(self) -> list[Worker]:
        """Take out the workers that have ended by themselves."""
        ended = [worker for worker in self.workers if not worker.running]
        self.workers = [worker for worker in self.workers if worker not in ended]
        return ended

    def open(self, gate: str) -> None:
        """Let the tasks go on that wait at a gate."""
        (self.folder / gate).touch()

    def work(self, name: str, **how: Any) -> Signature:
        """The task `work`."""
        return self.app.signature("work", (name,), how)

    def chord(self, parts: list[Signature], name: str) -> AsyncResult:
        """Send a chord, whose result is the list of its parts' results."""
        return chord(parts, self.app.signature("gather", (name,)), app=self.app).apply_async()
