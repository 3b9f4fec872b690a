"""Measure how much memory and disk a node needs for keys, connections and leases."""

import asyncio
import contextlib
import resource
import socket
import time
from collections.abc import Iterator
from typing import Final

from bench.clusters import Kvorum
from bench.runner import Harness, Parser
from bench.verdicts import MIB
from kvorum_client import KvorumClient

SETTLE_S: Final = 15.0
"""For flushes and compactions that follow a load."""

OWN_FILES: Final = 100
"""Descriptors that this process needs besides the connections."""


def settled(cluster: Kvorum) -> float:
    """Resident MiB of the node that needs most, after a while without requests."""
    time.sleep(SETTLE_S)
    return max(cluster.resident_mib())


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


def add_options(parser: Parser) -> None:
    """How many of each."""
    parser.number("--keys", 2_000_000)
    parser.number("--value-bytes", 256)
    parser.number("--connections", 5000)
    parser.number("--leases", 20_000)


def run(harness: Harness) -> None:
    """Print the table."""
    options = harness.options
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, options.connections + OWN_FILES), hard))
    cluster = harness.enter(Kvorum(harness.folder))
    empty = settled(cluster)
    rows = harness.figures["table"] = [f"| no data | {empty:.0f} MiB | |"]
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
    harness.generator.run(cluster, [cluster.leader], *load, seconds=1)
    full, (log, store) = settled(cluster), max(cluster.disk_bytes())
    keys = f"{options.keys:,} keys with values of {options.value_bytes} bytes"
    rows.append(f"| {keys} | {full:.0f} MiB | store {store / MIB:,.0f} MiB, log {log / MIB:,.0f} MiB |")
    print("| a node with | memory | disk |", "|---|---|---|", *rows, sep="\n")
