"""
The memory cache keeps to its budget, stalls no loop, and harms neither locks nor writes. Each trial has new nodes.

`entries`: a million small entries are written four times. They end by `delete_pattern`, by `clear`, by expiring all at
once, and with the leadership.
`sizes`: ten times the budget is written, in values that grow from 100 bytes to 1 MB and shrink again.
`flood`: four processes write and read small values and values of 1 MiB, two of them through a follower. Meanwhile a
program holds a lock and writes to the store.
"""

import contextlib
import multiprocessing
import os
import re
import sys
import time
from collections.abc import Iterator
from concurrent.futures import Future, ProcessPoolExecutor
from pathlib import Path
from typing import Any, Final

from django.conf import settings

import kvorum
from bench import guards
from bench.cache import flooder, timed_node
from bench.clusters import BenchError, Kvorum
from bench.runner import Harness, Parser
from bench.verdicts import MIB, Verdict, at_least, at_most
from kvorum.admin.client import AdminClient
from kvorum_client.backends.django import KvorumCache

MEMORY_MAX: Final = 1.3
"""Of the leader's growth to the budget."""
TURN_MS_MAX: Final = 50
FULL_SHARE: Final = 0.8
WRITE_S_MAX: Final = 1.0
ENTRY_BYTES: Final = 256
"""What an entry counts beside its key and its value."""
SMALL_VALUE: Final = bytes(32)
SMALL_ENTRY_BYTES: Final = 330
"""A little more than an entry with that value counts."""
SIZES: Final = (100, 1000, 10_000, 100_000, 1_000_000, 1_000_000, 100_000, 10_000, 1000, 100)
"""Each one fills the budget once."""
BATCH_BYTES: Final = MIB
READ_EVERY_BATCHES: Final = 16
FLOOD_BYTES: Final = (100, MIB)
LOCK_TTL_S: Final = 2
WRITE_PAUSE_S: Final = 0.05
PATIENCE_S: Final = 60


class TimedCluster(Kvorum):
    """Its nodes record the turns of their loops."""

    def __init__(self, folder: Path, name: str, budget: int) -> None:
        super().__init__(folder, f"[cache]\nmax_bytes = {budget}\n", name=name)
        self.records = [self.folder / f"turns{number}" for number in range(len(self.nodes))]
        for node, record in zip(self.nodes, self.records, strict=True):
            node.program = [sys.executable, "-m", timed_node.__name__]
            node.environment["BENCH_TURNS"] = str(record)


