"""
Time and peak memory of the tools that move a whole database, at two sizes, and what a backup costs a client.

Starts three fresh nodes and SeaweedFS, and fills the nodes to each size in turn with values that compress by half.
Backups are encrypted and taken from the leader. One client writes and reads there at a fixed rate, first alone and then
during the save; latency counts from the moment at which a call was due.

The bucket keeps its files in memory. On the nodes' disk, its writes would stall the syncs of their logs.
"""

import argparse
import asyncio
import random
import shutil
import sys
import tempfile
import time
from collections.abc import Awaitable
from pathlib import Path

import pyrage

from bench import guards
from bench.clusters import BenchError, Kvorum
from bench.machine import ROOT
from bench.runner import Harness, Parser
from bench.sampling import Cost, command_cost
from bench.verdicts import at_most
from kvorum_client import KvorumClient

sys.path.insert(0, str(ROOT / "service"))
from tests.support.object_store import BUCKET, MISSING, WEED, Weed

COMMIT_BYTES = 500_000
CALLS_AT_ONCE = 16
MEMORY_MIB_MAX = 300


class Bench:
    """One cluster, which grows."""

    def __init__(self, cluster: Kvorum, weed: Weed, folder: Path, options: argparse.Namespace) -> None:
        self._cluster, self._weed, self._folder, self._options = cluster, weed, folder, options
        self._identity = pyrage.x25519.Identity.generate()
        (folder / "key").write_text(str(self._identity))
        self.costs: dict[str, list[Cost]] = {}
        """By tool, for each size."""
        self.p99_ms: list[tuple[float, float]] = []
        """Alone and during the save, for each size."""

    def later_tools(self, prefix: str, scratch: Path) -> dict[str, list[object]]:
        """What runs after each save, in this order; the scratch directory is emptied after all of them."""
        lines = [scratch / "keys.jsonl", "--url", f"kvorum://{self._cluster.leader}"]
        source = [prefix, "--identity", self._folder / "key"]
        return {
            "restore": ["snapshot", "restore", *source, "--db-path", scratch / "restored"],
            "prove": ["snapshot", "prove", *source, "--scratch", scratch],
            "export": ["export", *lines],
            "import": ["import", *lines],  # into the same cluster, so that the tool's memory is its own
        }

    async def run(self) -> None:
        """Measure every tool at every size."""
        options, keys, prefix = self._options, 0, f"s3://{BUCKET}/bench/"
        batch = max(1, min(COMMIT_BYTES // options.value_bytes, 5000))
        for size in options.sizes:
            wanted = int(size * 1e9 / options.value_bytes)
            await asyncio.to_thread(self._cluster.fill, range(keys, wanted), self._pair, batch)
            keys = wanted
            print(f"{size:g} GB in {keys:,} keys", flush=True)
            await asyncio.sleep(options.settle)
            leader = self._cluster.leader
            save = ["snapshot", "save", prefix, "--keep", 1, "--encrypt-to", self._identity.to_public(), "-e", leader]
            usual = await self._p99_during(asyncio.sleep(options.usual), leader)
            self.p99_ms.append((usual, await self._p99_during(asyncio.to_thread(self._measure, "save", save), leader)))
            (scratch := self._folder / "scratch").mkdir()
            for tool, arguments in self.later_tools(prefix, scratch).items():
                self._measure(tool, arguments)
            shutil.rmtree(scratch)

    def _pair(self, number: int) -> tuple[bytes, bytes]:
        size = self._options.value_bytes
        return b"data/%012d" % number, random.randbytes(size // 2).ljust(size)

    async def _p99_during(self, work: Awaitable[None], endpoint: str) -> float:
        latencies: list[float] = []
        room = asyncio.Semaphore(CALLS_AT_ONCE)

        async def call(number: int, due: float) -> None:
            key = b"probe/%d" % (number // 2 % 100)
            async with room:
                await (client.get(key) if number % 2 else client.set(key, bytes(100)))
            latencies.append(time.monotonic() - due)

        async with KvorumClient([endpoint], timeout_s=60.0) as client, asyncio.TaskGroup() as calls:
            await client.get(b"probe/0")
            working, due, number = asyncio.ensure_future(work), time.monotonic(), 0
            while not working.done():
                calls.create_task(call(number, due))
                number, due = number + 1, due + 1 / self._options.rate
                await asyncio.sleep(due - time.monotonic())
        await working
        return 1000 * sorted(latencies)[int(0.99 * len(latencies))]

    def _measure(self, tool: str, arguments: list[object]) -> None:
        self.costs.setdefault(tool, []).append(cost := command_cost(arguments, self._weed.variables))
        print(f"  {tool:8} {cost}", flush=True)


def add_options(parser: Parser) -> None:
    """The sizes, and the client's load."""
    parser.add_argument("--sizes", type=float, nargs=2, default=[0.3, 3.0], metavar="GB", help="default: 0.3 3")
    parser.number("--value-bytes", 4096)
    parser.number("--rate", 200, "the client's calls a second")
    parser.number("--settle", 20.0, "seconds of rest after filling", zero=True)
    parser.number("--usual", 20.0, "seconds in which the client runs alone")
    parser.add_argument("--bucket-dir", default="/dev/shm", help="parent of the bucket's files (default: %(default)s)")


def run(harness: Harness) -> None:
    """Run and judge."""
    small, large = harness.options.sizes
    if WEED is None or small <= 0:
        raise BenchError(MISSING if WEED is None else "--sizes must be positive")
    bucket_folder = harness.enter(tempfile.TemporaryDirectory(prefix="kvorum-bench-", dir=harness.options.bucket_dir))
    weed = Weed(Path(bucket_folder, "weed"))
    bench = Bench(harness.enter(Kvorum(harness.folder)), weed, harness.folder, harness.options)
    harness.figures |= {"costs": bench.costs, "p99_ms": bench.p99_ms}
    try:
        weed.serve()
        asyncio.run(bench.run())
    finally:
        weed.kill()
    for tool, (first, second) in bench.costs.items():
        harness.verdicts += [
            guards.BACKUP_TIME_GROWTH.judge(
                f"{tool}: growth of time / of size", second.seconds / first.seconds / (large / small)
            ),
            at_most(f"{tool}: peak MiB", max(first.peak_mib, second.peak_mib), MEMORY_MIB_MAX),
        ]
    for size, (usual, during) in zip((small, large), bench.p99_ms, strict=True):
        harness.ratio(f"p99 in ms at {size:g} GB, during the save / alone", [during], [usual])
    # Only the large save takes minutes. In the other windows, one short stall decides the p99.
    _, during_large_save = bench.p99_ms[-1]
    harness.verdicts.append(guards.BACKUP_P99_MS.judge(f"p99 in ms during the save of {large:g} GB", during_large_save))
