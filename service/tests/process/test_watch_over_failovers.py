"""
Watchers of real nodes: each gets the exact history of its ranges, while leader after leader is killed.

Each prefix has one writer, who makes one change after the other, and every write takes effect once. So the writers
themselves know the history that each watcher must have seen.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import sys
import time
from typing import TYPE_CHECKING

import pytest

from kvorum_client import KvorumClient
from tests.support.waiting import eventually
from tests.support.wire import encode, raw_connection
from tests.support.wire import watch as call_watch

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum_client import Transaction, Watch
    from tests.support.harness import Cluster

WATCHERS = 100
LEADER_KILLS = 4


Event = tuple[str, bytes, bytes | None]


class Writer:
    """Makes changes below some prefixes and notes them when they are acknowledged."""

    def __init__(self, client: KvorumClient, prefixes: list[bytes]) -> None:
        self.history: dict[bytes, list[Event]] = {prefix: [] for prefix in prefixes}
        self._client = client
        self._stop = False

    def stop(self) -> None:
        self._stop = True

    async def run(self, pause_s: float) -> None:
        """Sets, deletes, and commits of several keys, which are one version."""
        begin = time.monotonic()
        for number, prefix in enumerate(itertools.cycle(self.history)):
            if self._stop:
                return
            key, value = prefix + b"%d" % (number % 7), b"%d" % number
            if number % 11 == 10:
                await self._client.delete(key)
                events: list[Event] = [("delete", key, None)]
            elif number % 11 == 5:
                keys = [prefix + name for name in (b"x", b"y", b"z")]

                async def body(tr: Transaction, keys=keys, value=value) -> None:
                    for each in reversed(keys):
                        tr.set(each, value)

                await self._client.run(body)
                events = [("set", each, value) for each in keys]
            else:
                await self._client.set(key, value)
                events = [("set", key, value)]
            self.history[prefix] += events
            await asyncio.sleep(begin + number * pause_s - time.monotonic())


async def collect(watch: Watch, seen: list[Event]) -> None:
    """Note every event, and that versions never go back."""
    version = 0
    async with watch:
        async for event in watch:
            assert event.version >= version
            version = event.version
            seen.append((event.type, event.key, event.value))


@pytest.mark.extended(after=1)
@pytest.mark.parametrize(
    ("watched", "writer_count", "pause_s", "step"),
    [
        pytest.param(WATCHERS, 10, 1 / 30, 150, id="300 writes a second"),
        pytest.param(0, 100, 0.0, 600, id="at full speed"),
    ],
)
async def test_every_watcher_has_the_exact_history_of_its_ranges(
    make_cluster: Callable[..., Cluster], watched: int, writer_count: int, pause_s: float, step: int
) -> None:
    """One for each watched prefix, and one that sees everything. Each kill and each start follows ``step`` changes."""
    cluster = make_cluster(patient=False)
    await cluster.serve()
    prefixes = [b"%02d/" % number for number in range(WATCHERS)]
    endpoints = [node.endpoint for node in cluster.nodes]
    async with KvorumClient(endpoints, timeout_s=120.0) as client:
        seen: dict[bytes, list[Event]] = {prefix: [] for prefix in (*prefixes[:watched], b"")}
        watches = {prefix: client.watch(prefix) for prefix in seen}
        for watch in watches.values():
            await watch.__aenter__()
        watchers = [asyncio.create_task(collect(watch, seen[prefix])) for prefix, watch in watches.items()]
        writers = [Writer(client, prefixes[number::writer_count]) for number in range(writer_count)]
        writing = [asyncio.create_task(writer.run(pause_s)) for writer in writers]

        def changes() -> int:
            assert not any(each.done() for each in writing), writing
            return sum(len(events) for writer in writers for events in writer.history.values())

        async def progress() -> None:
            wanted = changes() + step
            await eventually(lambda: changes() >= wanted, "more changes", pause=0.01)

        for _ in range(LEADER_KILLS):
            await progress()
            leader = await cluster.leader()
            leader.kill()
            await progress()
            leader.start()
        for writer in writers:
            writer.stop()
        await asyncio.gather(*writing)

        history = {prefix: events for writer in writers for prefix, events in writer.history.items()}
        total = sum(map(len, history.values()))

        async def complete() -> bool:
            assert not any(watcher.done() for watcher in watchers), "a watcher has ended"
            return len(seen[b""]) >= total and all(len(seen[each]) >= len(history[each]) for each in prefixes[:watched])

        await eventually(complete, "all events have arrived")
        for watcher in watchers:
            watcher.cancel()
        await asyncio.gather(*watchers, return_exceptions=True)

    sys.stdout.write(f"{total} changes\n")
    assert total > WATCHERS * 10
    assert [prefix for prefix in prefixes[:watched] if seen[prefix] != history[prefix]] == []
    everything: dict[bytes, list[Event]] = {prefix: [] for prefix in prefixes}
    for event in seen[b""]:
        everything[event[1][:3]].append(event)
    assert everything == history


@pytest.mark.extended
async def test_watchers_that_do_not_read_cost_bounded_memory_and_disturb_nobody(
    make_cluster: Callable[..., Cluster],
) -> None:
    """Eighty clients ask for 40 MiB of history again and again, and take nothing; another one hears of each change."""
    cluster = make_cluster(nodes=1).alone()
    node = await cluster.serve()
    async with KvorumClient([node.endpoint], timeout_s=60.0) as client:
        begin = await client.get_read_version()
        for number in range(400):
            await client.set(b"large/%d" % number, bytes(100_000))
        before = node.resident_mib()
        async with contextlib.AsyncExitStack() as stack:
            for _ in range(80):
                _, writer = await stack.enter_async_context(raw_connection(node.port))
                writer.write(encode(call_watch(begin), 1) * 20)
            watch = await stack.enter_async_context(client.watch(b"small"))
            for number in range(100):
                await client.set(b"small", b"%d" % number)
                assert (await anext(watch)).value == b"%d" % number
            grown = node.resident_mib() - before

    assert grown < 250, f"{grown:.0f} MiB more"


async def test_watcher_can_keep_a_copy_through_clears_and_expiries(make_cluster: Callable[..., Cluster]) -> None:
    """A large range that is cleared is one event, a small one is a delete for each key; what ends by itself says so."""
    cluster = make_cluster(nodes=1).alone()
    node = await cluster.serve()
    async with KvorumClient([node.endpoint], timeout_s=60.0) as client, client.watch(b"w/") as watch:

        async def fill(prefix: bytes, count: int) -> None:
            async def body(tr: Transaction) -> None:
                for number in range(count):
                    tr.set(b"%s%04d" % (prefix, number), b"v")

            await client.run(body)

        async def clear(tr: Transaction) -> None:
            tr.clear_range(b"w/large/", b"w/large0")
            tr.set(b"w/large/0005", b"again")

        async def clear_few(tr: Transaction) -> None:
            tr.clear_range(b"w/small/", b"w/small0")

        await fill(b"w/large/", 1500)
        await fill(b"w/small/", 5)
        await client.run(clear)
        await client.run(clear_few)
        await client.set(b"w/short", b"1", ttl_s=1.0)
        await client.set(b"w/last", b"1")
        copy: dict[bytes, bytes | None] = {}
        events = []
        async with asyncio.timeout(60):
            async for event in watch:
                events.append(event)
                if event.type == "clear":
                    copy = {key: value for key, value in copy.items() if not event.key <= key < (event.end or b"\xff")}
                elif event.type == "delete":
                    copy.pop(event.key, None)
                else:
                    copy[event.key] = event.value
                if b"w/last" in copy and b"w/short" not in copy:
                    break
        there = {pair.key: pair.value for pair in await client.get_range(b"w/", b"w0")}

    assert copy == there == {b"w/large/0005": b"again", b"w/last": b"1"}
    assert [(b"w/large/", b"w/large0")] == [(event.key, event.end) for event in events if event.type == "clear"]
    assert 5 == sum(event.type == "delete" and not event.expired for event in events)
    assert [b"w/short"] == [event.key for event in events if event.expired]