class Trial:
    """A cluster, Django's cache on it, and what is seen of the first leader."""

    def __init__(self, harness: Harness, cluster: TimedCluster, budget: int) -> None:
        self.harness, self.options, self.cluster, self.budget = harness, harness.options, cluster, budget
        self.cache = KvorumCache(f"{cluster.url}?timeout={PATIENCE_S}", {"OPTIONS": {"IN_MEMORY": True}})
        cluster.wait(lambda: all(map(cluster.serves, cluster.endpoints)), "ready nodes")
        self.cache.set("first", SMALL_VALUE)
        self.cache.clear()
        self.leader: Any = cluster.nodes[cluster.endpoints.index(cluster.leader)]
        self._usual_mib = self.leader.resident_mib()
        self._term = self.metric("kvorum_raft_term")

    def metric(self, name: str) -> float:
        """The sum of the leader's series."""
        return sum(value for series, value in self.leader.metrics().items() if series.partition("{")[0] == name)

    def check_full(self) -> None:
        """A trial of a cache that was emptied, or that took too little, would show nothing."""
        if self.metric("kvorum_raft_term") != self._term:
            raise BenchError(f"the leader has changed, which empties the cache:\n{self.leader.tail()}")
        if self.metric("kvorum_cache_used_bytes") < FULL_SHARE * self.budget or self.cache.stats().dropped:
            raise BenchError("the cache is not full, or has dropped writes")

    def growth(self) -> float:
        """The leader's highest resident memory so far, less its usual memory, as a multiple of the budget."""
        status = Path(f"/proc/{self.leader.pid}/status").read_text()
        peak_mib = int(re.findall(r"VmHWM:\s+(\d+)", status)[0]) / 1024
        return (peak_mib - self._usual_mib) * MIB / self.budget

    @contextlib.contextmanager
    def step(self, name: str, turn_ms_max: float = TURN_MS_MAX) -> Iterator[None]:
        """Judge the longest turn of any node during the block."""
        began, title = time.monotonic(), f"{self.cluster.name}, {name}"
        yield
        time.sleep(2 * timed_node.LINE_S)
        turns_ms = [timed_node.longest_ms(record, began) for record in self.cluster.records]
        leader_ms = turns_ms.pop(self.cluster.nodes.index(self.leader))
        seconds, growth = time.monotonic() - began, self.growth()
        print(f"{title:42}{seconds:8.1f}{leader_ms:20.1f}{max(turns_ms):14.1f}{growth:22.2f}", flush=True)
        self.harness.figures.setdefault("steps", []).append([title, seconds, leader_ms, max(turns_ms), growth])
        self.harness.verdicts.append(at_most(f"{title}: longest turn in ms", max(leader_ms, *turns_ms), turn_ms_max))

    def judge_memory(self) -> None:
        """Of the whole trial."""
        title = f"{self.cluster.name}: the leader's memory beyond its usual {self._usual_mib:.0f} MiB / the budget"
        self.harness.verdicts.append(at_most(title, self.growth(), MEMORY_MAX))

    def batches(self, name: str, count: int, value: bytes) -> Iterator[dict[str, bytes]]:
        """So many entries, for `set_many`."""
        size = max(1, BATCH_BYTES // (ENTRY_BYTES + len(value)))
        for first in range(0, count, size):
            yield {f"{name}:{number:07}": value for number in range(first, min(count, first + size))}

    def fill(self, why: str, until: float | None = None) -> float:
        """Write the small entries, which end at a monotonic time or never. Returns how long that took."""
        began = time.monotonic()
        with self.step(f"writing for {why}"):
            for batch in self.batches("entry", self.options.entries, SMALL_VALUE):
                self.cache.set_many(batch, None if until is None else until - time.monotonic())
        self.check_full()
        if (held := self.metric("kvorum_cache_entries")) != self.options.entries:
            raise BenchError(f"the cache holds {held:,.0f} entries instead of {self.options.entries:,}")
        return time.monotonic() - began

    def wait_until_freed(self) -> None:
        """Until the first leader has no entry left."""
        self.cluster.wait(lambda: not self.metric("kvorum_cache_used_bytes"), "empty cache", PATIENCE_S)


def entries(trial: Trial) -> None:
    """Very many entries end in each possible way."""
    fill_s = trial.fill("delete_pattern")
    with trial.step("delete_pattern"):
        trial.cache.delete_pattern("entry:*")
        trial.wait_until_freed()
    fill_s = max(fill_s, trial.fill("clear"))
    with trial.step("clear"):
        trial.cache.clear()
        trial.wait_until_freed()
    until = time.monotonic() + 1.5 * fill_s + 1
    trial.fill("expiry", until)
    with trial.step("expiry"):
        time.sleep(max(0, until - time.monotonic()) + trial.options.seconds)
        left = trial.metric("kvorum_cache_entries")
    trial.harness.verdicts.append(at_least("entries: expired ones that were freed", trial.options.entries - left, 1))
    trial.fill("a new leader")
    with trial.step("a new leader"):
        successor = trial.cluster.endpoints.index(trial.cluster.followers[0])
        AdminClient([trial.leader.http_endpoint], PATIENCE_S).post("/admin/leader/move", {"node_id": successor})
        trial.wait_until_freed()
    trial.judge_memory()


def sizes(trial: Trial) -> None:
    """Each size evicts the one before, except for the entries that stay in use."""
    in_use: list[str] = []
    every = trial.options.keep_every
    for stage, size in enumerate(SIZES):
        with trial.step(f"values of {size:,} bytes"):
            count, written = trial.budget // (ENTRY_BYTES + size), []
            for number, batch in enumerate(trial.batches(f"stage{stage}", count, os.urandom(size))):
                trial.cache.set_many(batch, None)
                written += batch
                if number % READ_EVERY_BATCHES == 0:
                    trial.cache.get_many(in_use)
            in_use += written[every - 1 :: every] if every else []
            trial.cache.get_many(in_use)
        trial.check_full()
    trial.judge_memory()


def _write_under_a_lock(trial: Trial, floods: list[Future[Any]]) -> None:
    """Until the floods end."""
    waits = []
    with kvorum.connect(trial.cluster.url) as db, contextlib.suppress(kvorum.LeaseLostError):
        is_held = False
        with db.lock("held", ttl=LOCK_TTL_S) as lock:
            while not all(each.done() for each in floods):
                began = time.monotonic()
                db.set("written", len(waits))
                waits.append(time.monotonic() - began)
                time.sleep(WRITE_PAUSE_S)
            is_held = not lock.lost
    trial.harness.verdicts += [
        Verdict(f"flood: a lock with a TTL of {LOCK_TTL_S} s is kept", is_held, "kept" if is_held else "lost"),
        at_most(f"flood: the longest of {len(waits)} writes to the store in s", max(waits), WRITE_S_MAX),
    ]


def _elections(cluster: Kvorum) -> float:
    """Attempts count too."""
    series = (each for node in cluster.nodes for each in node.metrics().items())
    return sum(value for name, value in series if name.startswith("kvorum_raft_elections_total"))


def flood(trial: Trial) -> None:
    """One process for each size of values, at the leader and at a follower."""
    cluster, options = trial.cluster, trial.options
    targets = {"the leader": cluster.leader, "a follower": cluster.followers[0]}
    before, floods = _elections(cluster), {}
    spawn = multiprocessing.get_context("spawn")
    with (
        trial.step("calls", guards.FLOOD_TURN_MS.limit),
        ProcessPoolExecutor(len(targets) * len(FLOOD_BYTES), spawn) as pool,
    ):
        for target, endpoint in targets.items():
            for size in FLOOD_BYTES:
                work = (endpoint, size, options.connections, options.seconds)
                floods[f"flood: {size:,} bytes at {target}"] = pool.submit(flooder.flood, *work)
        _write_under_a_lock(trial, [*floods.values()])
    for title, future in floods.items():
        outcomes = future.result()
        has_written = outcomes[f"cacheWrite {flooder.DONE}"] > 0
        trial.harness.verdicts.append(Verdict(f"{title} are written", has_written, str(dict(outcomes))))
    trial.harness.verdicts.append(at_most("flood: elections", _elections(cluster) - before, 0))


TRIALS: Final = {"entries": entries, "sizes": sizes, "flood": flood}


def add_options(parser: Parser) -> None:
    """The trials and their sizes."""
    parser.add_argument("--only", nargs="+", choices=TRIALS, default=[*TRIALS], help="default: all")
    parser.number("--entries", 1_000_000, "of the trial entries, whose budget just holds them")
    parser.number("--budget", 128, "of the other trials, in MiB")
    parser.number("--keep-every", 0, "in the trial sizes, keep reading every Nth entry, so that it stays", zero=True)
    parser.number("--connections", 64, "of each process of the flood")
    parser.number("--seconds", 15.0, "of the flood, and of watching the expiry")


def run(harness: Harness) -> None:
    """Run each trial on its own cluster."""
    settings.configure()
    options = harness.options
    print(f"{'step':42}{'seconds':>8}{'leader turn, ms':>20}{'follower, ms':>14}{'peak memory / budget':>22}")
    for name in options.only:
        budget = options.entries * SMALL_ENTRY_BYTES if name == "entries" else options.budget * MIB
        with TimedCluster(harness.folder, name, budget) as cluster:
            TRIALS[name](Trial(harness, cluster, budget))
