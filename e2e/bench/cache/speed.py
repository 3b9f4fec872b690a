"""
A Django site's calls on kvorum's two caches, beside Django's RedisCache on one plain Redis, in alternating rounds.

    make cache-speed                                                       # everything, in about four minutes
    make cache-speed OPTIONS="--calls page --sides memory --processes 1"   # one figure
    make cache-speed OPTIONS="--delay-ms 0.5 --processes 1"                # with an imitated network

A page loads a session, passes a throttle, and makes eight gets, of which one misses and is set. A reading page has no
throttle and no miss. `page-many` is a reading page with six `get_many`, six `set_many` and four `set`.

kvorum has three nodes. Redis always takes part, and needs `redis-server` on PATH.
"""

import itertools
import multiprocessing
import os
import statistics
import time
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from importlib import metadata
from pathlib import Path
from typing import Any, Final, NamedTuple
from unittest.mock import patch

from bench import guards
from bench.cache_site import Site, on_kvorum, on_redis
from bench.clusters import BenchError, Cluster, Kvorum, Redis
from bench.generator import compiled
from bench.runner import Harness, Parser, Ratio, alternate

CALLS: Final = tuple(guards.CACHE_RATES)
SIDES: Final = ("memory", "durable")
WARMING_CALLS: Final = 10

_sites: Final[list[Site]] = []
"""In a site's process: its site."""


class Round(NamedTuple):
    """The calls a second of all processes, and the CPU time for one call."""

    rate: float
    site_cpu_ms: float
    servers_cpu_ms: float


def _open_site(settings: dict[str, Any], number: int) -> None:
    _sites.append(Site(settings, number))


def _prepare(step: str) -> None:
    getattr(_sites[0], step)()


def _warm(name: str) -> None:
    for _ in range(WARMING_CALLS):
        _sites[0].calls[name]()


def _time(name: str, seconds: float) -> tuple[int, float, float]:
    """The calls, their time, and their CPU time."""
    (site,) = _sites
    call, done = site.calls[name], 0
    began, cpu_before = time.perf_counter(), time.process_time()
    while time.perf_counter() < began + seconds:
        call()
        done += 1
    took_s, cpu_s = time.perf_counter() - began, time.process_time() - cpu_before
    if hasattr(site.cache, "stats") and site.cache.stats().dropped:
        raise BenchError("the cache has dropped writes")
    return done, took_s, cpu_s


class Side:
    """The processes of a site, and their servers."""

    def __init__(self, harness: Harness, servers: Cluster, settings: dict[str, Any]) -> None:
        self._servers = servers
        spawn = multiprocessing.get_context("spawn")
        self._processes = [
            harness.enter(ProcessPoolExecutor(1, spawn, _open_site, (settings, number)))
            for number in range(max(harness.options.processes))
        ]

    def prepare(self, step: str) -> None:
        """Call a method of the first process's site."""
        self._processes[0].submit(_prepare, step).result()

    def _in_each(self, count: int, *work: Any) -> list[Any]:
        futures = [process.submit(*work) for process in self._processes[:count]]
        return [future.result() for future in futures]

    def one_round(self, call: str, processes: int, seconds: float) -> Round:
        """So many processes make one call without a pause."""
        self._in_each(processes, _warm, call)
        before = sum(self._servers.cpu_seconds())
        timed = self._in_each(processes, _time, call, seconds)
        servers_cpu_s = sum(self._servers.cpu_seconds()) - before
        calls = sum(done for done, _, _ in timed)
        rate = sum(done / took_s for done, took_s, _ in timed)
        site_cpu_s = sum(cpu_s for _, _, cpu_s in timed)
        return Round(rate, 1000 * site_cpu_s / calls, 1000 * servers_cpu_s / calls)


def _median(rounds: list[Round]) -> Round:
    return Round(*map(statistics.median, zip(*rounds, strict=True)))


