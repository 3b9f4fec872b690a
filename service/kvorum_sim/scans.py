"""Lets the real scan run beside the faults of an ordinary history."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final, cast

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum.core.ids import Index
    from kvorum_sim.process import Process
    from kvorum_sim.world import World

SCANS: Final = "scans"
"""In a history with this kind, all nodes scan."""

INTERVAL_S: Final = 1.5
ROUND_S: Final = 10.0
POLL_S: Final = 0.05


def has_compared(process: Process | None, after: Index) -> bool:
    """Whether a process knows of a complete round that has begun at this index, or later."""
    if process is None or process.scan is None:
        return False
    last = cast("dict[str, Any]", process.scan.status()["scan"])["last_complete"]
    return last is not None and last["index"] >= after


async def _whole_round(world: World) -> bool:
    """Wait until all voters have compared their data once more."""
    after, end = world.inspector.committed.last, world.now() + ROUND_S
    while world.now() < end:
        await asyncio.sleep(POLL_S)
        if any(has_compared(process, after) for process in world.alive):
            return True
    return False


KINDS: Final[dict[str, Callable[[World], Awaitable[bool]]]] = {SCANS: _whole_round}
