"""The fleet's rows with more load than fits."""

import asyncio
import itertools
import math
import random
import statistics
import time
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Any, Final, NamedTuple

from bench.clusters import BenchError
from bench.fleet.crowd import Crowd, Note, Program, Row, no_error, quantile_ms
from bench.fleet.turns import Turns
from bench.verdicts import Verdict, at_least, at_most
from kvorum_client._connections.wire import MessageScanner, Method, new_struct

IN_TIME_S: Final = 1.0
BYSTANDERS: Final = 5

Call = Callable[[], Awaitable[Any]]
"""A bundle of calls returns the share of them that succeeded. A single call returns None."""
Load = Callable[[Program], Awaitable[Call]]


class Plan(NamedTuple):
    """The times of one flood, in windows."""

    lead_in: float
    counted: float
    calm: float = 0
    """Half of the capacity is offered for so long afterwards."""
    backlog: float = 0
    """The flood begins with the calls that would have piled up in this time."""


SHEDDING: Final = (Plan(lead_in=1, counted=1, calm=1.2),) * 3
"""For the Python client, which begins to shed load only after seconds."""
QUEUEING: Final = (*[Plan(lead_in=0.1, counted=0.15, backlog=1)] * 6, Plan(lead_in=0.1, counted=1, backlog=1))
"""For clients that never back off. By default, the last flood is longer than a lease."""


class Flood(NamedTuple):
    """What happened in one flood."""

    begin: float
    end: float
    offered_share: float
    """Of the capacity by which the flood was sized."""
    done_per_s: float
    in_time_per_s: float
    recovery_s: float | None
    errors: Counter[str]


# --- loads ---


async def _hundred_keys(program: Program) -> Call:
    """The request of `set_many`, with the client's retries. It is built once, or one core could not offer enough."""
    keys = (program.db.space.pack(("bulk", program.number, each)) for each in range(100))
    operations = [new_struct("Operation", type="set", key=key, value=b"v" * 100) for key in keys]

    async def call() -> None:
        fields = {"read_version": 0, "operations": operations, "read_conflict_keys": []}
        await program.db.client.caller.call("atomicCommit", fields)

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


async def _open_loop(load: Load, backlog: int, phases: list[tuple[float, float]], program: Program) -> None:
    """Begin calls at the rate of each phase, however many are under way. A call's time counts from when it was due."""
    call = await load(program)
    await program.ready()
    end = time.monotonic()
    async with asyncio.TaskGroup() as calls:
        for _ in range(backlog):
            calls.create_task(program.timed("done", call()))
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
        begin, seconds = time.monotonic() + row.seconds / 10, 0.15 * row.seconds
        time.sleep(row.seconds / 10 + seconds)
        if not (done := _successes(crowd.notes("done", begin, begin + seconds))):
            raise BenchError(f"no call succeeded while the capacity was measured: {crowd.errors()}")
        return done / seconds


def _flood(row: Row, load: Load, plan: Plan, capacity: float) -> Flood:
    """Offer twice the capacity. The calls that are still open at the end go away with their programs."""
    count, counted_s, calm_s = row.size(100), plan.counted * row.seconds, math.ceil(plan.calm * row.seconds)
    flood_s = plan.lead_in * row.seconds + counted_s
    backlog = round(plan.backlog * row.seconds * capacity / count)
    phases = [(2 * capacity / count, flood_s), (capacity / 2 / count, calm_s)]
    with row.crowd(partial(_open_loop, load, backlog, phases), count, nice=5) as crowd:
        begin = time.monotonic()
        end, first_window_s = begin + flood_s, min(flood_s, row.seconds)
        crowd.go()
        time.sleep(flood_s)
        recovery = None
        if calm_s:
            time.sleep(calm_s + IN_TIME_S)
            recovery = recovery_s(crowd.notes("offered"), crowd.notes("done", end), end, calm_s)
        done = crowd.notes("done", end - counted_s, end)
        return Flood(
            begin=begin,
            end=end,
            offered_share=len(crowd.notes("offered", begin, begin + first_window_s)) / (capacity * first_window_s),
            done_per_s=_successes(done) / counted_s,
            in_time_per_s=_successes(done, IN_TIME_S) / counted_s,
            recovery_s=recovery,
            errors=crowd.errors(),
        )


