"""Waiting for a state: `eventually` on an event loop, `until` elsewhere."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import time
from http.client import HTTPException

PATIENCE_S = 120.0
"""
How long anything that must happen is waited for.

It only ends what hangs: on a busy machine, or one whose disk answers late, everything may take many times as long.
"""
NO_ANSWER = (OSError, HTTPException)
"""What a condition may raise while the process that it asks is not there."""


def _pauses(what, seconds, longest, clock):
    """Pauses that grow with the wait: a short wait ends soon, and a long one costs little. Fails when time is up."""
    began = clock()
    while True:
        waited = clock() - began
        assert waited < seconds, f"not within {seconds} s: {what}"
        yield min(longest, 0.005 + waited / 3)


def until(condition, what="the condition holds", seconds=PATIENCE_S, pause=0.1):
    """Block until a function returns something true, and return that."""
    pauses = _pauses(what, seconds, pause, time.monotonic)
    while True:
        with contextlib.suppress(*NO_ANSWER):
            if found := condition():
                return found
        time.sleep(next(pauses))


async def eventually(condition, what="the condition holds", seconds=PATIENCE_S, pause=0.1):
    """Wait until a function, plain or async, returns something true, and return that."""
    pauses = _pauses(what, seconds, pause, asyncio.get_running_loop().time)
    while True:
        with contextlib.suppress(*NO_ANSWER):
            found = condition()
            if found := await found if inspect.isawaitable(found) else found:
                return found
        await asyncio.sleep(next(pauses))
