"""What the console keeps for its visitors between their requests: clients, with their tokens and connections."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.console.source import Visitor

IDLE_S: Final = 20.0
"""A page waits no longer for an answer. While it can be seen, it asks every few seconds."""


class _Closable(Protocol):
    async def close(self) -> None: ...


class Kept[T: _Closable]:
    """One thing for each visitor who has asked within `IDLE_S`. Beyond ``most``, the least recently used ends."""

    def __init__(self, make: Callable[[Visitor], T], most: int) -> None:
        self._make, self._most = make, most
        self.things: dict[Visitor, T] = {}
        self._timers: dict[Visitor, asyncio.TimerHandle] = {}
        self._closing: set[asyncio.Task[None]] = set()

    def use(self, visitor: Visitor) -> T:
        """The visitor's thing; a new one if none is kept."""
        if visitor in self.things:
            self._timers.pop(visitor).cancel()
        else:
            self.things[visitor] = self._make(visitor)
        self._timers[visitor] = asyncio.get_running_loop().call_later(IDLE_S, self.end, visitor)
        if len(self._timers) > self._most:
            self.end(next(iter(self._timers)))
        return self.things[visitor]

    def end(self, visitor: Visitor) -> None:
        """Forget the visitor, and begin to close the visitor's thing."""
        if visitor in self.things:
            self._timers.pop(visitor).cancel()
            closing = asyncio.create_task(self.things.pop(visitor).close())
            self._closing.add(closing)
            closing.add_done_callback(self._closing.discard)

    async def close(self) -> None:
        """Close all things."""
        for visitor in list(self.things):
            self.end(visitor)
        await asyncio.gather(*self._closing)