def _twice_the_capacity(
    row: Row, load: Load, at_once: int, plans: tuple[Plan, ...], bundle: int = 1
) -> Iterator[Verdict]:
    """Measure the capacity and the floods in turns. A share or a recovery is the median over the floods."""
    row.enter_context(row.cluster.on_own_core())
    holders, light = row.crowd(_hold_lock, BYSTANDERS), row.crowd(_call_lightly, BYSTANDERS)
    term = row.cluster.term()
    turns = Turns(partial(_capacity, row, load, at_once), [partial(_flood, row, load, plan) for plan in plans])
    floods, light_calls = turns.results, light.notes("read") + light.notes("write")
    beside = [note for flood in floods for note in light_calls if flood.begin <= note.began < flood.end]
    row.figures |= {
        "capacity, calls/s": statistics.median(turns.bases) * bundle,
        "each capacity, calls/s": [round(rate * bundle) for rate in turns.bases],
        "done in each flood, calls/s": [round(flood.done_per_s * bundle) for flood in floods],
        "share done": turns.ratio(lambda flood: flood.done_per_s).median,
        "light calls' p99, ms": quantile_ms(beside, 0.99),
        "errors of the load": dict(sum((flood.errors for flood in floods), Counter())),
    }
    if plans is SHEDDING:  # behind a backlog, no call is in time
        row.figures["share done in time"] = turns.ratio(lambda flood: flood.in_time_per_s).median
        recoveries = [flood.recovery_s for flood in floods if flood.recovery_s is not None]
        row.figures["each recovery, s"] = recoveries
        row.figures["recovery, s"] = statistics.median(recoveries)
    offered_share = statistics.median(flood.offered_share for flood in floods)
    yield at_least("load offered ÷ capacity", offered_share, 1.8).timed()
    yield at_most("load done ÷ capacity (more would be no overload)", row.figures["share done"], 1.7).timed()
    yield _kept_locks(holders)
    yield at_most("elections", row.cluster.term() - term, 0).timed()
    yield light.unharmed("light programs")


def _judged(row: Row, judge: Callable[[str, float, float], Verdict], figure: str, limit: float) -> Verdict:
    return judge(figure, row.figures.pop(figure), limit).timed()


# --- rows ---


def overload(row: Row) -> Iterator[Verdict]:
    """100 programs offer twice as many writes of 100 keys as fit."""
    row.start()
    yield from _twice_the_capacity(row, _hundred_keys, 16, SHEDDING)
    yield _judged(row, at_least, "share done in time", 0.5)
    yield _judged(row, at_most, "light calls' p99, ms", 500)
    yield _judged(row, at_most, "recovery, s", 5)


def overload_values(row: Row) -> Iterator[Verdict]:
    """100 programs offer twice as many values of 100 kB as fit (chart)."""
    row.start(chart=True)
    yield from _twice_the_capacity(row, _large_value, 4, SHEDDING)
    yield _judged(row, at_least, "share done in time", 0.4)
    yield _judged(row, at_most, "light calls' p99, ms", 1000)
    yield _judged(row, at_most, "recovery, s", 8)


def flood_writes(row: Row) -> Iterator[Verdict]:
    """100 plain Thrift clients offer twice as many small writes as fit."""
    row.start()
    yield from _twice_the_capacity(row, partial(_pipelined, "setKey", 20, value=b"1"), 8, QUEUEING, bundle=20)
    yield _judged(row, at_least, "share done", 0.57)  # that of 0.5.0, which sheds no load


def flood_reads(row: Row) -> Iterator[Verdict]:
    """100 plain Thrift clients offer twice as many small reads as fit."""
    row.start()
    yield from _twice_the_capacity(row, partial(_pipelined, "get", 50), 8, QUEUEING, bundle=50)
    yield _judged(row, at_least, "share done", 0.8)  # that of 0.5.0


def bulk(row: Row) -> Iterator[Verdict]:
    """One program keeps 4 and 40 writes of 1,000 keys under way in turns, beside light programs."""
    term, few, many = row.start().term(), row.size(4), row.size(40)
    holders, light = row.crowd(_hold_lock, BYSTANDERS), row.crowd(_call_lightly, BYSTANDERS)
    errors: dict[int, Counter[str]] = {few: Counter(), many: Counter()}
    beside_many: dict[str, list[Note]] = {"read": [], "write": []}

    def commits_per_s(at_once: int, windows: float, _base: float = 0) -> float:
        with row.crowd(partial(_closed_loop, _thousand_keys, at_once), 1) as writer:
            writer.go()
            time.sleep(0.15 * row.seconds)
            begin, seconds = time.monotonic(), windows * row.seconds
            time.sleep(seconds)
            errors[at_once] += writer.errors()
            if at_once == many:
                for kind, notes in beside_many.items():
                    notes.extend(light.notes(kind, begin))
            return len(writer.notes("done", begin, begin + seconds)) / seconds

    # By default, the last trial is longer than a call's timeout, so a starved call shows as an error.
    trials = [partial(commits_per_s, many, windows) for windows in (0.2, 0.2, 1.6)]
    turns = Turns(partial(commits_per_s, few, 0.15), trials)
    for at_once, rates in ((few, turns.bases), (many, turns.results)):
        row.figures[f"commits/s with {at_once} under way"] = [round(rate, 1) for rate in rates]
        yield no_error(f"the bulk writer with {at_once} under way", errors[at_once])
    for kind, notes in beside_many.items():
        yield at_most(f"a light {kind}'s median, ms", quantile_ms(notes, 0.5), 100).timed()
        yield at_most(f"a light {kind}'s p99, ms", quantile_ms(notes, 0.99), 250).timed()
    yield at_least("commits/s with many under way ÷ with few", turns.ratio(float).median, 0.6).timed()
    yield _kept_locks(holders)
    yield at_most("elections", row.cluster.term() - term, 0).timed()
    yield light.unharmed("light programs")
