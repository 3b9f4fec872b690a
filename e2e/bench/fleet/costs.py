"""The fleet's rows about costs that must not grow with the number of programs."""

import asyncio
import importlib.util
import random
import shutil
import statistics
import time
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from multiprocessing.process import BaseProcess
from typing import Any, Final, NamedTuple

import kvorum
from bench.clusters import BenchError, Redis
from bench.fleet.cluster import FleetCluster, Meter
from bench.fleet.crowd import PATIENCE_S, PROCESSES, Note, Program, Row, no_error, quantile_ms
from bench.fleet.turns import Turns
from bench.runner import Ratio, alternate
from bench.verdicts import Verdict, at_least, at_most
from kvorum_client.tasks.worker import Settings, work

FAILOVER_PROGRAMS_MAX: Final = 300
FAILOVER_CPU_S: Final = 1.5
"""The crowd of a failover is as large as this much CPU time allows, at one new connection for each program."""
HANDSHAKES_MAX: Final = 4
"""For a program's failover: its calls, its watches, and the own addresses of the two other members."""
RETURN_S: Final = 5
"""A lock with the default ttl has at least 6.6 s left. The rest is for the election and the renewal."""
SAMPLE_CONNECTIONS: Final = 60

# --- watches ---


async def _watch_news(program: Program) -> None:
    async with program.db.watch("news") as changes:
        program.note("ready")
        async for change in changes:
            program.note("told", change.value)


async def _watch_inboxes(count: int, program: Program) -> None:
    """A web server with a watch for each of its websockets."""
    async with asyncio.TaskGroup() as readers:
        for number in range(count):
            changes = await program.db.watch(("inbox", program.number, number)).__aenter__()
            readers.create_task(changes.next())
        program.note("ready")


def watches(row: Row) -> Iterator[Verdict]:
    """One program has 1,000 watches (chart)."""
    cluster, count = row.start(chart=True), row.size(1000)
    server = row.crowd(partial(_watch_inboxes, count), 1)
    time.sleep(row.seconds / 2)
    yield at_most(f"connections for {count} watches", cluster.total("kvorum_client_connections"), 20)
    yield server.unharmed("the watches")


def full(row: Row) -> Iterator[Verdict]:
    """21 programs have 100 watches each, a node takes 1,000 connections, and a follower dies (chart)."""
    cluster = row.start("[limits]\nmax_connections = 1000\n", chart=True)
    servers = row.crowd(partial(_watch_inboxes, 100), row.size(21))
    cluster.kill(cluster.followers[0])
    time.sleep(0.6 * row.seconds)
    yield row.crowd(Program.ready, 10, may_die=True).unharmed("ten new programs")
    yield servers.unharmed("the watches")
    row.figures["connections"] = cluster.total("kvorum_client_connections")


def idle(row: Row) -> Iterator[Verdict]:
    """1,000 programs watch a key, which changes only at the end."""
    cluster, count = row.start(), row.size(1000)
    empty_mib = sum(cluster.resident_mib())
    crowd = row.crowd(_watch_news, count)
    time.sleep(row.seconds / 10)
    meter = Meter(cluster).stop(row.seconds)
    yield at_most(f"requests/s of {count} idle watchers", meter.requests.total() / meter.seconds, count / 2).timed()
    row.figures["cores of all nodes"] = meter.cpu_s / meter.seconds
    row.figures["KiB of all nodes for a watcher"] = 1024 * (sum(cluster.resident_mib()) - empty_mib) / count
    row.figures["connections"] = cluster.total("kvorum_client_connections")
    row.enter_context(cluster.connect()).set("news", time.monotonic())
    cluster.wait(lambda: len(crowd.notes("told")) == count, "change for all watchers", PATIENCE_S)
    row.figures["ms until all know of a change"] = quantile_ms(crowd.notes("told"), 1)


async def _serve(program: Program) -> None:
    async def write() -> None:
        while True:
            await asyncio.sleep(random.uniform(1, 3))
            await program.timed("write", program.db.set(("state", program.number), 1))

    async with program.db.lock(("shard", program.number)):
        await asyncio.gather(_watch_news(program), write())


def _connection_cpu_s(cluster: FleetCluster) -> tuple[float, float]:
    """The CPU time of a node and of a new client for a handshake, a login and a first call."""
    leader = cluster.leader
    place = cluster.endpoints.index(leader)
    node_before, client_before = cluster.cpu_seconds()[place], time.process_time()
    for _ in range(SAMPLE_CONNECTIONS):
        with cluster.connect_to(leader) as db:
            db.get("news")
    node_s, client_s = cluster.cpu_seconds()[place] - node_before, time.process_time() - client_before
    return node_s / SAMPLE_CONNECTIONS, client_s / SAMPLE_CONNECTIONS


