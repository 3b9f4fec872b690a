"""
Streams of the simulated network: what `PeerLinks.fetch` returns. The maker sends a stream, the taker receives it.

The maker runs in its own task, a few items ahead. A cut of the network delays items; a broken connection loses them. A
connection breaks when one of the processes ends, when a fault breaks it, or when the taker waits too long.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from typing import TYPE_CHECKING, Final, Protocol

from kvorum.core.errors import RemoteError

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator

    from kvorum.core.ids import Incarnation, NodeId
    from kvorum.core.ports import PeerHandler
    from kvorum_sim.wire import Wire

ITEMS_AHEAD: Final = 2
"""How many items are made ahead, as the socket buffers of a real stream allow."""
IDLE_S: Final = 15.0
"""How long the taker waits for an item, as `peers.limits.STREAM_IDLE_S`."""
TICK_S: Final = 0.1


class StreamEnd(Protocol):
    """A process that sends or receives streams (`network.SimulatedLinks`)."""

    node_id: NodeId
    handler: PeerHandler


class SimulatedStream:
    """One connection with one stream."""

    def __init__(self, network: Wire, taker: StreamEnd, maker: StreamEnd) -> None:
        self.taker = taker
        self.maker = maker
        self._network = network
        self._items: deque[tuple[float, bytes]] = deque()
        self._last_due = 0.0
        self._end: tuple[float, str] | None = None
        self._broken = ""
        self._changed = asyncio.Event()
        self._making: asyncio.Task[None] | None = None

    def break_off(self, reason: str) -> None:
        """Break the connection; items under way are lost."""
        if not self._broken:
            self._broken = reason
            self._items.clear()
            if self._making is not None:
                self._making.cancel()
            self._changed.set()

    async def items(self, incarnation: Incarnation, request: bytes) -> AsyncGenerator[bytes]:
        """
        Receive what the maker sends.

        Raises:
            RemoteError: The maker failed, or the connection broke.
        """
        maker, network = self.maker, self._network
        self._making = network.loop.create_task(self._make(incarnation, request))
        self._making.add_done_callback(self._made)
        try:
            while True:
                item = await self._next()
                if item is None:
                    return
                network.frames_delivered += 1
                yield item
        finally:
            self.break_off(f"node {self.taker.node_id} closed the stream from node {maker.node_id}")

    async def _next(self) -> bytes | None:
        """The next item, once it has arrived; None at the end."""
        network, loop = self._network, self._network.loop
        patience = loop.time() + IDLE_S
        while True:
            now = loop.time()
            if self._broken:
                self._fail(self._broken)
            due = self._items[0][0] if self._items else self._end[0] if self._end is not None else None
            held = network.is_cut(self.maker.node_id, self.taker.node_id)
            if due is not None and due <= now and not held:
                if self._items:
                    self._changed.set()
                    return self._items.popleft()[1]
                assert self._end is not None
                if self._end[1]:
                    self._fail(self._end[1])
                return None
            if now >= patience:
                self._fail("it is silent")
            # If a cut holds the item back, look again soon.
            wake = patience if due is None else due if due > now else now + TICK_S
            self._changed.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(min(wake, patience)):
                    await self._changed.wait()

    async def _make(self, incarnation: Incarnation, request: bytes) -> None:
        """Make and send items; runs at the maker."""
        network = self._network
        reason = ""
        items: AsyncIterator[bytes] | None = None
        try:
            items = self.maker.handler.serve_stream(self.taker.node_id, incarnation, request)
            async for item in items:
                due = network.loop.time() + network.delay() + len(item) / network.bytes_per_s
                self._last_due = max(self._last_due, due)
                self._items.append((self._last_due, item))
                self._changed.set()
                while len(self._items) >= ITEMS_AHEAD:
                    self._changed.clear()
                    await self._changed.wait()
        except RemoteError as error:
            reason = str(error) or "the stream cannot be made"
        finally:
            close = getattr(items, "aclose", None)
            if close is not None:
                await close()
        self._end = (max(self._last_due, network.loop.time() + network.delay()), reason)
        self._changed.set()

    def _made(self, task: asyncio.Task[None]) -> None:
        """If the maker failed with an unexpected error, report it and break the connection."""
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self.break_off("connection reset by the peer")
            self._network.loop.call_exception_handler(
                {"message": f"the stream from node {self.maker.node_id} failed", "exception": error, "task": task}
            )

    def _fail(self, reason: str) -> None:
        msg = f"stream from node {self.maker.node_id}: {reason}"
        raise RemoteError(msg)
