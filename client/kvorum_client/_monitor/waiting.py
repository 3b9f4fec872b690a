"""Tells the application early that its calls are waiting, and why: one task per client, and only where it is wanted."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, Self

from kvorum_client._base.times import QUESTION_S

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from types import TracebackType

    from kvorum_client._nodes.survey import Survey

NOTICE_S: Final = QUESTION_S
"""Time without a successful call after which the nodes are asked what is wrong."""


class Waiting:
    """
    Counts the calls under way, each as a ``with`` block, and watches whether any of them succeeds.

    Args:
        look: Asks all nodes.
        tell: Given the fault that keeps the calls waiting, and each other one that follows it.
    """

    def __init__(self, look: Callable[[], Awaitable[Survey | None]], tell: Callable[[str], None]) -> None:
        self._look = look
        self._tell = tell
        self._open = 0
        self._moves = 0
        """Times that a call succeeded, or that nobody waited any more."""
        self._watch: asyncio.Task[None] | None = None

    def __enter__(self) -> Self:
        self._open += 1
        if self._watch is None or self._watch.done():
            self._watch = asyncio.create_task(self._watch_calls(), name="kvorum client waiting")
        return self

    def __exit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._open -= 1
        self._moves += kind is None or not self._open

    async def _watch_calls(self) -> None:
        told: str | None = None
        while self._open:
            moves = self._moves
            await asyncio.sleep(NOTICE_S)
            survey = await self._look() if moves == self._moves else None
            if moves != self._moves:
                told = None
            elif survey is not None and survey.fault not in {None, told}:
                # A look that shows no fault ends none: nodes may have been too slow for it.
                told = survey.fault
                self._tell(told)

    def abort(self) -> list[asyncio.Task[None]]:
        """End the watch; gives the task that is still to end."""
        return [self._watch] if self._watch is not None and self._watch.cancel() else []
