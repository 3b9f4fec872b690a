"""The fleet's rows with more load than fits."""

import asyncio
import itertools
import math
import random
import time
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Any, Final

from bench.clusters import BenchError
from bench.fleet_crowd import Crowd, Note, Program, Row, quantile_ms
from bench.verdicts import Verdict, at_least, at_most
from kvorum_client._connections.wire import MessageScanner, Method, new_struct

IN_TIME_S: Final = 1.0
BYSTANDERS: Final = 5

Call = Callable[[], Awaitable[Any]]
"""A bundle of calls returns the share of them that succeeded. A single call returns None."""
Load = Callable[[Program], Awaitable[Call]]


# --- loads ---


async def _hundred_keys(program: Program) -> Call:
    """The request of `set_many`, with the client's retries. It is built once, or one core could not offer enough."""
    keys = (program.db.space.pack(("bulk", program.number, each)) for each in range(100))
    operations = [new_struct("Operation", type="set", key=key, value=b"v" * 100) for key in keys]

    async def call() -> None:
        fields = {"read_version": 0, "operations": operations, "read_conflict_keys": []}
        await program.db.client._caller.call("atomicCommit", fields)  # noqa: SLF001 - see above

    return call


async def _thousand_keys(program: Program) -> Call:
    numbers = itertools.cycle(range(100_000))
    return lambda: program.db.set_many({("bulk", each): "v" * 100 for each in itertools.islice(numbers, 1000)})


async def _large_value(program: Program) -> Call:
    return partial(program.db.set, ("large", program.number), random.randbytes(50_000).hex())


class Pipeline(asyncio.Protocol):
    """A plain Thrift client, without deadlines or retries, that sends one request in bundles."""

    def __init__(self, method: str, fields: dict[str, object], bundle: int) -> None:
        self._method, self._bundle = Method(method), bundle
        self._requests = self._method.encode(self._method.request(fields), 1) * bundle
        self._waiting: deque[asyncio.Future[float]] = deque()
        self._successes: list[bool] = []
        self._rest = self._last_reply = b""
        self._last_success = False

    def connection_made(self, transport: Any) -> None:
        """Keep the transport."""
        self._transport = transport

    def connection_lost(self, _error: Exception | None) -> None:
        """Fail the open calls."""
        while self._waiting:
            self._waiting.popleft().set_exception(ConnectionResetError())

    async def call(self) -> float:
        """Send a bundle."""
        if self._transport.is_closing():
            raise ConnectionResetError
        self._waiting.append(answered := asyncio.Future())
        self._transport.write(self._requests)
        return await answered

    def data_received(self, data: bytes) -> None:
        """Decode only a reply that differs from the one before."""
        data, at = self._rest + data, 0
        while True:
            if not (self._last_reply and data.startswith(self._last_reply, at)):
                if not (end := MessageScanner().find_end(data, at)):
                    break
                self._last_reply = data[at:end]
                self._last_success = not self._method.decode(self._last_reply, 1).error_code
            at += len(self._last_reply)
            self._successes.append(self._last_success)
            if len(self._successes) == self._bundle:
                self._waiting.popleft().set_result(sum(self._successes) / self._bundle)
                self._successes.clear()
        self._rest = data[at:]


async def _pipelined(method: str, bundle: int, program: Program, **fields: object) -> Call:
    loop = asyncio.get_running_loop()
    pipeline = Pipeline(method, {"key": b"small-%d" % program.number, **fields}, bundle)
    await loop.create_connection(lambda: pipeline, "127.0.0.1", loop.ports[program.number % len(loop.ports)])
    return pipeline.call


# --- programs ---


async def _hold_lock(program: Program) -> None:
    async with program.db.lock(("held", program.number)):
        await program.ready()


async def _call_lightly(program: Program) -> None:
    program.note("ready")
    while True:
        await asyncio.sleep(random.uniform(0.05, 0.15))
        await program.timed("read", program.db.get(("light", program.number)))
        await program.timed("write", program.db.set(("light", program.number), 1))


async def _closed_loop(load: Load, at_once: int, program: Program) -> None:
    async def repeat() -> None:
        while True:
            await program.timed("done", call())
            await asyncio.sleep(0)

    call = await load(program)
    await program.ready()
    await asyncio.gather(*(repeat() for _ in range(at_once)))


async def _open_loop(load: Load, phases: list[tuple[float, float]], program: Program) -> None:
    """Begin calls at the rate of each phase, however many are under way. A call's time counts from when it was due."""
    call = await load(program)
    await program.ready()
    end = time.monotonic()
    async with asyncio.TaskGroup() as calls:
        for rate, seconds in phases:
            due, end = end + random.random() / rate, end + seconds
            while due < end:
                if (early_s := due - time.monotonic()) > 0:
                    await asyncio.sleep(early_s)
                program.note("offered", due)
                calls.create_task(program.timed("done", call(), due))
                due += 1 / rate


# --- measurements ---


def _successes(notes: list[Note], within_s: float = math.inf) -> float:
    return sum(1 if note.value is None else note.value for note in notes if note.seconds <= within_s)


def recovery_s(offered: list[Note], done: list[Note], calm: float, seconds: int) -> float:
    """From which second after `calm` on nine of ten calls succeed in time. Infinite if not in the last one."""
    due = Counter(math.floor(note.began - calm) for note in offered)
    for second in reversed(range(seconds)):
        ended = [note for note in done if math.floor(note.began - calm) == second]
        if not due[second] or _successes(ended, IN_TIME_S) < 0.9 * due[second]:
            return math.inf if second == seconds - 1 else second + 1
    return 0


def _kept_locks(holders: Crowd) -> Verdict:
    lost = holders.notes("died")
    return Verdict("no lost lock", not lost, f"{len(lost)} of {BYSTANDERS}: {lost[0].value}" if lost else "none")


