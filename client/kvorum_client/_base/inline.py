"""
Coroutines of the client that run in the thread of a blocking caller, without an event loop.

They never suspend: a call blocks on a `line.Line`, and whatever needs the loop is handed to its thread by `on_loop`.
They change shared state only in single steps, so a signal handler never finds or leaves it half done (DESIGN.md).
"""

from __future__ import annotations

import asyncio
import sys
import threading
from typing import TYPE_CHECKING, Any, Final, Protocol

from kvorum_idl.clock import steady

if TYPE_CHECKING:
    import selectors
    from collections.abc import AsyncIterator, Coroutine


class Host(Protocol):
    """The thread that runs the event loop of blocking callers."""

    loop: asyncio.AbstractEventLoop
    spare: Host | None
    """Makes the requests instead, if the caller is a finalizer that has interrupted the loop."""

    @property
    def standby(self) -> Host:
        """A second loop, which runs no code of the program."""
        ...

    @property
    def selector(self) -> selectors.BaseSelector | None:
        """That of the loop; None where it cannot lend sockets."""
        ...

    def call[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the loop, and wait for its result."""
        ...


class _Here(threading.local):
    host: Host | None = None
    """Set while this thread is inside `run`."""
    runs: Host | None = None
    """Set in the thread of a host's loop."""


here: Final = _Here()


def run[T](work: Coroutine[Any, Any, T], host: Host) -> T:
    """Run a coroutine to its end in this thread."""
    outer = here.host  # a signal handler or a codec may make calls too
    try:
        here.host = host
        work.send(None)
    except StopIteration as done:
        result: T = done.value
        return result
    finally:
        here.host = outer
    work.close()
    msg = f"{work!r} waits for the event loop without on_loop"
    raise AssertionError(msg)


async def on_loop[T](work: Coroutine[Any, Any, T]) -> T:
    """Await a coroutine that needs the event loop, in a recipe that may run in a blocking caller's thread."""
    host = here.host
    return await work if host is None else host.call(work)


async def next_of[T](items: AsyncIterator[T]) -> T | None:
    """
    Return the next item of an async iterator, or None at its end.

    In a blocking caller's thread, the generator is hidden from that thread's event loop, which would close it on exit.
    """
    if here.host is None:
        return await anext(items, None)
    hooks = sys.get_asyncgen_hooks()
    try:
        sys.set_asyncgen_hooks(None, None)
        return await anext(items, None)
    finally:
        sys.set_asyncgen_hooks(*hooks)


def the_loop() -> asyncio.AbstractEventLoop:
    """Return the running event loop, or the background loop if the coroutine runs in a blocking caller's thread."""
    return steady(asyncio.get_running_loop()) if here.host is None else here.host.loop
