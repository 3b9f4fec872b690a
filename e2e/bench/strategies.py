"""
Read through the Python client with every strategy and consistency level, on one, three and five nodes.

The CPU time that a read costs the busiest node tells whether reads scale: on a machine with few cores all nodes and the
client share them, so the rate cannot grow with the nodes.
"""

import asyncio
import contextlib
import statistics
import time
from collections.abc import AsyncIterator, Awaitable
from dataclasses import dataclass
from typing import Final

from bench.clusters import Kvorum
from bench.runner import Harness, Parser
from kvorum_client import KvorumClient

STRATEGIES: Final = ("leader", "sticky", "nearest", "round_robin")
LEVELS: Final[dict[str, dict[str, float | str]]] = {
    "read_index": {"consistency": "read_index"},
    "leader": {"consistency": "leader"},
    "max_age=1": {"max_age_s": 1.0},
    "local": {"consistency": "local"},
}
READERS: Final = 16
KEYS: Final = 1000
WRITES_PER_S: Final = 20
WARM_UP_S: Final = 0.5
"""Time in which a client finds the nodes and opens its connections; it is not counted."""


@dataclass(slots=True)
class Usage:
    """What was done between two moments."""

    cpu_s: list[float]
    """Of each node."""
    seconds: float = 0.0


@contextlib.asynccontextmanager
async def used(cluster: Kvorum) -> AsyncIterator[Usage]:
    """Measure the CPU time of the nodes during a block."""
    before, began = cluster.cpu_seconds(), time.monotonic()
    usage = Usage([])
    yield usage
    usage.seconds = time.monotonic() - began
    usage.cpu_s = [after - earlier for earlier, after in zip(before, cluster.cpu_seconds(), strict=True)]


@contextlib.asynccontextmanager
async def writing(client: KvorumClient) -> AsyncIterator[list[float]]:
    """Write a few times a second during a block; gives the seconds that each write took."""
    latencies: list[float] = []

    async def write() -> None:
        while True:
            latencies.append(await _timed(client.set(b"written", b"w" * 100)))
            await asyncio.sleep(1 / WRITES_PER_S)

    writer = asyncio.create_task(write())
    try:
        yield latencies
    finally:
        writer.cancel()
        await asyncio.wait((writer,))
    if not writer.cancelled():
        await writer


async def measure(cluster: Kvorum, seconds: float) -> None:
    """Every strategy at every level; one node has a single strategy."""
    async with KvorumClient(cluster.endpoints) as other:
        for number in range(KEYS):
            await other.set(b"key %d" % number, b"v" * 100)
        async with writing(other), used(cluster) as idle:
            await asyncio.sleep(seconds)
        for strategy in STRATEGIES if len(cluster.endpoints) > 1 else STRATEGIES[:1]:
            for level, options in LEVELS.items():
                async with KvorumClient(cluster.endpoints, strategy=strategy, **options) as client:  # type: ignore[arg-type]
                    await read(client, WARM_UP_S)
                    async with writing(other) as writes, used(cluster) as usage:
                        latencies = await read(client, seconds)
                busiest_s = max(
                    cpu_s - rest_s * usage.seconds / idle.seconds
                    for cpu_s, rest_s in zip(usage.cpu_s, idle.cpu_s, strict=True)
                )
                print(
                    f"{len(cluster.endpoints)} nodes, {strategy}, {level}: "
                    f"{max(0.0, busiest_s) / len(latencies) * 1e6:.0f} µs per read on the busiest node, "
                    f"{len(latencies) / usage.seconds:,.0f} reads/s, "
                    f"p99 {statistics.quantiles(latencies, n=100)[-1] * 1e3:.1f} ms, "
                    f"median write {statistics.median(writes) * 1e3:.1f} ms",
                    flush=True,
                )


async def read(client: KvorumClient, seconds: float) -> list[float]:
    """Read with several readers at once; the seconds that each read took."""
    end = time.monotonic() + seconds

    async def reader(number: int) -> list[float]:
        latencies = []
        while time.monotonic() < end:
            latencies.append(await _timed(client.get(b"key %d" % (number % KEYS))))
            number += READERS
        return latencies

    return [each for latencies in await asyncio.gather(*map(reader, range(READERS))) for each in latencies]


async def _timed(call: Awaitable[object]) -> float:
    began = time.perf_counter()
    await call
    return time.perf_counter() - began


def add_options(parser: Parser) -> None:
    """The sizes and the time."""
    parser.numbers("--nodes", [1, 3, 5], "sizes of the clusters")
    parser.number("--seconds", 9.0, "of reading for each line")


def run(harness: Harness) -> None:
    """Measure all sizes."""
    for nodes in harness.options.nodes:
        with Kvorum(harness.folder / str(nodes), nodes=nodes) as cluster:
            asyncio.run(measure(cluster, harness.options.seconds))
