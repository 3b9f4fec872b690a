"""Cancels a task as a cancel scope of anyio does."""

from __future__ import annotations

import asyncio


async def cancel_for_good(task, pause_s=1e-6):
    """Cancel it again at every await, until it has ended. Virtual time needs a pause to go on."""
    while task.cancel():
        await asyncio.sleep(pause_s)
        pause_s = min(2 * pause_s, 0.001)
