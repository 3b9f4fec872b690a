"""
CPU time of the client for one get and one set: `kvorum.connect_async` beside `redis.asyncio`, in alternation.

Servers run in processes of their own and are not counted. It needs `redis-server` on PATH (Debian: apt install
redis-server) and the Python package: `.venv/bin/pip install redis`.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

import redis.asyncio

import kvorum
from bench.clusters import Kvorum, Redis
from bench.runner import Harness, Parser, alternate

VALUE: Final = "v" * 100


async def cpu_us(call: Callable[[], Awaitable[object]], calls: int, at_once: int) -> float:
    """CPU time of this process per call, in microseconds."""

    async def caller() -> None:
        for _ in range(calls // at_once):
            await call()

    began = time.process_time()
    if at_once == 1:
        await caller()
    else:
        await asyncio.gather(*(caller() for _ in range(at_once)))
    return (time.process_time() - began) / (calls // at_once * at_once) * 1e6


def add_options(parser: Parser) -> None:
    """The length of the runs."""
    parser.number("--calls", 2000, "in each round")
    parser.number("--rounds", 9)
    # A kvorum node syncs its disk before it answers a write. A client that waits longer finds its caches cold.
    parser.flag("--volatile", "let redis answer writes before they are on its disk")


def run(harness: Harness) -> None:
    """Start a server of each kind, and compare their clients."""
    options = harness.options
    cluster = harness.enter(Kvorum(harness.folder, nodes=1))
    rival = harness.enter(Redis(harness.folder, nodes=1, durable=not options.volatile))
    loop = harness.enter(asyncio.Runner())
    ours = kvorum.connect_async(cluster.url)
    theirs = redis.asyncio.Redis.from_url(f"redis://{rival.leader}", decode_responses=True)

    def measured(call: Callable[[], Awaitable[object]], at_once: int) -> float:
        return loop.run(cpu_us(call, max(options.calls, at_once), at_once))

    try:
        for db in (ours, theirs):
            measured(partial(db.set, "key", VALUE), 1)
        for at_once in (1, 16):
            for name, *arguments in (("get", "key"), ("set", "key", VALUE)):
                calls = {"kvorum": getattr(ours, name), "redis": getattr(theirs, name)}
                sides = {side: partial(measured, partial(call, *arguments), at_once) for side, call in calls.items()}
                title = f"{name}, {at_once} at once, µs of the client's CPU, kvorum / redis.asyncio"
                harness.ratio(title, *alternate(sides, options.rounds).values())
    finally:
        loop.run(ours.close())
        loop.run(theirs.aclose())
