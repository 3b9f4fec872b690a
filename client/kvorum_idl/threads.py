"""
Runs a blocking call that looks a name up, in a daemon thread of its own.

A lookup can hang for many seconds, and cannot be interrupted. In a pool of threads, it would hold up the other work of
the pool, and the end of the process.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable


def _start_thread(function: Callable[[], None]) -> None:
    try:
        threading.Thread(target=function, name="kvorum lookup", daemon=True).start()
    except RuntimeError:  # since Python 3.12, a program that ends may not start threads
        function()


async def in_own_thread[T](call: Callable[[], T], start: Callable[[Callable[[], None]], None] = _start_thread) -> T:
    """What a blocking function returns or raises, in a thread that ``start`` makes for it."""
    loop = asyncio.get_running_loop()
    found: asyncio.Future[T] = loop.create_future()

    def tell(settle: Callable[[Any], None], outcome: object) -> None:
        if not found.done():
            settle(outcome)

    def run() -> None:
        with contextlib.suppress(RuntimeError):  # the loop was closed meanwhile
            try:
                result = call()
            except Exception as problem:  # noqa: BLE001 - belongs to whoever waits
                loop.call_soon_threadsafe(tell, found.set_exception, problem)
            else:
                loop.call_soon_threadsafe(tell, found.set_result, result)

    start(run)
    return await found
