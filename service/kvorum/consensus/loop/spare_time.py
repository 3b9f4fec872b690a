"""Gives background work the time in which the node has nothing else to do."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

QUIET_S: Final = 0.002
"""Other work must have rested for so long before the steps go on."""


class SpareTime:
    """Takes one step in each turn of the loop, until other work comes."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, step: Callable[[], bool], other_work: Callable[[], object]
    ) -> None:
        """
        Begin idle.

        Args:
            loop: Where the steps run.
            step: Works for about a millisecond; returns False if the work cannot go on.
            other_work: Returns something that changes with each request.
        """
        self._loop = loop
        self._step = step
        self._other_work = other_work
        self._seen: object = None
        self._is_running = False

    def use(self) -> None:
        """Begin with the steps, unless they run already."""
        if not self._is_running:
            self._is_running, self._seen = True, self._other_work()
            self._loop.call_later(QUIET_S, self._turn)

    def _turn(self) -> None:
        before, self._seen = self._seen, self._other_work()
        if self._seen != before:
            self._loop.call_later(QUIET_S, self._turn)
        elif self._step():
            self._loop.call_soon(self._turn)
        else:
            self._is_running = False
