"""
Threads that take turns with the virtual loop.

They are real threads, because the client keeps state for each thread. Only one runs at a time, and it runs until it
blocks. So a seed decides everything, and no history shows a race between two steps of a thread.
"""

from __future__ import annotations

import asyncio
import threading
from queue import SimpleQueue
from typing import TYPE_CHECKING, Any

from kvorum_client._base.interrupts import Outcome
from kvorum_sim.loop import VirtualLoop

if TYPE_CHECKING:
    from collections.abc import Callable


class _Thread(threading.Thread):
    def __init__(self, loop: VirtualLoop, function: Callable[[], object]) -> None:
        super().__init__(name="simulated", daemon=True)
        self.loop = loop
        self._function = function
        self._to_thread: SimpleQueue[asyncio.CancelledError | None] = SimpleQueue()
        self._to_loop: SimpleQueue[asyncio.Future[Any] | None] = SimpleQueue()

    def run(self) -> None:
        self._wait_for_turn()
        self._function()
        self._to_loop.put(None)

    def proceed(self, interrupt: asyncio.CancelledError | None) -> asyncio.Future[Any] | None:
        """Let the thread run until it blocks. Returns what it waits for, or None at its end."""
        self._to_thread.put(interrupt)
        awaited = self._to_loop.get()
        self.loop.move_to_this_thread()
        return awaited

    def block(self, awaited: asyncio.Future[Any]) -> None:
        self._to_loop.put(awaited)
        self._wait_for_turn()

    def _wait_for_turn(self) -> None:
        interrupt = self._to_thread.get()
        self.loop.move_to_this_thread()
        if interrupt is not None:
            raise interrupt


async def in_thread[T](function: Callable[[], T]) -> T:
    """Run a function that may `block`. A cancel is raised where the function blocks, as by a signal handler."""
    loop = asyncio.get_running_loop()
    assert isinstance(loop, VirtualLoop)
    outcome: Outcome[T] = Outcome()
    thread = _Thread(loop, lambda: outcome.settle(function))
    thread.start()
    interrupt = None
    while (awaited := thread.proceed(interrupt)) is not None:
        try:
            await asyncio.wait((awaited,))
            interrupt = None
        except asyncio.CancelledError as cancel:
            interrupt = cancel
    thread.join()
    return outcome.wait()


def block(awaited: asyncio.Future[Any]) -> None:
    """Inside `in_thread`: let the world go on until a future is done."""
    thread = threading.current_thread()
    assert isinstance(thread, _Thread), "only a function in `in_thread` may block"
    thread.block(awaited)


def virtual_loop() -> VirtualLoop | None:
    """The loop that this thread runs or takes turns with; None outside a simulation."""
    thread = threading.current_thread()
    loop = thread.loop if isinstance(thread, _Thread) else asyncio._get_running_loop()  # noqa: SLF001 - documented
    return loop if isinstance(loop, VirtualLoop) else None
