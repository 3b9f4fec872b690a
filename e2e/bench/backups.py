"""
Time and peak memory of the tools that move a whole database, at two sizes, and what a backup costs a client.

Starts three fresh nodes and SeaweedFS, and fills the nodes to each size in turn with values that compress by half.
Backups are encrypted and taken from the leader. One client writes and reads there at a fixed rate, first alone and then
during the save; latency counts from the moment at which a call was due. Exit status: 0 if all figures are within their
limits, 1 if not, 2 if the run could not be carried out.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import pyrage
from clusters import ClusterError, Kvorum
from generator import BenchError

from kvorum_client import KvorumClient, KvorumError

sys.path.insert(0, str(Path(__file__).parents[2] / "service"))
from tests.object_store import BUCKET, MISSING, WEED, Weed

if TYPE_CHECKING:
    from collections.abc import Awaitable

COMMIT_BYTES = 500_000
COMMITS_AT_ONCE = 4
CALLS_AT_ONCE = 16
MEMORY_MIB_MAX = 300
P99_RATIO_MAX = 2.0
GROWTH_MAX = 1.2
"""Time may grow this much faster than the size."""


class Cost(NamedTuple):
    """Of one run of a tool."""

    seconds: float
    cpu_seconds: float
    peak_mib: float


class Bench:
    """One cluster, which grows."""

    def __init__(self, cluster: Kvorum, weed: Weed, folder: Path, options: argparse.Namespace) -> None:
        """Nothing is measured before `run`."""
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
        for size in options.sizes:
            wanted = int(size * 1e9 / options.value_bytes)
            await self._fill(range(keys, wanted))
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

    async def _fill(self, numbers: range) -> None:
        size = self._options.value_bytes
        step = max(1, min(COMMIT_BYTES // size, 5000))
        starts = iter(range(0, len(numbers), step))

        async def write() -> None:
            for start in starts:
                async with client.transaction() as transaction:
                    for number in numbers[start : start + step]:
                        transaction.set(b"data/%012d" % number, random.randbytes(size // 2).ljust(size))

        async with KvorumClient(self._cluster.endpoints, timeout_s=120.0) as client:
            await asyncio.gather(*(write() for _ in range(COMMITS_AT_ONCE)))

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
        command, began = [sys.executable, "-m", "kvorum", *map(str, arguments)], time.monotonic()
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, env=os.environ | self._weed.variables) as process:
            _, status, usage = os.wait4(process.pid, 0)
        if status:
            msg = f"{' '.join(command)} failed"
            raise BenchError(msg)
        cost = Cost(time.monotonic() - began, usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024)
        self.costs.setdefault(tool, []).append(cost)
        print(f"  {tool:8} {cost.seconds:7.1f} s {cost.cpu_seconds:7.1f} s CPU {cost.peak_mib:5.0f} MiB", flush=True)


def judge(bench: Bench, small: float, large: float) -> bool:
    """Print each figure beside its limit."""
    figures = []
    for tool, (first, second) in bench.costs.items():
        figures.append((f"{tool}: growth of time", second.seconds / first.seconds, GROWTH_MAX * large / small))
        figures.append((f"{tool}: peak MiB", max(first.peak_mib, second.peak_mib), MEMORY_MIB_MAX))
    for size, (usual, during) in zip((small, large), bench.p99_ms, strict=True):
        figures.append((f"p99 at {size:g} GB: {during:.1f} / {usual:.1f} ms", during / usual, P99_RATIO_MAX))
    for name, value, limit in figures:
        print(f"{name:40} {value:7.1f}  limit {limit:5.4g}  {'ok' if value <= limit else 'NOT ok'}")
    return all(value <= limit for _, value, limit in figures)


def main() -> int:
    """Run and judge."""
    options = parse_options()
    try:
        with (
            tempfile.TemporaryDirectory(prefix="kvorum-backups-", dir=options.dir) as folder,
            Kvorum(Path(folder)) as cluster,
        ):
            weed = Weed(Path(folder) / "weed")
            bench = Bench(cluster, weed, Path(folder), options)
            try:
                weed.serve()
                asyncio.run(bench.run())
            finally:
                weed.kill()
    except (BenchError, ClusterError, KvorumError, OSError) as error:
        print(f"backups: {error}", file=sys.stderr)
        return 2
    except ExceptionGroup as errors:
        print(f"backups: {errors.exceptions[0]}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return 130
    if options.json:
        options.json.write_text(json.dumps({"costs": bench.costs, "p99_ms": bench.p99_ms}) + "\n")
    return 0 if judge(bench, *options.sizes) else 1


def parse_options() -> argparse.Namespace:
    """The command line."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--sizes", type=float, nargs=2, default=[0.3, 3.0], metavar="GB", help="default: 0.3 3")
    parser.add_argument("--value-bytes", type=int, default=4096)
    parser.add_argument("--rate", type=int, default=200, help="the client's calls a second")
    parser.add_argument("--settle", type=float, default=20.0, metavar="S", help="pause after filling")
    parser.add_argument("--usual", type=float, default=20.0, metavar="S", help="how long the client runs alone")
    parser.add_argument("--dir", type=Path, help="parent of the data folders (default: the system's temporary folder)")
    parser.add_argument("--json", type=Path, metavar="FILE", help="keep the figures")
    options = parser.parse_args()
    if min(options.value_bytes, options.rate, options.usual, options.sizes[0]) <= 0:
        parser.error("--sizes, --value-bytes, --rate and --usual must be positive")
    if WEED is None:
        parser.error(MISSING)
    return options


if __name__ == "__main__":
    sys.exit(main())
