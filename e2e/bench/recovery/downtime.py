"""All nodes start after a downtime in which many keys have run out: how soon are they ready, and do they serve then?"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from http.client import HTTPException
from typing import Final

from bench.clusters import STOP_S_MAX, BenchError, Kvorum
from bench.runner import Harness
from bench.verdicts import Verdict, at_most
from kvorum.testing import stop_all
from kvorum_client import KvorumClient, OutcomeUnknownError, UnavailableError

BATCH: Final = 2000
PATIENCE_S: Final = 600.0
ASK_EVERY_S: Final = 0.1
CALL_S_MAX: Final = 2.0
LAG_S_MAX: Final = 0.5
"""How much later than readiness the first answers may be seen: the calls need time, too."""


def _key(number: int) -> bytes:
    return b"expiring/%012d" % number


def fill(cluster: Kvorum, keys: int, value: bytes) -> tuple[float, float]:
    """Write keys that run out soon after the last is written; returns the moments between which they do."""
    began = time.monotonic()
    cluster.fill(range(keys // 20), lambda number: (b"lasting/%012d" % number, value), BATCH, ttl_s=86_400)
    earliest = latest = time.monotonic() + 30 * (time.monotonic() - began) + 5  # 1.5 times what the trial predicts
    for first in range(0, keys, 10 * BATCH):
        numbers, ttl_s = range(first, min(first + 10 * BATCH, keys)), max(1.0, earliest - time.monotonic())
        cluster.fill(numbers, lambda number: (_key(number), value), BATCH, ttl_s=ttl_s)
        latest = max(latest, time.monotonic() + ttl_s)
    return earliest, latest


async def first_answers(cluster: Kvorum, key: bytes) -> tuple[dict[str, float], bytes | None]:
    """Start the nodes; the seconds until one is ready, a read is served and a write is, and what the read found."""
    began = time.monotonic()
    for node in cluster.nodes:
        node.start()

    def ready() -> bool:
        for node in cluster.nodes:
            with suppress(OSError, HTTPException):
                if node.ready():
                    return True
        return False

    async def until_ready() -> float:
        await asyncio.to_thread(cluster.wait, ready, "ready node", PATIENCE_S)
        return time.monotonic() - began

    async def until_served(call: Callable[[KvorumClient], Awaitable[bytes | None]]) -> tuple[float, bytes | None]:
        # New clients, and their calls overlap: one that has failed pauses longer and longer.
        answers = []

        async def ask() -> None:
            with suppress(UnavailableError, OutcomeUnknownError):
                async with KvorumClient(cluster.endpoints, timeout_s=CALL_S_MAX) as client:
                    found = await call(client)
                    answers.append((time.monotonic() - began, found))

        async with asyncio.TaskGroup() as calls:
            while not answers and time.monotonic() < began + PATIENCE_S:
                calls.create_task(ask())
                await asyncio.sleep(ASK_EVERY_S)
        if not answers:
            raise BenchError(f"the cluster does not serve {PATIENCE_S:.0f} s after its start")
        return answers[0]

    ready_s, (read_s, found), (write_s, _) = await asyncio.gather(
        until_ready(), until_served(lambda client: client.get(key)), until_served(lambda client: client.set(b"k", b"v"))
    )
    return {"ready_s": ready_s, "read_s": read_s, "write_s": write_s}, found


def judge(seconds: dict[str, float], found: bytes | None, limit_s: float) -> list[Verdict]:
    """It serves in time, not later than it says so, and without the keys that have run out."""
    served_s = max(seconds["read_s"], seconds["write_s"])
    return [
        at_most("after downtime, seconds until a read and a write are served", served_s, limit_s),
        at_most(
            "after downtime, seconds of being ready without serving", max(0, served_s - seconds["ready_s"]), LAG_S_MAX
        ),
        Verdict("a key that has run out is not served", found is None, "gone" if found is None else "it was served"),
    ]


def measure(harness: Harness) -> None:
    """Fill, stop all nodes, wait until the keys have run out, and start."""
    options, cluster = harness.options, harness.enter(Kvorum(harness.folder))
    began = time.monotonic()
    earliest, latest = fill(cluster, options.keys, b"v" * options.value_bytes)
    stop_all(cluster.nodes, STOP_S_MAX)
    if (left_s := earliest - time.monotonic()) < 0:
        raise BenchError("keys ran out before the nodes had stopped: the writes became much slower")
    print(f"{options.keys:,} keys written in {time.monotonic() - began:.0f} s; they end in {left_s:.0f} s", flush=True)
    time.sleep(latest + 2 - time.monotonic())
    seconds, found = asyncio.run(first_answers(cluster, _key(options.keys - 1)))
    print("ready after {ready_s:.2f} s, a read after {read_s:.2f} s, a write after {write_s:.2f} s".format(**seconds))
    harness.figures["downtime"] = seconds
    harness.verdicts += judge(seconds, found, options.limit)
