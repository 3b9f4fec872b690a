"""
How long reads and writes wait while a commit deletes millions of keys at once, and while their space is given back.

Starts three fresh nodes and writes `--keys` keys. From then on there are two steady loads, of plain writes and of plain
reads of other keys, and a reader that looks for keys in the deleted range. After `--before` seconds one commit deletes
all keys. Everything goes on for `--after` seconds, in which the space is given back. Each request is due at a fixed
moment and its latency counts from there, so a pause shows in full.

Within the limit, no request waits for an earlier one. A sweep slows every call a little, and behind a few connections
those delays would add up to a pause that no node has made.
"""

import asyncio
import math
import threading
import time

from bench.clusters import BenchError, Kvorum
from bench.runner import Harness, Parser
from bench.verdicts import MIB, Verdict, at_most
from kvorum_client import KvorumClient

PREFIX, END = b"tenant/", b"tenant0"
KEYS_PER_COMMIT = 5000
SMALL_SHARE = 0.5
"""The space is given back once the store is smaller than this share of what it was."""
LOADS = ("put", "get")
RANGE_READ = "range"
RANGE_READS_PER_S = 50


class Clear:
    """One run, and the longest latency of each kind of request in each second."""

    def __init__(self, cluster: Kvorum, harness: Harness) -> None:
        self._cluster, self._generator, self._options = cluster, harness.generator, harness.options
        self._failed: list[Exception] = []
        self.slowest: list[tuple[float, str, float]] = []
        """When each second ended, what was asked, and the longest latency in it, in milliseconds."""
        self.cleared_at = 0.0
        self.clear_ms = 0.0
        self.small_after_s: float | None = None

    async def run(self) -> None:
        """Fill, begin the loads, clear, and wait for the space."""
        options = self._options
        async with KvorumClient(self._cluster.endpoints, timeout_s=60.0) as client:
            began = time.monotonic()
            value = b"x" * options.value_bytes
            await asyncio.to_thread(
                self._cluster.fill, range(options.keys), lambda n: (PREFIX + b"%010d" % n, value), KEYS_PER_COMMIT
            )
            full = self._state_bytes()
            print(
                f"{options.keys:,} keys written in {time.monotonic() - began:.0f} s; {full / MIB:,.0f} MiB", flush=True
            )
            connections = math.ceil(options.rate * options.limit / 1000)
            load = ("--space", "10000", "--connections", str(connections), "--value-bytes", "100")
            self._generator.run(self._cluster, [self._cluster.leader], "--work", "put", *load, "--preload", seconds=1)
            for work in LOADS:
                arguments = (work, ("--work", work, *load, "--warmup", "0", "--rate", str(options.rate)))
                threading.Thread(target=self._load, args=arguments, daemon=True).start()
            looking = asyncio.ensure_future(self._look(client))
            await asyncio.sleep(options.before)
            self.cleared_at = time.monotonic()
            async with client.transaction() as transaction:
                transaction.clear_range(PREFIX, END)
            self.clear_ms = (time.monotonic() - self.cleared_at) * 1000
            print(f"deleted by a commit of {self.clear_ms:.1f} ms", flush=True)
            while time.monotonic() - self.cleared_at < options.after:
                await asyncio.sleep(1)
                if self._failed:
                    raise self._failed[0]
                if looking.done():
                    looking.result()
                if self.small_after_s is None and self._state_bytes() < SMALL_SHARE * full:
                    self.small_after_s = time.monotonic() - self.cleared_at
                    print(f"{self._state_bytes() / MIB:,.0f} MiB are left after {self.small_after_s:.0f} s", flush=True)
            looking.cancel()
            await asyncio.wait([looking])

    def _load(self, work: str, arguments: tuple[str, ...]) -> None:
        """Run in a thread: a load that goes on until the end."""
        seconds = self._options.before + self._options.after + 5
        try:
            for window in self._generator.windows(
                self._cluster, [self._cluster.leader], *arguments, seconds=seconds, window=1.0
            ):
                self.slowest.append((time.monotonic(), work, window["max_ms"]))
        except BenchError as error:
            self._failed.append(error)

    async def _look(self, client: KvorumClient) -> None:
        """Look for the first key of the range, at a steady rate."""
        due = time.monotonic()
        async with asyncio.TaskGroup() as reads:
            while True:
                due += 1 / RANGE_READS_PER_S
                await asyncio.sleep(due - time.monotonic())
                reads.create_task(self._read_range(client, due))

    async def _read_range(self, client: KvorumClient, due: float) -> None:
        await client.get_range(PREFIX, END, limit=1)
        self.slowest.append((time.monotonic(), RANGE_READ, (time.monotonic() - due) * 1000))

    def _state_bytes(self) -> int:
        return max(state for _, state in self._cluster.disk_bytes())

    def longest(self, work: str, *, after: bool) -> float:
        """Longest latency of a kind of request before the commit or from it on, in milliseconds."""
        return max(
            (ms for at, what, ms in self.slowest if what == work and (at >= self.cleared_at) is after), default=0
        )


def add_options(parser: Parser) -> None:
    """The sizes, the times and the limit."""
    parser.number("--keys", 10_000_000, "how many are deleted")
    parser.number("--value-bytes", 32)
    parser.number("--rate", 300, "writes, and as many reads, a second")
    parser.number("--before", 10.0, "seconds to measure before the commit")
    parser.number("--after", 60.0, "seconds to measure from it on")
    parser.number("--retention", 20, "[mvcc] retention_seconds")
    parser.number("--limit", 100.0, "longest wait that is allowed, in ms")


def run(harness: Harness) -> None:
    """Run and judge."""
    options = harness.options
    clear = Clear(harness.enter(Kvorum(harness.folder, f"[mvcc]\nretention_seconds = {options.retention}\n")), harness)
    asyncio.run(clear.run())
    harness.figures |= {"clear_ms": clear.clear_ms, "slowest": [*clear.slowest]}
    for work in (*LOADS, RANGE_READ):
        title = f"longest {work} in ms ({clear.longest(work, after=False):.1f} before the commit)"
        harness.verdicts.append(at_most(title, clear.longest(work, after=True), options.limit))
    when = f"not within {options.after:g} s" if clear.small_after_s is None else f"after {clear.small_after_s:.0f} s"
    harness.verdicts.append(Verdict("the space is given back", clear.small_after_s is not None, when))
