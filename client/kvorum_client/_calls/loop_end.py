"""Closes the connections of a client that outlives its event loop. Python would warn of each."""

from __future__ import annotations

import asyncio
import contextlib
import os
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable

    from kvorum_client._monitor.leader import LeaderTracker

_NAME: Final = "kvorum client hangs up"


def at_loop_end(work: Callable[[], Awaitable[None]]) -> Callable[[], None]:
    """Have `asyncio.run` await this, as it closes all async generators last. Gives what withdraws the work."""

    async def wait(process: int) -> AsyncGenerator[None]:
        try:
            yield
        except GeneratorExit:
            if process == os.getpid():
                await _other_generators()
                await work()

    def step() -> None:
        with contextlib.suppress(StopIteration, StopAsyncIteration):
            if not waiting.ag_running:
                anext(waiting).send(None)

    waiting: Any = wait(os.getpid())
    step()
    return step


async def _other_generators() -> None:
    """Wait for the program's async generators, which the loop closes at the same time. They may still make calls."""
    if own := asyncio.current_task():
        own.set_name(_NAME)
    await asyncio.sleep(0)
    closing = [task for task in asyncio.all_tasks() if type(task.get_coro()).__name__ == "async_generator_athrow"]
    if others := [task for task in closing if task.get_name() != _NAME]:
        await asyncio.wait(others)


def close_sockets(nodes: LeaderTracker) -> None:
    """For a loop that was closed without that step. No public call of asyncio closes a transport then."""
    for connection in [each for pool in nodes.pools.values() for each in pool.all_connections]:
        transport: Any = connection._transport  # noqa: SLF001 - of this package
        plain = getattr(getattr(transport, "_ssl_protocol", None), "_transport", transport)
        with contextlib.suppress(RuntimeError):  # the loop is closed
            transport.abort()
        if getattr(plain, "_sock", None) is not None:
            plain._sock.close()  # noqa: SLF001
            plain._sock = None  # noqa: SLF001