def failover(row: Row) -> Iterator[Verdict]:
    """Up to 300 programs each hold a lock, watch a key and write every 2 s, and the leader dies (chart)."""
    cluster = row.start(chart=True)
    node_s, client_s = _connection_cpu_s(cluster)
    count = row.size(min(FAILOVER_PROGRAMS_MAX, round(FAILOVER_CPU_S / (node_s + client_s))))
    row.figures |= {
        "a node's CPU time for a new connection, ms": 1000 * node_s,
        "a client's CPU time for a new connection, ms": 1000 * client_s,
        "programs": count,
        "programs that a node's core takes back in time, computed": int(RETURN_S / (HANDSHAKES_MAX * node_s)),
    }
    handshakes = partial(cluster.total, "kvorum_tls_handshakes_total")
    db, before = row.enter_context(cluster.connect()), handshakes()
    crowd = row.crowd(_serve, count)
    time.sleep(0.4 * row.seconds)
    row.figures["handshakes for a program's start"] = (handshakes() - before) / count
    db.ping()
    leader = cluster.leader
    before, killed_at = handshakes(without=leader), time.monotonic()
    cluster.kill(leader)
    db.set("news", killed_at)
    time.sleep(1.2 * row.seconds)  # by default longer than a lease
    told = crowd.notes("told")
    yield at_least("watchers told of a change", len(told), count)
    yield at_most("ms from the kill until the last was told", quantile_ms(told, 1), 4000).timed()
    yield at_most("handshakes for a program's failover", (handshakes() - before) / count, HANDSHAKES_MAX).timed()
    yield crowd.unharmed("locks, watches and writes")
    row.figures["longest write, ms"] = quantile_ms(crowd.notes("write", killed_at), 1)


# --- contention ---


async def _contend(program: Program) -> None:
    async def sell(tr: kvorum.AsyncTransaction) -> None:
        tr.set("sold", await tr.get("sold", 0) + 1)

    await program.ready()
    while True:
        await program.timed("commit", program.db.run(sell))


class _Contest(NamedTuple):
    commits: list[Note]
    meter: Meter

    def rate(self) -> float:
        return len(self.commits) / self.meter.seconds


def hot_key(row: Row) -> Iterator[Verdict]:
    """10 and 100 programs, in turns, read and write one key in transactions, without a pause."""
    cluster, few, many = row.start(), row.size(10), row.size(100)
    errors: dict[int, Counter[str]] = {few: Counter(), many: Counter()}

    def contest(count: int, windows: float, _base: float = 0) -> _Contest:
        with row.crowd(_contend, count) as crowd:
            crowd.go()
            time.sleep(row.seconds / 10)
            meter = Meter(cluster).stop(windows * row.seconds)
            errors[count] += crowd.errors()
            return _Contest(crowd.notes("commit", meter.begin, meter.end), meter)

    turns = Turns(lambda: contest(few, 0.1).rate(), [partial(contest, many, windows) for windows in (0.2, 0.2, 0.5)])
    for count, rates in ((few, turns.bases), (many, map(_Contest.rate, turns.results))):
        row.figures[f"commits/s of {count} programs"] = [round(rate) for rate in rates]
        yield no_error(f"{count} programs", errors[count])
    commits, meter = turns.results[-1]
    row.figures["programs without a commit"] = many - len({note.program for note in commits})
    row.figures["longest transaction, ms"] = quantile_ms(commits, 1)
    yield at_least("commits/s of many programs ÷ of few", turns.ratio(_Contest.rate).median, 0.5).timed()
    yield at_most("requests for a commit", meter.requests_for_each(len(commits)), 20).timed()


async def _take_permits(permits: int, program: Program) -> None:
    pool = kvorum.AsyncSemaphore(program.db, "pool", permits)
    program.note("ready")
    while True:
        async with pool.permit():
            await program.go.wait()
            await asyncio.sleep(random.uniform(0, permits / 5))
        program.note("returned")


def semaphore(row: Row) -> Iterator[Verdict]:
    """200 programs share 100 permits, and return about five a second (chart)."""
    cluster, permits = row.start(chart=True), row.size(100)
    crowd = row.crowd(partial(_take_permits, permits), 2 * permits)
    time.sleep(row.seconds / 3)
    waiting = Meter(cluster).stop(2 * row.seconds / 3)
    meter = Meter(cluster)
    crowd.go()
    meter.stop(2 * row.seconds / 3)
    returned = len(crowd.notes("returned", meter.begin, meter.end))
    row.figures["requests/s while all wait"] = waiting.requests.total() / waiting.seconds
    requests = meter.requests_for_each(returned, waiting)
    yield at_most(f"requests to hand over one of {permits} permits", requests, 30).timed()
    yield crowd.unharmed("the programs")