def _capacity(row: Row, load: Load, at_once: int) -> float:
    with row.crowd(partial(_closed_loop, load, at_once), 3) as crowd:
        crowd.go()
        begin, seconds = time.monotonic() + row.seconds / 10, 0.4 * row.seconds
        time.sleep(row.seconds / 2)
        if not (done := _successes(crowd.notes("done", begin, begin + seconds))):
            raise BenchError(f"no call succeeded while the capacity was measured: {crowd.errors()}")
        return done / seconds


def _twice_the_capacity(row: Row, load: Load, at_once: int, bundle: int = 1) -> Iterator[Verdict]:
    """Offer it for two windows, and then half of the capacity. Shares of the capacity are of the second window."""
    row.enter_context(row.cluster.on_own_core())
    holders, light = row.crowd(_hold_lock, BYSTANDERS), row.crowd(_call_lightly, BYSTANDERS)
    capacity, count, window_s = _capacity(row, load, at_once), row.size(100), row.seconds
    calm_s = math.ceil(1.2 * window_s)
    phases = [(2 * capacity / count, 2 * window_s), (capacity / 2 / count, calm_s)]
    with row.crowd(partial(_open_loop, load, phases), count, nice=5) as crowd:
        term, begin = row.cluster.term(), time.monotonic()
        middle, calm = begin + window_s, begin + 2 * window_s
        crowd.go()
        time.sleep(2 * window_s + calm_s + IN_TIME_S)
        done, fits = crowd.notes("done", middle, calm), capacity * window_s
        beside = [note for note in light.notes("read") + light.notes("write") if begin <= note.began < calm]
        row.figures |= {
            "capacity, calls/s": capacity * bundle,
            "share done": _successes(done) / fits,
            "share done in time": _successes(done, IN_TIME_S) / fits,
            "recovery, s": recovery_s(crowd.notes("offered"), crowd.notes("done", calm), calm, calm_s),
            "light calls' p99, ms": quantile_ms(beside, 0.99),
            "errors of the load": dict(crowd.errors()),
        }
        yield at_least("load offered ÷ capacity", len(crowd.notes("offered", begin, middle)) / fits, 1.8)
        yield at_most("load done ÷ capacity (more would be no overload)", row.figures["share done"], 1.7)
    yield _kept_locks(holders)
    yield at_most("elections", row.cluster.term() - term, 0)
    yield light.unharmed("light programs")


def _judged(row: Row, judge: Callable[[str, float, float], Verdict], figure: str, limit: float) -> Verdict:
    return judge(figure, row.figures.pop(figure), limit)


# --- rows ---


def overload(row: Row) -> Iterator[Verdict]:
    """100 programs offer twice as many writes of 100 keys as fit."""
    row.start()
    yield from _twice_the_capacity(row, _hundred_keys, 16)
    yield _judged(row, at_least, "share done in time", 0.5)
    yield _judged(row, at_most, "light calls' p99, ms", 500)
    yield _judged(row, at_most, "recovery, s", 5)


def overload_values(row: Row) -> Iterator[Verdict]:
    """100 programs offer twice as many values of 100 kB as fit (chart)."""
    row.start(chart=True)
    yield from _twice_the_capacity(row, _large_value, 4)
    yield _judged(row, at_least, "share done in time", 0.4)
    yield _judged(row, at_most, "light calls' p99, ms", 1000)
    yield _judged(row, at_most, "recovery, s", 8)


def flood_writes(row: Row) -> Iterator[Verdict]:
    """100 plain Thrift clients offer twice as many small writes as fit."""
    row.start()
    yield from _twice_the_capacity(row, partial(_pipelined, "setKey", 20, value=b"1"), 8, bundle=20)
    yield _judged(row, at_least, "share done", 0.57)  # that of 0.5.0, which sheds no load


def flood_reads(row: Row) -> Iterator[Verdict]:
    """100 plain Thrift clients offer twice as many small reads as fit."""
    row.start()
    yield from _twice_the_capacity(row, partial(_pipelined, "get", 50), 8, bundle=50)
    yield _judged(row, at_least, "share done", 0.8)  # that of 0.5.0


def bulk(row: Row) -> Iterator[Verdict]:
    """One program keeps 4, then 40 writes of 1,000 keys under way, beside light programs."""
    term, rates = row.start().term(), []
    holders, light = row.crowd(_hold_lock, BYSTANDERS), row.crowd(_call_lightly, BYSTANDERS)
    # By default, the second phase is longer than a call's timeout, so a starved call shows as an error.
    for at_once, seconds in ((row.size(4), row.seconds / 2), (row.size(40), 1.6 * row.seconds)):
        with row.crowd(partial(_closed_loop, _thousand_keys, at_once), 1) as writer:
            writer.go()
            time.sleep(0.15 * row.seconds)
            begin = time.monotonic()
            time.sleep(seconds)
            rates.append(len(writer.notes("done", begin, begin + seconds)) / seconds)
            row.figures[f"commits/s with {at_once} under way"] = rates[-1]
            yield writer.unharmed(f"the bulk writer with {at_once} under way")
    for kind in ("read", "write"):
        yield at_most(f"a light {kind}'s median, ms", quantile_ms(light.notes(kind, begin), 0.5), 100)
        yield at_most(f"a light {kind}'s p99, ms", quantile_ms(light.notes(kind, begin), 0.99), 250)
    yield at_least("commits/s with many under way ÷ with few", rates[0] and rates[1] / rates[0], 0.6)
    yield _kept_locks(holders)
    yield at_most("elections", row.cluster.term() - term, 0)
    yield light.unharmed("light programs")
