"""Cancels a task as a cancel scope of anyio does."""

from __future__ import annotations

import asyncio


async def cancel_for_good(task, pause_s=0.001):
    """Cancel it again in every turn of the loop, until it has ended. Virtual time needs a pause to go on."""
    turns = 0
    while task.cancel():
        turns += 1
        await asyncio.sleep(0 if turns < 20 else pause_s)
