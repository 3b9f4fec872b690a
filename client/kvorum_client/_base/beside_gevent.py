"""
An event loop beside the greenlets of gevent.

Where gevent has patched the standard library, a thread is a greenlet, and so is whatever asyncio would wait with. The
loop needs a real thread and the real functions, and a greenlet that waits for it must let the others run.
"""

from __future__ import annotations

import asyncio
import sys
from importlib import import_module
from typing import TYPE_CHECKING, Any

from kvorum_client._base.interrupts import SIGNAL_S
from kvorum_idl.clock import monotonic
from kvorum_idl.threads import in_own_thread

if TYPE_CHECKING:
    import selectors
    from collections.abc import Callable, Coroutine


def is_patched() -> bool:
    """Whether threads are greenlets in this process."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def _original(module: str, name: str) -> Any:
    """A function of the standard library as it was before gevent patched it."""
    return sys.modules["gevent.monkey"].get_original(module, name)


def start_thread(function: Callable[[], None]) -> None:
    """Run a function in a thread of the system."""
    _original("_thread", "start_new_thread")(function, ())


def real_selector() -> selectors.BaseSelector:
    """A selector of the system."""
    kind: type[selectors.BaseSelector] = _original("selectors", "DefaultSelector")
    return kind()


class RealLoop(asyncio.SelectorEventLoop):
    """An event loop that waits with the system's functions, whether gevent patches them before its start or later."""

    time = staticmethod(monotonic)  # blocking callers compare its times with that clock

    async def getaddrinfo(self, host: Any, port: Any, **options: int) -> Any:
        """Look a name up in a real thread; asyncio would take one of its pool, which is a greenlet."""
        if not is_patched():
            return await super().getaddrinfo(host, port, **options)
        return await in_own_thread(lambda: _original("socket", "getaddrinfo")(host, port, **options), start_thread)


def wait_for[T](loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine on the loop of another thread; only the greenlet that called waits."""
    gevent = import_module("gevent")
    hub = gevent.get_hub()
    ended, told = hub.loop.async_(), import_module("gevent.event").Event()
    ended.start(told.set)  # before anybody can send to it, or it would miss that
    tasks: list[asyncio.Task[T]] = []

    def begin() -> None:
        task = loop.create_task(work)
        task.add_done_callback(lambda _: ended.send())
        tasks.append(task)

    def give_up() -> None:
        tasks[0].cancel()

    loop.call_soon_threadsafe(begin)
    try:
        with hub.loop.timer(SIGNAL_S, SIGNAL_S) as waker:  # a timeout of the wait could outlive a handler's exception
            if gevent.getcurrent() is hub.parent:
                waker.start(lambda: None)
            told.wait()
    except BaseException:
        loop.call_soon_threadsafe(give_up)
        raise  # and leave `ended` open: the task still sends to it
    ended.close()
    return tasks.pop().result()  # not kept: the traceback of its error leads back here
