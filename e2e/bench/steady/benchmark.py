"""
Stores in lasting use: three nodes of kvorum and three of etcd take turns, with the same short retention.

  light  --gb of 1 KB values were just loaded; a Python program makes 40 calls a second, half of them overwrites
  paced  --rate overwrites a second of --space values of 256 bytes, over 64 connections
  peak   the same, as fast as they go
  queue  --jobs of 4 KB a second pass through a kvorum.Queue; without etcd

Two more scenarios run only if --only names them. In both, eight Python programs overwrite values that don't compress:

  sizes  200 MB of values of each of --sizes, which the programs then read
  mixed  values from 100 bytes to 4 MB, for three times --windows; without etcd

Every write to kvorum has a request id, as those of Python programs have. Each connection is a client of its own.

In each round, both stores run on a fresh cluster. A ratio is the median of the rounds' ratios, with their range.
A run's figures are means over the windows that begin after the first retention. CPU time and disk writes are an average
node's; the writes are a third of all that the machine's disks took, so the data must lie on a disk.
"""

import argparse
import importlib.util
import os
import random
import shutil
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from threading import Event
from typing import Final

import kvorum
from bench import sampling
from bench.clusters import BenchError, Etcd, Kvorum
from bench.runner import Harness, Parser, Result, alternate
from bench.steady import operations, sizes
from bench.steady.verdicts import Run, judge, summary
from kvorum.admin.client import AdminClient, AdminError
from kvorum.testing import Process, stop_all, wait_for

Load = Iterator[dict[str, float]]
"""Gives the figures of each window when it is over."""

SCENARIOS: Final = ("light", "paced", "peak", "queue")
VALUE_BYTES: Final = 1000
CALLS_PER_S: Final = 40
SESSIONS: Final = 200
SESSION_TTL_S: Final = 60
JOB_BYTES: Final = 4000
WORKERS: Final = 2
BATCH: Final = 1000
SIZE: Final = "kvorum_backend_size_bytes"
SIZE_EVERY_S: Final = 2.0
RECLAIM_S_MAX: Final = 600.0


