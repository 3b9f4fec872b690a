"""Waits for a clean-up although the waiter is cancelled. Under anyio, that happens again at every await."""

from __future__ import annotations

import asyncio
import math
from typing import Any, Final

GRACE_S: Final = 0.5
"""How long a clean-up may delay a cancellation. After that it goes on in the background."""


async def see_through(work: asyncio.Future[Any], within_s: float = math.inf) -> None:
    """Wait until the work has ended, for at most so long. A cancelled program may close its database or loop next."""
    clock, cancel = work.get_loop().time, None
    end = clock() + within_s
    while not work.done() and clock() < end:
        try:
            await asyncio.wait((work,), timeout=None if end == math.inf else end - clock())
        except asyncio.CancelledError as problem:
            cancel, end = problem, min(end, clock() + GRACE_S)
    if cancel is not None:
        raise cancel


async def finish[T](work: asyncio.Future[T]) -> T:
    """The same without a limit, for the result."""
    await see_through(work)
    return work.result()
