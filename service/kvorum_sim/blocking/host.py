"""Connects the client's blocking path to a simulated world: its background loop, its clock and its `poll`."""

from __future__ import annotations

import asyncio
import select
from contextlib import contextmanager
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from kvorum_client._base import inline
from kvorum_client._calls import direct, witnesses
from kvorum_client._connections import line
from kvorum_client._connections.connection import look_at
from kvorum_idl.clock import monotonic
from kvorum_sim.blocking.descriptors import Poller, Selector, Socket
from kvorum_sim.blocking.threads import block, virtual_loop

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Iterator

    from kvorum_client._connections.pool import Connector


class Host:
    """Stands for the `LoopThread` of one program; see `inline.Host`."""

    spare: inline.Host | None = None

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.standby = self
        self.selector: Any = Selector()

    def lending(self, connector: Connector) -> Connector:
        """A connector whose connections can become lines."""

        async def connect(
            protocol_factory: Callable[[], asyncio.Protocol], host: str, port: int
        ) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
            _, made = await connector(lambda: Socket(self.selector, protocol_factory()), host, port)
            assert isinstance(made, Socket)
            return made, made.protocol

        return connect

    def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in this thread."""
        return inline.run(work, self)

    def call[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the loop, and wait for its result. An interrupt cancels it."""
        task = self.loop.create_task(work)
        task.add_done_callback(look_at)
        try:
            block(task)
        except asyncio.CancelledError:
            task.cancel()
            block(task)
            raise
        return task.result()


def _now() -> float:
    loop = virtual_loop()
    return monotonic() if loop is None else loop.time()


def _new_poller() -> object:
    loop = virtual_loop()
    return select.poll() if loop is None else Poller(loop)


@contextmanager
def simulated_system() -> Iterator[None]:
    """Inside the block, lines use virtual time and simulated sockets. Real clients in this process are untouched."""
    with (
        patch.object(direct, "monotonic", _now),
        patch.object(witnesses, "monotonic", _now),
        patch.object(line, "monotonic", _now),
        patch.object(line, "select", SimpleNamespace(**vars(select) | {"poll": _new_poller})),
    ):
        yield