def _value() -> bytes:
    """It compresses by half."""
    return os.urandom(VALUE_BYTES // 2).ljust(VALUE_BYTES)


def _timed(call: Callable[[int], object], options: argparse.Namespace) -> Load:
    """Call at a fixed rate; latency counts from when a call was due."""
    count = max(2, round(CALLS_PER_S * options.window))
    for _ in range(options.windows):
        began, taken = time.monotonic(), []
        for number in range(count):
            due = began + (number + 1) / CALLS_PER_S
            time.sleep(max(0.0, due - time.monotonic()))
            call(number)
            taken.append(1000 * (time.monotonic() - due))
        cuts = statistics.quantiles(taken, n=100, method="inclusive")
        figures = {"seconds": options.window, "requests": count, "rate_per_s": count / (time.monotonic() - began)}
        yield figures | {"p50_ms": cuts[49], "p99_ms": cuts[98], "max_ms": max(taken)}


@contextmanager
def light(harness: Harness, cluster: Kvorum | Etcd) -> Iterator[Load]:
    """Read random keys and overwrite sessions; on kvorum, every other session has a TTL."""
    keys = max(1, round(harness.options.gb * 1e9 / VALUE_BYTES))
    pack = kvorum.Subspace(("bench",)).pack
    cluster.fill(range(keys), lambda number: (pack(("data", number)), _value()), BATCH)
    if isinstance(cluster, Kvorum):
        db = kvorum.connect(f"{cluster.url}?values=bytes&timeout=120")
        get, put = db.get, lambda key: db.set(key, _value(), ttl=SESSION_TTL_S if key[1] % 2 else None)
    else:
        db = importlib.import_module("etcd3").client(*cluster.leader.split(":"), timeout=120)
        get, put = lambda key: db.get(pack(key))[0], lambda key: db.put(pack(key), _value())

    def call(number: int) -> None:
        if number % 2:
            put(("session", random.randrange(SESSIONS)))
        elif len(get(key := ("data", random.randrange(keys))) or b"") != VALUE_BYTES:
            raise BenchError(f"{cluster.name} has lost {key}")

    with closing(db):
        call(0)
        call(1)
        yield _timed(call, harness.options)


@contextmanager
def overwrites(harness: Harness, cluster: Kvorum | Etcd, rate: int) -> Iterator[Load]:
    """The generator's puts at the leader, of keys that exist and values that don't compress."""
    options = harness.options
    cluster.fill(range(options.space), lambda number: (b"key-%012d" % number, os.urandom(256)), BATCH)
    windows = harness.generator.windows(
        cluster, [cluster.leader], "--work", "put-once", "--connections", "64", "--space", str(options.space),
        "--value-bytes", "256", "--random-values", "--warmup", "0", "--rate", str(rate),
        seconds=options.windows * options.window, window=options.window,
    )  # fmt: skip
    with closing(windows):
        yield windows


@contextmanager
def queue(harness: Harness, cluster: Kvorum) -> Iterator[Load]:
    """Commits that put jobs, and workers in other processes. The rate is that of the jobs that they finish."""
    batch = range(max(1, round(harness.options.jobs / CALLS_PER_S)))

    def put(tr: kvorum.Transaction) -> None:
        for _ in batch:
            jobs.put(os.urandom(JOB_BYTES // 2).hex(), tr=tr)

    def load() -> Load:
        done, began = 0, time.monotonic()
        for window in _timed(lambda _: db.run(put), harness.options):
            count, now = jobs.stats().done - done, time.monotonic()
            yield window | {"requests": count, "rate_per_s": count / (now - began)}
            done, began = done + count, now

    code = f"import kvorum; kvorum.Queue(kvorum.connect({cluster.url!r}), 'jobs').work(lambda tr, job: None)"
    workers = [Process([sys.executable, "-c", code], [], cluster.folder / f"worker{n}.out") for n in range(WORKERS)]
    with kvorum.connect(cluster.url) as db, kvorum.Queue(db, "jobs") as jobs:
        try:
            for worker in workers:
                worker.start()
            wait_for(lambda: jobs.stats().workers == WORKERS, "workers", workers)
            yield load()
        finally:
            stop_all(workers)


@contextmanager
def space(cluster: Kvorum, after_s: float, run: Run) -> Iterator[None]:
    """Note a follower's largest size in a block, and its compacted size at the end, while history is still kept."""
    node, ended = cluster.nodes[cluster.endpoints.index(cluster.followers[0])], Event()

    def largest() -> float:
        ended.wait(after_s)
        size = node.metrics()[SIZE]
        while not ended.wait(SIZE_EVERY_S):
            size = max(size, node.metrics()[SIZE])
        return size

    with ThreadPoolExecutor(1) as thread:
        watching = thread.submit(largest)
        try:
            yield
        finally:
            ended.set()
        run["largest_bytes"] = watching.result()
    try:
        AdminClient([node.http_endpoint], RECLAIM_S_MAX).post("/admin/reclaim", {})
    except AdminError as error:
        print(f"the node did not compact its store: {error}", flush=True)  # the criterion fails; other figures stand
    else:
        run["compacted_bytes"] = node.metrics()[SIZE]


def measure(harness: Harness, cluster: Kvorum | Etcd, scenario: str) -> None:
    """One scenario on one store."""
    options, began, ours = harness.options, time.monotonic(), isinstance(cluster, Kvorum)
    load, size, rate = {
        "light": (light(harness, cluster), options.gb, CALLS_PER_S),
        "paced": (overwrites(harness, cluster, options.rate), options.space, options.rate),
        "peak": (overwrites(harness, cluster, 0), options.space, 0),
        "queue": (queue(harness, cluster), 0, CALLS_PER_S * max(1, round(options.jobs / CALLS_PER_S))),
    }[scenario]
    run: Run = {"scenario": scenario, "store": cluster.name, "size": size, "rate": rate, "windows": []}
    run |= {"retention": options.retention, "window_s": options.window}
    (runs := harness.figures["runs"]).append(run)
    with ExitStack() as stack:
        windows = stack.enter_context(load)
        run["fill_s"] = time.monotonic() - began
        print(f"\n{scenario}, {cluster.name}; filled in {run['fill_s']:.0f} s\n{sampling.HEAD}", flush=True)
        if ours and scenario in ("paced", "queue"):
            stack.enter_context(space(cluster, options.retention, run))
        for number, window in enumerate(sampling.sampled(cluster, windows), 1):
            run["windows"].append(window)
            print(sampling.line(f"{number * options.window:g} s", window), flush=True)
        run["peak_mib"] = sampling.take_peak_mib(cluster)
    is_last = sum(each["store"] == "kvorum" and each["scenario"] == scenario for each in runs) == options.rounds
    if ours and scenario == "light" and options.operations and is_last:
        operations.measure(harness, cluster)


def take_turn(harness: Harness, store: str, scenario: str) -> None:
    """Measure on a fresh cluster, and delete it."""
    options = harness.options
    if store == "kvorum":
        cluster = Kvorum(harness.folder, f"[mvcc]\nretention_seconds = {options.retention}\n")
    else:
        flags = [f"--auto-compaction-retention={options.retention}s", f"--max-txn-ops={BATCH}"]
        flags.append(f"--quota-backend-bytes={int((8 + 2 * options.gb) * 1e9)}")
        cluster = Etcd(harness.folder, options.etcd, flags=flags)
        harness.figures["etcd"] = cluster.version()
    os.sync()  # what was written before must not count for this store
    with cluster:
        measure(harness, cluster, scenario)
    shutil.rmtree(cluster.folder)


def add_options(parser: Parser) -> None:
    """The scenarios, their sizes, and the runs to compare with."""
    add = parser.add_argument
    choices = (*SCENARIOS, *sizes.SCENARIOS)
    add("--only", nargs="+", choices=choices, default=SCENARIOS, metavar="SCENARIO", help="default: the first four")
    parser.number("--rounds", 3, "runs of each store in each scenario")
    parser.number("--retention", 30, "seconds of history, on both stores")
    parser.number("--window", 30.0, "seconds")
    parser.number("--windows", 4)
    parser.number("--gb", 0.5, "light: how much is loaded")
    parser.number("--rate", 2000, "paced: writes a second")
    parser.number("--space", 100_000, "paced and peak: number of keys")
    parser.number("--jobs", 120, "queue: jobs a second")
    parser.flag("--operations", "after light, time restarts, the rebuild of a follower and a backup")
    sizes.add_options(parser)
    parser.etcd()
    parser.flag("--no-kvorum", "etcd alone; with --no-etcd too, only judge the files of --compare")
    text = "results that --json kept: of a store that is left out now, or of light with fewer --gb"
    add("--compare", nargs="+", type=Path, default=[], metavar="FILE", help=text)


def run(harness: Harness) -> None:
    """Measure each scenario on fresh clusters, and judge."""
    options = harness.options
    if (options.windows - 1) * options.window < options.retention:
        raise BenchError("no window begins after the first retention: give more --windows")
    if options.etcd and {"light", "sizes"}.intersection(options.only) and importlib.util.find_spec("etcd3") is None:
        raise BenchError(f"etcd needs its client: {sys.executable} -m pip install etcd3 'protobuf<3.21'")
    earlier = [each for path in options.compare for each in harness.earlier(path)["figures"]["runs"]]
    harness.figures["runs"] = []
    for scenario in options.only:
        if scenario in sizes.SCENARIOS:
            sizes.SCENARIOS[scenario](harness)
            continue
        stores = [] if options.no_kvorum else ["kvorum"]
        if options.etcd and scenario != "queue":
            stores.append("etcd")
        alternate({store: partial(take_turn, harness, store, scenario) for store in stores}, options.rounds)
    harness.verdicts += judge(harness.figures["runs"] or earlier, earlier, harness.ratio)


def show(result: Result) -> None:
    """Print the figures that are judged."""
    if result["figures"]["runs"]:
        print(f"\nafter the first retention\n{sampling.HEAD}   peak MiB")
    for each in result["figures"]["runs"]:
        print(f"{sampling.line(each['scenario'] + ' ' + each['store'], summary(each))}{each['peak_mib']:11,.0f}")
