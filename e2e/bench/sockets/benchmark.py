"""
A message to 1,000 websockets on two replicas: Channels on three nodes of kvorum, beside channels-redis.

Redis has two replicas and syncs every write. Each side has two uvicorn processes. One socket says something to the
group of all; the time runs until the last socket has it. Rounds alternate. Needs `redis-server` on PATH.
"""

import asyncio
import json
import resource
import statistics
import sys
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any, Final

from bench import guards
from bench.clusters import BenchError, Kvorum, Redis
from bench.runner import Harness, Parser, alternate
from kvorum.testing import Process, find_free_ports, stop_all

WAIT_S: Final = 60


def replicas(stack: ExitStack, folder: Path, backend: str, config: dict[str, Any]) -> list[int]:
    """Start two servers of the site, and return their ports."""
    ports, servers = find_free_ports(2), list[Process]()
    stack.callback(stop_all, servers)
    for port in ports:
        flags = ["--app-dir", str(Path(__file__).parents[2]), "--port", str(port), "--lifespan", "off"]
        flags += ["--log-level", "warning", "--ws-ping-interval", "3600", "bench.sockets.site:application"]
        servers.append(server := Process([sys.executable, "-m", "uvicorn"], flags, folder / f"site{port}.out"))
        server.environment["LAYER"] = json.dumps({"BACKEND": backend, "CONFIG": config})
        server.start()
    return list(ports)


async def crowd(ports: list[int], count: int) -> list[Any]:
    """Open sockets, at each port in turn."""
    from websockets.asyncio.client import connect  # type: ignore[import-not-found,unused-ignore]  # noqa: PLC0415

    async def socket(port: int) -> Any:
        while True:
            try:
                async with gate:
                    return await connect(f"ws://127.0.0.1:{port}/", **options)
            except ConnectionRefusedError:  # the server starts
                await asyncio.sleep(0.5)

    options: dict[str, Any] = dict.fromkeys(("open_timeout", "ping_interval", "compression", "proxy"))
    gate = asyncio.Semaphore(20)
    async with asyncio.timeout(WAIT_S):
        return await asyncio.gather(*(socket(ports[number % len(ports)]) for number in range(count)))


async def one_round(sockets: list[Any], messages: int) -> float:
    """The median milliseconds until the last socket has a message."""
    times = []
    for number in range(messages):
        hearing = asyncio.gather(*(socket.recv() for socket in sockets))
        await asyncio.sleep(0.05)
        text, began = f"{number:0100}", time.monotonic()
        await sockets[number].send(text)
        heard = await asyncio.wait_for(hearing, WAIT_S)
        times.append(1000 * (time.monotonic() - began))
        if {*heard} != {text}:
            raise BenchError("a socket got a wrong message")
    return statistics.median(times)


def add_options(parser: Parser) -> None:
    """The numbers of sockets, messages and rounds."""
    parser.number("--sockets", 1000, "of a side")
    parser.number("--messages", 8, "of a round")
    parser.number("--rounds", 5)


def run(harness: Harness) -> None:
    """Measure and judge."""
    options, folder, stack = harness.options, harness.folder, harness.enter(ExitStack())
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    cluster, redis = stack.enter_context(Kvorum(folder)), stack.enter_context(Redis(folder))
    loop = stack.enter_context(asyncio.Runner())
    host = {"address": f"redis://{redis.leader}", "socket_timeout": None}  # the default ends a layer that is idle
    ports = {
        "kvorum": replicas(stack, folder, "kvorum_client.backends.channels.KvorumChannelLayer", {"url": cluster.url}),
        "Redis": replicas(stack, folder, "channels_redis.core.RedisChannelLayer", {"hosts": [host]}),
    }
    crowds = {name: loop.run(crowd(each, options.sockets)) for name, each in ports.items()}

    def timed(name: str, messages: int) -> float:
        return loop.run(one_round(crowds[name], min(messages, options.sockets)))

    for name in crowds:
        timed(name, 2)
    ours, theirs = alternate({name: partial(timed, name, options.messages) for name in crowds}, options.rounds).values()
    for sockets in crowds.values():
        for socket in sockets:
            socket.transport.abort()
    ratio = harness.ratio("ms until the last socket has a message", ours, theirs)
    harness.verdicts.append(guards.SOCKETS_TIME.judge("time of a message to all sockets / channels-redis", ratio))
