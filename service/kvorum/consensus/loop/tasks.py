"""Tasks beside everything else, for the few things that wait for a peer or a disk."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Coroutine


def create_task(loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
    """Run something as long as this process lives; what it raises ends the process."""

    def ended(task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            loop.call_exception_handler({"message": "a task of the consensus failed", "exception": error})

    task = loop.create_task(work)
    task.add_done_callback(ended)
    return task
