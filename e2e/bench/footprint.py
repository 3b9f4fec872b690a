"""Measure how much memory and disk a node needs for keys, connections and leases."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import resource
import socket
import sys
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final

from clusters import ClusterError, Kvorum
from endurance import MIB, allocated_bytes
from generator import BenchError, Generator

from kvorum_client import KvorumClient

if TYPE_CHECKING:
    from collections.abc import Iterator

SETTLE_S: Final = 15.0
"""For flushes and compactions that follow a load."""

OWN_FILES: Final = 100
"""Descriptors that this process needs besides the connections."""


def settled(cluster: Kvorum) -> float:
    """Resident MiB of the node that needs most, after a while without requests."""
    time.sleep(SETTLE_S)
    return max(cluster.resident_mib())


def on_disk(cluster: Kvorum) -> tuple[float, float]:
    """MiB of the store and of the log, on the node that needs most."""
    log, store = max(allocated_bytes(cluster.data_directory(number)) for number in range(len(cluster.endpoints)))
    return store / MIB, log / MIB


@contextlib.contextmanager
def connected(endpoint: str, count: int) -> Iterator[None]:
    """So many connections that send nothing."""
    host, _, port = endpoint.rpartition(":")
    with contextlib.ExitStack() as stack:
        for _ in range(count):
            stack.enter_context(socket.create_connection((host, int(port)), timeout=10))
        yield


async def grant(cluster: Kvorum, count: int) -> None:
    """So many leases of an hour."""
    async with KvorumClient(cluster.endpoints, timeout_s=60.0) as client:
        for _ in range(0, count, 200):
            await asyncio.gather(*(client.grant_lease(3600) for _ in range(200)))


def measure(options: argparse.Namespace) -> list[str]:
    """Run everything; the rows of the table."""
    with tempfile.TemporaryDirectory(prefix="kvorum-bench-", dir=options.dir) as name, Kvorum(Path(name)) as cluster:
        empty = settled(cluster)
        rows = ["| a node with | memory | disk |", "|---|---|---|", f"| no data | {empty:.0f} MiB | |"]
        with connected(cluster.leader, options.connections):
            each = (settled(cluster) - empty) * 1024 / options.connections
        rows.append(f"| {options.connections:,} idle connections | {each:.0f} KiB more for each | |")
        before = settled(cluster)
        asyncio.run(grant(cluster, options.leases))
        each = (settled(cluster) - before) * 1024 / options.leases
        rows.append(f"| {options.leases:,} leases | {each:.1f} KiB more for each | |")
        # Last, because afterwards the process keeps memory that it could use again.
        space = ("--space", str(options.keys), "--value-bytes", str(options.value_bytes))
        load = ("--work", "put", "--preload", "--random-values", "--connections", "64", *space)
        Generator(Path(name)).run(cluster, [cluster.leader], *load, seconds=1)
        full = settled(cluster)
        store, log = on_disk(cluster)
        keys = f"{options.keys:,} keys with values of {options.value_bytes} bytes"
        rows.append(f"| {keys} | {full:.0f} MiB | store {store:,.0f} MiB, log {log:,.0f} MiB |")
    return rows


def main() -> int:
    """Measure, and print the table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=2_000_000)
    parser.add_argument("--value-bytes", type=int, default=256)
    parser.add_argument("--connections", type=int, default=5000)
    parser.add_argument("--leases", type=int, default=20_000)
    parser.add_argument("--dir", help="parent of the data folders (default: the system's temporary folder)")
    options = parser.parse_args()
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, options.connections + OWN_FILES), hard))
    try:
        rows = measure(options)
    except (BenchError, ClusterError) as error:
        print(f"footprint: {error}", file=sys.stderr)
        return 1
    print("\n".join(rows))
    return 0


if __name__ == "__main__":
    sys.exit(main())
