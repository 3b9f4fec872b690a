"""
CPU time of the client for one get and one set: `kvorum.connect_async` beside `redis.asyncio`, in alternation.

Servers run in processes of their own and are not counted. It needs `redis-server` on PATH (Debian: apt install
redis-server) and the Python package: `.venv/bin/pip install redis`.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import importlib.util
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from clusters import Kvorum

import kvorum
from kvorum.testing import find_free_ports

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

VALUE: Final = "v" * 100
START_S_MAX: Final = 30.0


@contextlib.contextmanager
def redis_server(folder: Path, *, durable: bool) -> Iterator[int]:
    """Run a redis-server; gives its port."""
    (port,) = find_free_ports(1)
    command = ["redis-server", "--port", str(port), "--dir", str(folder), "--save", ""]
    # A kvorum node syncs its disk before it answers a write. A client that waits longer finds its caches cold.
    command += ["--appendonly", "yes", "--appendfsync", "always"] if durable else []
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL)
    try:
        yield port
    finally:
        process.terminate()
        process.wait()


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


async def compare(endpoint: str, redis_port: int, *, calls: int, rounds: int) -> None:
    """Print a line for each kind of call."""
    import redis.asyncio  # noqa: PLC0415 - main says what to do without it

    async with kvorum.connect_async(f"kvorum://{endpoint}/bench") as ours, contextlib.AsyncExitStack() as stack:
        theirs: Any = redis.asyncio.Redis(port=redis_port, decode_responses=True)
        stack.push_async_callback(theirs.aclose)
        await _until_it_answers(theirs.ping)
        await asyncio.gather(ours.set("key", VALUE), theirs.set("key", VALUE))
        print(f"CPU time of the client per call in µs, medians of {rounds} rounds of {calls:,} calls")
        print("| call | at once | kvorum | redis.asyncio | kvorum / redis |\n|---|---|---|---|---|")
        for at_once in (1, 16):
            for name, our, their in (
                ("get", lambda: ours.get("key"), lambda: theirs.get("key")),
                ("set", lambda: ours.set("key", VALUE), lambda: theirs.set("key", VALUE)),
            ):
                pairs = [
                    (await cpu_us(our, calls, at_once), await cpu_us(their, calls, at_once)) for _ in range(rounds)
                ]
                left, right = (statistics.median(each) for each in zip(*pairs, strict=True))
                ratio = statistics.median(one / other for one, other in pairs)
                print(f"| {name} | {at_once} | {left:.0f} | {right:.0f} | {ratio:.2f} |", flush=True)


async def _until_it_answers(ping: Callable[[], Awaitable[object]]) -> None:
    import redis.exceptions  # noqa: PLC0415 - as above

    deadline = time.monotonic() + START_S_MAX
    while True:
        try:
            await ping()
        except (OSError, redis.exceptions.ConnectionError):
            if time.monotonic() > deadline:
                raise
            await asyncio.sleep(0.1)
        else:
            return


def main() -> int:
    """Start both servers and compare; 1 if something is missing."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--calls", type=int, default=2000, help="in each round (default %(default)s)")
    parser.add_argument("--rounds", type=int, default=9, help="alternations (default %(default)s)")
    parser.add_argument("--volatile", action="store_true", help="let redis answer writes before they are on its disk")
    options = parser.parse_args()
    if shutil.which("redis-server") is None or importlib.util.find_spec("redis") is None:
        print("this needs redis: apt install redis-server, and .venv/bin/pip install redis", file=sys.stderr)
        return 1
    with (
        tempfile.TemporaryDirectory(prefix="kvorum-client-cpu-") as folder,
        Kvorum(Path(folder), nodes=1) as cluster,
        redis_server(Path(folder), durable=not options.volatile) as port,
    ):
        asyncio.run(compare(cluster.endpoints[0], port, calls=options.calls, rounds=options.rounds))
    return 0


if __name__ == "__main__":
    sys.exit(main())
