"""Waits for results by a watch. Each wait has its own, so threads, greenlets and forks share nothing."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Any

from celery import exceptions

from kvorum_client import KvorumError, WatchRange
from kvorum_client._base.outage import Outage
from kvorum_client.toolkit import WATCH_RANGES_MAX, WATCH_WAIT_S, Bridge, sleep
from kvorum_idl.clock import monotonic

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator


async def pause(outage: Outage, problem: KvorumError) -> None:
    """Wait until the next try is due."""
    await sleep(outage.pause_s(problem))


def follow(bridge: Bridge, keys: Collection[bytes], deadline: float, interval_s: float) -> Iterator[list[Any]]:
    """Yield keys with their values, and then with each change, until the caller has emptied ``keys``."""
    client, everything = bridge.db.client, [WatchRange(*bridge.db.space.range("result"))]
    outage = Outage(client, "get() waits for kvorum: %s")
    watch: Any = None
    version: int | None = None

    async def read() -> tuple[list[Any], int]:  # has two seconds, so that get(timeout=0) finds a result
        tr = client.transaction(timeout_s=min(max(deadline - monotonic(), 2), WATCH_WAIT_S))
        return [*zip(keys, await tr.get_many(keys), strict=True)], await tr.get_read_version()

    async def poll() -> tuple[list[Any], int | None]:
        nonlocal watch
        ranges = everything if len(keys) > WATCH_RANGES_MAX else [WatchRange(key, key + b"\0") for key in keys]
        watch = watch or client.watch(ranges=ranges, from_version=version)
        with contextlib.suppress(TimeoutError):  # a quiet interval; the next poll takes the request over
            async with asyncio.timeout(min(interval_s, deadline - monotonic())):
                events, reached = await watch.poll(ranges, version, WATCH_WAIT_S)
                return [(event.key, event.value) for event in events if event.type == "set"], reached
        return [], version

    while keys:
        try:
            pairs, version = bridge.run(read()) if version is None else bridge.call(poll())
        except KvorumError as problem:
            if not outage.waits_out(problem):
                raise exceptions.BackendGetMetaError(str(problem)) from problem
            pairs, version = [], None  # read again, also if the history is gone
            bridge.run(pause(outage, problem))
        yield pairs
        if keys and monotonic() >= deadline:
            msg = "The operation timed out."
            raise exceptions.TimeoutError(msg)