# --- workers ---


def _work(url: str) -> None:
    app = kvorum.Tasks(url)

    @app.task(name="now")
    def now() -> float:
        return time.monotonic()

    work(app, Settings(concurrency=4, start_method="fork", log_level="error"))


def _stop(processes: list[BaseProcess]) -> None:
    for process in processes:
        process.terminate()
    deadline = time.monotonic() + PATIENCE_S
    for process in processes:
        process.join(deadline - time.monotonic())
        process.kill()


def workers(row: Row) -> Iterator[Verdict]:
    """100 idle workers of one queue get a job now and then, and two of them are replaced."""
    cluster, count, running = row.start(), row.size(100), []
    app = kvorum.Tasks(row.enter_context(cluster.connect()))
    row.callback(_stop, running)

    def start(more: int) -> None:
        for _ in range(more):
            (process := PROCESSES.Process(target=_work, args=(cluster.url,))).start()
            running.append(process)
        cluster.wait(lambda: time.sleep(0.3) or len(app.workers()) >= len(running), "start of all workers")
        time.sleep(row.seconds / 10)

    def wait_ms(delay_s: float) -> float:
        time.sleep(0.15)
        task, due = app.named("now"), time.monotonic() + delay_s
        return 1000 * ((task.using(delay=delay_s) if delay_s else task).enqueue().result(timeout=PATIENCE_S) - due)

    start(count)
    for _ in range(8):
        wait_ms(0)
    quiet = Meter(cluster).stop(2 * row.seconds / 3)
    row.figures[f"requests/s of {count} idle workers"] = quiet.requests.total() / quiet.seconds
    for name, delay_s, jobs, limit in (("a job", 0, 20, 30), ("a delayed job", 0.3, 10, 60)):
        meter = Meter(cluster)
        row.figures[f"ms until {name} starts"] = statistics.median(wait_ms(delay_s) for _ in range(jobs))
        yield at_most(f"requests for {name}", meter.stop().requests_for_each(jobs, quiet), limit).timed()
    meter = Meter(cluster)
    for _ in range(2):
        start(1)
        _stop([running.pop(0)])
    requests = meter.stop(row.seconds / 10).requests_for_each(2, quiet)
    yield at_most("requests to replace a worker", requests, 400).timed()


# --- hot reads ---


def _reads_per_s(read: Callable[[Any], Any], keys: list[Any], seconds: float) -> float:
    begin, reads = time.monotonic(), 0
    while (took_s := time.monotonic() - begin) < seconds:
        for key in keys:
            if read(key) is None:
                raise BenchError(f"the key {key!r} is missing")
        reads += len(keys)
    return reads / took_s


async def _change_flag(program: Program) -> None:
    program.note("ready")
    while True:
        await program.db.set(("text", 0), random.randbytes(50).hex())
        await asyncio.sleep(0.1)


def mirror(row: Row) -> Iterator[Verdict]:
    """One thread reads 1,000 keys from a mirror that changes ten times a second, and from Redis."""
    if not (shutil.which("redis-server") and importlib.util.find_spec("redis")):
        raise BenchError("it needs redis-server on PATH, and the package redis")
    server = row.enter_context(Redis(row.folder, nodes=1, durable=False))
    redis = row.enter_context(importlib.import_module("redis").Redis.from_url(f"redis://{server.leader}"))
    db, numbers = row.enter_context(row.start().connect()), range(row.size(1000))
    redis.mset(pairs := {f"text:{number}": "v" * 100 for number in numbers})
    sides = {"redis": partial(_reads_per_s, redis.get, [*pairs], row.seconds / 20)}
    mirrored = row.enter_context(db.mirror())
    for kind, value in (("text", "v" * 100), ("nested", {"on": True, "groups": ["v" * 35] * 2})):
        db.set_many(pairs := {(kind, number): value for number in numbers})
        sides[kind] = partial(_reads_per_s, mirrored.get, [*pairs], row.seconds / 20)
    mirrored.refresh()
    row.crowd(_change_flag, 1)
    rates = alternate(sides, 5)
    row.figures |= {f"reads/s, {side}": statistics.median(each) for side, each in rates.items()}
    row.figures["nested values ÷ Redis's GET"] = str(Ratio.of(rates["nested"], rates["redis"]))
    yield at_least("reads of text ÷ Redis's GET", Ratio.of(rates["text"], rates["redis"]).median, 50).timed()
