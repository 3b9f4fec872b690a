"""Crowds of programs in a few processes, each program with a client of its own; and the row that starts them."""

import asyncio
import contextlib
import gc
import logging
import math
import multiprocessing
import os
import random
import time
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Final, NamedTuple

import kvorum
from bench.clusters import BenchError
from bench.fleet.cluster import POD, FleetCluster, ServiceLoop
from bench.verdicts import OUT_OF_TIME, Verdict

PROCESSES: Final = multiprocessing.get_context("forkserver")
STARTS_PER_S: Final = 300
STARTS_PER_S_WITH_TLS: Final = 25
PATIENCE_S: Final = 90


class Note(NamedTuple):
    """Something that happened to a program, and how long it took."""

    program: int
    began: float
    ended: float
    value: Any

    @property
    def seconds(self) -> float:
        """How long it took."""
        return self.ended - self.began


def quantile_ms(notes: Iterable[Note], share: float) -> float:
    """Infinite if nothing has ended."""
    times = sorted(note.seconds for note in notes) or [math.inf]
    return 1000 * times[math.ceil(share * len(times)) - 1]


def no_error(who: str, errors: Counter[str]) -> Verdict:
    """Judge the errors of one or more crowds. The verdict is on the clock if calls have only run out of time."""
    faults = Counter({error: count for error, count in errors.items() if error not in OUT_OF_TIME})
    reason = str((faults or errors).most_common(3) or "none")
    return Verdict(f"no error for {who}", not errors, reason, on_the_clock=not faults)


@dataclass
class Program:
    """What the code of one program is given."""

    db: kvorum.AsyncDatabase
    number: int
    go: asyncio.Event
    notes: dict[str, list[Note]]

    def note(self, kind: str, began: float | None = None, value: Any = None) -> None:
        """Tell the benchmark."""
        now = time.monotonic()
        self.notes[kind].append(Note(self.number, began or now, now, value))

    async def ready(self) -> None:
        """Say that the program has started, and wait for `Crowd.go`."""
        self.note("ready")
        await self.go.wait()

    async def timed(self, kind: str, call: Awaitable[Any], due: float | None = None) -> None:
        """Note a call with its result, or else its error."""
        began = due or time.monotonic()
        try:
            self.note(kind, began, await call)
        except (kvorum.KvorumError, OSError) as error:
            self.note("error", began, type(error).__name__)


Code = Callable[[Program], Awaitable[None]]


async def _live(program: Program, code: Code, ramp_s: float) -> None:
    POD.set(program.number)
    await asyncio.sleep(random.uniform(0, ramp_s))
    try:
        await program.db.get("news")
        await code(program)
    except Exception as error:  # noqa: BLE001 - the row judges it
        program.note("died", value=repr(error)[:200])


def _host(pipe: Connection, url: str, network: tuple[Any, ...], code: Code, numbers: range, ramp_s: float) -> None:
    """Run programs, and answer their crowd until it goes away."""

    def answer() -> None:
        try:
            if (asked := pipe.recv()) == "go":
                go.set()
            else:
                pipe.send(notes.pop(asked, []))
        except EOFError, OSError:
            os._exit(0)

    logging.disable(logging.WARNING)
    gc.set_threshold(50_000, 10, 1000)  # no real program pauses to collect the garbage of hundreds of clients
    loop, go, notes = ServiceLoop(*network), asyncio.Event(), defaultdict(list)
    programs = [Program(kvorum.connect_async(url), number, go, notes) for number in numbers]
    _tasks = [loop.create_task(_live(program, code, ramp_s)) for program in programs]
    loop.add_reader(pipe, answer)
    loop.run_forever()


class Crowd(contextlib.ExitStack):
    """Programs that run the same code. Closing it kills them."""

    def __init__(self) -> None:
        super().__init__()
        self._pipes: list[Connection] = []
        self._notes: dict[str, list[Note]] = defaultdict(list)

    def start(self, cluster: FleetCluster, code: Code, count: int, nice: int) -> None:
        """Return when each program is ready or has died."""
        ramp_s = count / (STARTS_PER_S_WITH_TLS if cluster.certificates else STARTS_PER_S)
        hosts = 1 if count < 10 else 2
        for first in range(hosts):
            ours, theirs = PROCESSES.Pipe()
            arguments = theirs, cluster.url, (cluster.service, cluster.ports), code, range(first, count, hosts), ramp_s
            with theirs:
                (process := PROCESSES.Process(target=_host, args=arguments)).start()
            self._pipes.append(self.enter_context(ours))
            self.callback(process.join)
            self.callback(process.kill)
            os.sched_setaffinity(process.pid, os.sched_getaffinity(0))
            os.setpriority(os.PRIO_PROCESS, process.pid, os.nice(0) + nice)
        cluster.wait(lambda: len(self.notes("ready") + self.notes("died")) >= count, "start", ramp_s + PATIENCE_S)

    def go(self) -> None:
        """Let the programs go on from `Program.ready`."""
        for pipe in self._pipes:
            pipe.send("go")

    def notes(self, kind: str, begin: float = -math.inf, end: float = math.inf) -> list[Note]:
        """Those of one kind that ended within a time."""
        for pipe in self._pipes:
            pipe.send(kind)
            if not pipe.poll(PATIENCE_S):
                raise BenchError("a process of programs does not answer")
            self._notes[kind] += pipe.recv()
        return [note for note in self._notes[kind] if begin <= note.ended < end]

    def errors(self) -> Counter[str]:
        """Of failed calls and of dead programs."""
        return Counter(note.value for note in self.notes("error") + self.notes("died"))

    def unharmed(self, who: str) -> Verdict:
        """No call has failed, and no program has died, as by the loss of its lock."""
        return no_error(who, self.errors())


class Row(contextlib.ExitStack):
    """What a row of the benchmark is given. Its cluster and its crowds end with it."""

    def __init__(self, folder: Path, scale: float, seconds: float) -> None:
        super().__init__()
        self.folder, self._scale, self.seconds = folder, scale, seconds
        self.figures: dict[str, Any] = {}
        """What is reported without a verdict."""

    def size(self, usual: int) -> int:
        """A number of programs, watches or calls at the scale of this run."""
        return math.ceil(usual * self._scale)

    def start(self, settings: str = "", *, chart: bool = False) -> FleetCluster:
        """Start the cluster."""
        self.cluster = self.enter_context(FleetCluster(self.folder, settings, chart=chart))
        for node in self.cluster.nodes:
            self.callback(node.kill)  # an orderly stop would only cost time
        return self.cluster

    def crowd(self, code: Code, count: int, *, nice: int = 0, may_die: bool = False) -> Crowd:
        """Start programs."""
        crowd = self.enter_context(Crowd())
        crowd.start(self.cluster, code, count, nice)
        if not may_die and (dead := crowd.notes("died")):
            raise BenchError(f"{len(dead)} of {count} programs died at their start: {dead[0].value}")
        return crowd