def compare(harness: Harness, sides: dict[str, Side], call: str, processes: int) -> None:
    """Measure and judge one call with one count of processes."""
    options, title = harness.options, f"{call} x {processes}"
    for side in sides.values():
        side.prepare("fill")  # an earlier call may have evicted the entries
    turns = {name: partial(side.one_round, call, processes, options.seconds) for name, side in sides.items()}
    rounds = alternate(turns, options.rounds)
    harness.figures[title] = {name: [each._asdict() for each in own] for name, own in rounds.items()}
    rates = {name: [each.rate for each in own] for name, own in rounds.items()}
    for name in sides:
        rate, site_cpu_ms, servers_cpu_ms = _median(rounds[name])
        ratio = "" if name == "redis" else Ratio.of(rates[name], rates["redis"])
        print(f"{title:18}{name:9}{rate:9,.0f}{site_cpu_ms:10.3f}{servers_cpu_ms:12.3f}  {ratio}", flush=True)
    ratios = {name: harness.ratio(f"{title}, {name} / Redis", rates[name], rates["redis"]) for name in options.sides}
    if options.delay_ms:
        quickest_call_ms = 1000 * processes / max(map(max, rates.values()))
        if quickest_call_ms < 2 * options.delay_ms:
            raise BenchError("a call took less than a round trip: is Python or redis-server linked statically?")
        return  # the guards are for loopback
    if "memory" in sides:
        harness.verdicts.append(guards.CACHE_RATES[call].judge(f"{title}: memory / Redis", ratios["memory"]))
    if call == "page" and sides.keys() >= {*SIDES}:
        title = f"{title}: the nodes' CPU time, memory / durable"
        memory, durable = ([each.servers_cpu_ms for each in rounds[side]] for side in SIDES)
        harness.verdicts.append(guards.PAGE_CPU.judge(title, harness.ratio(title, memory, durable)))


def add_options(parser: Parser) -> None:
    """What is measured, and for how long."""
    parser.add_argument("--calls", nargs="+", choices=CALLS, default=CALLS, help="default: all")
    parser.add_argument("--sides", nargs="+", choices=SIDES, default=SIDES, help="beside Redis (default: both)")
    parser.numbers("--processes", [1, 4], "of the site")
    parser.number("--seconds", 1.0, "of each side in a round")
    parser.number("--rounds", 5)
    parser.number("--delay-ms", 0.0, "imitate a network that takes so long each way; needs a C compiler", zero=True)


def _imitate_network(harness: Harness) -> None:
    """Delay what every process receives that starts from now on."""
    source, delay = Path(__file__).with_name("slow_network.c"), f"-DDELAY_MS={harness.options.delay_ms}"
    library = compiled(source, harness.folder / "slow_network.so", "-shared", "-fPIC", delay)
    harness.enter(patch.dict(os.environ, LD_PRELOAD=str(library)))


def run(harness: Harness) -> None:
    """Start the servers and the sites, and compare each call."""
    options = harness.options
    print(
        f"Django {metadata.version('django')}, redis {metadata.version('redis')}, hiredis {metadata.version('hiredis')}"
    )
    if options.delay_ms:
        _imitate_network(harness)
    cluster = harness.enter(Kvorum(harness.folder))
    redis = harness.enter(Redis(harness.folder, nodes=1, durable=False))
    sides = {"redis": Side(harness, redis, on_redis(f"redis://{redis.leader}/0"))}
    for name in options.sides:
        settings = on_kvorum(f"{cluster.url}-{name}?timeout=60", in_memory=name == "memory")
        sides[name] = Side(harness, cluster, settings)
    for side in sides.values():
        side.prepare("log_in")
    print(f"{'call x processes':18}{'side':9}{'a second':>9}{'site, ms':>10}{'servers, ms':>12}  rate / Redis")
    for call, processes in itertools.product(options.calls, options.processes):
        compare(harness, sides, call, processes)
