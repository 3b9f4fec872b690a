"""
Slows a client's writes down once a node has refused one for overload (docs/design.md#overload).

The writes then wait here, where they cost the cluster nothing. A program that waits for its writes only gets slower.
A program that keeps beginning more than it ends has its newest writes sent first, and its old writes fail.
"""

from __future__ import annotations

import asyncio
import math
from bisect import insort
from collections import deque
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum_client._base.retry import Backoff
from kvorum_client.errors import OverloadedError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from random import Random

    from kvorum_client._base.retry import Deadline

STEP: Final = 0.1
"""A refusal halves the number of writes that may be under way. Each write that is not refused adds this much."""

REST: Final = Backoff(first_s=0.25, longest_s=2.0)
"""The pause after a refusal, when only one write was under way."""

QUIET_S: Final = 5.0
"""
After this time without a refusal, each look doubles the limit, and the throttle ends once no write waits.

A flood ends after this time without a failed write.
"""

BUSY_S: Final = 2.0
"""How long an overloaded cluster may be silent after a refusal, or after a write that was sent alone."""

LAST_TRY_S: Final = 1.0
"""A write with less time left is not sent: its outcome would probably be unknown."""

LOOK_S: Final = 1.0
GROWTH: Final = 1.2
FLOOD_HIGHS: Final = 4
"""
A *flood* begins when so many looks have each found more open writes, and a write has waited for twice its patience.

A program with a fixed number of writes under way has only one such high.
"""

PATIENCE_SHARE: Final = 1 / 15
"""In a flood, a write fails after this share of its timeout: by default after a second."""


class _Held(NamedTuple):
    begun: float
    patience_s: float
    turn: asyncio.Future[bool]
    """Says whether the write may go."""


class Throttle:
    """One for each client."""

    def __init__(self, random: Random, on_busy: Callable[[float], None] = lambda _: None) -> None:
        """``on_busy`` is told until when a silence of the cluster is no sign of a sickness."""
        self._on_busy = on_busy
        self._random = random
        self._under_way = 0
        self.refusal: OverloadedError | None = None
        """The latest refusal, for as long as the throttle is on."""
        self._limit = math.inf
        self._held: deque[_Held] = deque()
        """By the time at which their calls began."""
        self._refused_at = self._cut_at = self._shed_at = -math.inf
        self._rests = self._highs = self._open_max = 0
        self._rest: asyncio.TimerHandle | None = None
        self._timer: asyncio.TimerHandle | None = None

    async def send(self, write: Callable[[], Awaitable[Any]], deadline: Deadline) -> Any:
        """Try a write in its turn until it is not refused."""
        while True:
            if self.refusal is None:
                self._under_way += 1
            else:
                await self._turn(deadline, self.refusal)
            sent = deadline.loop.time()
            try:
                reply = await write()
            except OverloadedError as refusal:
                self.refused(refusal, sent)
            else:
                self._rests //= 2
                self._limit += STEP
                return reply
            finally:
                self._under_way -= 1
                if self._held:
                    deadline.loop.call_soon(self._release)  # a refused write has taken its old place by then

    def refused(self, refusal: OverloadedError, sent: float) -> None:
        """A write is refused. The writes that were under way together count as one."""
        loop = asyncio.get_running_loop()
        self.refusal, self._refused_at = refusal, loop.time()
        self._on_busy(self._refused_at + BUSY_S)
        self._timer = self._timer or loop.call_later(LOOK_S, self._look)
        if sent >= self._cut_at:
            self._cut_at = self._refused_at
            self._limit = min(self._limit, self._under_way) / 2
        if self._limit < 1:
            self._limit = 1
            self._rests += 1
            self._rest = self._rest or loop.call_later(REST.pause(self._rests, self._random), self._end_rest)

    async def _turn(self, deadline: Deadline, refusal: OverloadedError) -> None:
        """Return once the write counts as under way."""
        timeout_s = deadline.at - deadline.begun
        least_s = min(LAST_TRY_S, timeout_s / 4)
        turn: asyncio.Future[bool] = deadline.loop.create_future()
        if deadline.remaining > least_s:
            insort(self._held, _Held(deadline.begun, max(LOOK_S, PATIENCE_SHARE * timeout_s), turn), key=itemgetter(0))
            self._release()
        else:
            turn.set_result(False)
        timer = deadline.loop.call_at(deadline.at - least_s, _decline, turn)
        try:
            if await turn:
                if self._under_way == 1:
                    self._on_busy(deadline.loop.time() + BUSY_S)
                return
        except asyncio.CancelledError:
            if not turn.cancelled() and turn.result():
                self._under_way -= 1
                self._release()
            raise
        finally:
            timer.cancel()
        raise OverloadedError(str(refusal), code=refusal.code, endpoint=refusal.endpoint)

    def _release(self) -> None:
        """Let as many writes go as the limit allows."""
        held = self._held
        while held and self._rest is None and self._under_way + 1 <= self._limit:
            turn = (held.pop() if self._is_flood(held[0].turn.get_loop().time()) else held.popleft()).turn
            if not turn.done():
                self._under_way += 1
                turn.set_result(True)

    def _end_rest(self) -> None:
        self._rest = None
        self._release()

    def _look(self) -> None:
        """End the throttle, or see whether the program begins more writes than it ends."""
        loop = asyncio.get_running_loop()
        now = loop.time()
        if now - self._refused_at >= QUIET_S:
            self._limit *= 2
            self._release()
            if not self._held:
                self.end()
                return
        self._timer = loop.call_later(LOOK_S, self._look)
        self._held = deque(held for held in self._held if not held.turn.done())
        self._note_growth(len(self._held) + self._under_way)
        # One of a thousand programs grows slowly. Its rests show instead how crowded the cluster is.
        is_growing = self._highs > 1 and self._highs + self._rests >= FLOOD_HIGHS
        if self._is_flood(now) or (is_growing and self._stale(now, 2)):
            for held in self._stale(now, 1):
                self._shed_at = now
                _decline(held.turn)

    def _note_growth(self, open_count: int) -> None:
        if not self._held and not self._rests:
            self._highs = self._open_max = 0
        elif open_count > GROWTH * self._open_max:
            self._highs += 1
            self._open_max = open_count

    def _is_flood(self, now: float) -> bool:
        return now - self._shed_at < QUIET_S

    def _stale(self, now: float, times: int) -> list[_Held]:
        return [held for held in self._held if now - held.begun > times * held.patience_s]

    def end(self) -> None:
        """Let all writes go."""
        for timer in (self._timer, self._rest):
            if timer is not None:
                timer.cancel()
        self.refusal = self._timer = self._rest = None
        self._limit = math.inf
        self._rests = self._highs = self._open_max = 0
        self._release()


def _decline(turn: asyncio.Future[bool]) -> None:
    if not turn.done():
        turn.set_result(False)
