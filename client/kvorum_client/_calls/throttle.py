"""
Slows a client's writes down once a node has refused one for overload (kvorum/thrift/DESIGN.md).

The writes then wait here, where they cost the cluster nothing. A write fails when its time is over. Only a flood of
writers that come and go is *shed*: its old writes fail early. A pool of workers that still starts is not shed.

Writes go oldest first, except that a write goes to the front if more writes are open than ever before. So in a program
with at most N open writes, no write waits for more than N others. A flood suspends that order.
"""

from __future__ import annotations

import asyncio
import heapq
import math
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum_client._base.times import EXCUSE_S, Backoff
from kvorum_client._calls._writers import Writers, current_writer
from kvorum_client.errors import OverloadedError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from random import Random

    from kvorum_client._base.retry import Deadline

STEP: Final = 0.1
"""A refusal halves the number of writes that may be under way. Each write that is not refused adds this much."""

REST: Final = Backoff(first_s=0.25, longest_s=2.0)
"""The pause after a refusal, when only one write was under way."""

REVIEW_S: Final = 1.0
"""How often the throttle reviews its limit and its waiting writes."""

QUIET_S: Final = 5.0
"""After this time without a refusal, each review doubles the limit, and the throttle ends once no write waits."""

LAST_TRY_S: Final = 1.0
"""A write with less time left is not sent: its outcome would probably be unknown."""

GROWTH: Final = 1.1
GROWTH_SHARE: Final = 1 / 8
NOISE: Final = 5
LATE_SHARE: Final = 1 / 3
"""
In a *flood* the newest writes go first. It lasts while the open writes keep growing, and one of them is late.

They must grow by `GROWTH` within `GROWTH_SHARE` of the timeout. A write is late after `LATE_SHARE` of the timeout.
"""

FLOOD_TIMEOUTS: Final = 4
"""
A flood lasts for so many timeouts if a write runs out of time just after a growth, since failures hide further growth.
Shedding lasts at most as long, for the same reason.

Then the old writes get their turn again. A fixed pool of workers does not grow, and so begins no other flood.
"""

PATIENCE_SHARE: Final = 1 / 15
"""In a flood, a write is set aside after this share of its timeout. Sending it later would prolong the overload."""

RISES: Final = 4
SHED_SHARE: Final = 0.4
"""
Shedding begins at a growth, however slow, if a write has waited for `SHED_SHARE` of its timeout.

`RISES` reviews must each have seen a growth before, since a batch grows in one step.
"""


class _Held(NamedTuple):
    place: tuple[float, ...]
    deadline: Deadline
    turn: asyncio.Future[bool]
    """Says whether the write may go."""


class Throttle:
    """One for each client."""

    def __init__(self, random: Random, on_busy: Callable[[float], None] = lambda _: None) -> None:
        """``on_busy`` is told until when a silence of the cluster is no sign of a sickness."""
        self._on_busy = on_busy
        self._random = random
        self._under_way = self._waiting = 0
        self._sending: set[Deadline] = set()
        """The writes that are under way and have begun."""
        self.refusal: OverloadedError | None = None
        """The latest refusal, for as long as the throttle is on."""
        self._limit = math.inf
        self._held: list[_Held] = []
        """A heap."""
        self._aside: list[_Held] = []
        self._last_number = 0
        self._refused_at = self._cut_at = self._grown_at = self._flood_until = -math.inf
        self._rests = self._open_max = self._grown_to = self._rises = 0
        self._writers, self._shed_at = Writers(), -math.inf
        self._rest: asyncio.TimerHandle | None = None
        self._timer: asyncio.TimerHandle | None = None

    async def send(self, write: Callable[[], Awaitable[Any]], deadline: Deadline) -> Any:
        """Try a write in its turn until it is not refused."""
        overtakes = False
        if self.refusal is not None:
            self._writers.begins(current_writer(deadline.loop))
            overtakes = self._overtakes(deadline.loop.time())
        try:
            return await self._send(write, deadline, overtakes=overtakes)
        finally:
            if self.refusal is not None:
                self._writers.ends(current_writer(deadline.loop), deadline.loop.time())

    async def _send(self, write: Callable[[], Awaitable[Any]], deadline: Deadline, *, overtakes: bool) -> Any:
        while True:
            if self.refusal is None:
                self._under_way += 1
            else:
                await self._turn(deadline, self.refusal, overtakes=overtakes)
            sent = deadline.loop.time()
            self._sending.add(deadline)
            try:
                reply = await write()
            except OverloadedError as refusal:
                self.refused(refusal, sent)
            else:
                self.passed(deadline)
                return reply
            finally:
                self._give_way(deadline)

    def passed(self, deadline: Deadline) -> None:
        """The write with this deadline has gone through the log. If it must wait now, it does so outside."""
        if deadline in self._sending:
            self._rests //= 2
            self._limit += STEP
            self._give_way(deadline)

    def _give_way(self, deadline: Deadline) -> None:
        if deadline in self._sending:
            self._sending.remove(deadline)
            self._under_way -= 1
            if self._held:
                deadline.loop.call_soon(self._release)  # a refused write has taken its old place by then

    def refused(self, refusal: OverloadedError, sent: float) -> None:
        """A write is refused. The writes that were under way together count as one."""
        loop = asyncio.get_running_loop()
        self.refusal, self._refused_at = refusal, loop.time()
        self._on_busy(self._refused_at + EXCUSE_S)
        if self._timer is None:
            self._timer = loop.call_later(REVIEW_S, self._review)
            self._count_anew()
        if sent >= self._cut_at:
            self._cut_at = self._refused_at
            self._limit = min(self._limit, self._under_way) / 2
        if self._limit < 1:
            self._limit = 1
            self._rests += 1
            self._rest = self._rest or loop.call_later(REST.pause(self._rests, self._random), self._end_rest)

    def _overtakes(self, now: float) -> bool:
        """Count a new write, and say whether it goes to the front."""
        is_open = self._under_way + self._waiting + 1
        if is_open <= self._open_max:
            return now < self._flood_until
        self._open_max = is_open
        if is_open > GROWTH * self._grown_to:
            for held in (*self._held, *self._aside):
                if not held.turn.done():
                    self._judge_at_growth(now, held.deadline)
            self._grown_to, self._grown_at = is_open, now
        return True

    def _judge_at_growth(self, now: float, waiting: Deadline) -> None:
        """Begin a flood, or its shedding, if this write has waited too long."""
        waited_s, timeout_s = now - waiting.begun, _timeout_s(waiting)
        if waited_s > LATE_SHARE * timeout_s:
            self._flood_if_growing(now, waiting, self._growth_share)
        if waited_s > SHED_SHARE * timeout_s:
            self._shed_if_unbounded(now, waiting)

    def _shed_if_unbounded(self, now: float, late: Deadline) -> None:
        """One of a thousand programs grows slowly. Its rests show instead how crowded the cluster is."""
        keeps_growing = self._rises > 0 and self._rises + self._rests >= RISES
        if keeps_growing and self._writers.come_and_go:
            self._shed_at = now
            self._flood_until = max(self._flood_until, now + FLOOD_TIMEOUTS * _timeout_s(late))

    @property
    def _growth_share(self) -> float:
        """A few writes grow by fits and starts, so they get up to a quarter of the timeout more."""
        return GROWTH_SHARE + NOISE / max(self._grown_to, 4 * NOISE)

    def _flood_if_growing(self, now: float, late: Deadline, timeouts: float) -> None:
        if now - self._grown_at < self._growth_share * _timeout_s(late):
            self._flood_until = max(self._flood_until, now + timeouts * _timeout_s(late))

    def _count_anew(self) -> None:
        self._open_max = self._grown_to = self._under_way + self._waiting
        self._grown_at, self._rises = -math.inf, 0

    def _held_for(self, deadline: Deadline, turn: asyncio.Future[bool], *, overtakes: bool) -> _Held:
        place = (0, -deadline.begun) if overtakes else (1, deadline.begun)
        self._last_number += 1
        return _Held((*place, self._last_number), deadline, turn)

    async def _turn(self, deadline: Deadline, refusal: OverloadedError, *, overtakes: bool) -> None:
        """Return once the write counts as under way."""
        least_s = min(LAST_TRY_S, _timeout_s(deadline) / 4)
        turn: asyncio.Future[bool] = deadline.loop.create_future()
        if deadline.remaining > least_s:
            heapq.heappush(self._held, self._held_for(deadline, turn, overtakes=overtakes))
            self._release()
        else:
            turn.set_result(False)
        timer = deadline.loop.call_at(deadline.at - least_s, _decline, turn)
        self._waiting += 1
        try:
            if await turn:
                if self._under_way == 1:
                    self._on_busy(deadline.loop.time() + EXCUSE_S)
                return
        except asyncio.CancelledError:
            if not turn.cancelled() and turn.result():
                self._under_way -= 1
                self._release()
            raise
        finally:
            self._waiting -= 1
            timer.cancel()
        self._judge_at_failure(deadline.loop.time(), deadline)
        raise OverloadedError(str(refusal), code=refusal.code, endpoint=refusal.endpoint)

    def _judge_at_failure(self, now: float, failed: Deadline) -> None:
        """A program that gets no write through learns only from its failures that its writers come and go."""
        self._flood_if_growing(now, failed, FLOOD_TIMEOUTS)
        if now - self._grown_at < SHED_SHARE * _timeout_s(failed) < now - failed.begun:
            self._shed_if_unbounded(now, failed)

    def _release(self) -> None:
        """Let as many writes go as the limit allows."""
        while self._held and self._rest is None and self._under_way + 1 <= self._limit:
            turn = heapq.heappop(self._held).turn
            if not turn.done():
                self._under_way += 1
                turn.set_result(True)

    def _end_rest(self) -> None:
        self._rest = None
        self._release()

    def _review(self) -> None:
        """End the throttle, or put the waiting writes in order."""
        loop = asyncio.get_running_loop()
        now = loop.time()
        self._writers.review(now)
        if now - self._grown_at <= REVIEW_S:
            self._rises += 1
        self._sort(now)
        self._shed(now)
        if now - self._refused_at >= QUIET_S:
            self._limit *= 2 if self._held else 1
            self._release()
            if not (self._held or self._aside):
                self.end()
                return
        self._timer = loop.call_later(REVIEW_S, self._review)
        if not self._waiting:
            self._count_anew()

    def _sort(self, now: float) -> None:
        """Forget the writes that have ended. A flood sets old writes aside, and its end takes them back."""
        waiting = [held for held in (*self._held, *self._aside) if not held.turn.done()]
        self._held, self._aside = [], []
        if -math.inf < self._flood_until <= now:
            self._flood_until = self._shed_at = -math.inf
            self._count_anew()
            waiting = [self._held_for(held.deadline, held.turn, overtakes=False) for held in waiting]
        for held in waiting:
            is_old = now - held.deadline.begun > max(REVIEW_S, PATIENCE_SHARE * _timeout_s(held.deadline))
            (self._aside if is_old and now < self._flood_until else self._held).append(held)
        heapq.heapify(self._held)
        self._release()

    def _shed(self, now: float) -> None:
        """Once shedding has begun, fail the writes that are set aside. It ends after `QUIET_S` without such a write."""
        if self._aside and now - self._shed_at < QUIET_S and self._writers.come_and_go:
            for held in self._aside:
                _decline(held.turn)
            self._aside, self._shed_at = [], now

    def end(self) -> None:
        """Let all writes go."""
        for timer in (self._timer, self._rest):
            if timer is not None:
                timer.cancel()
        self.refusal = self._timer = self._rest = None
        self._limit = math.inf
        self._rests, self._flood_until = 0, -math.inf
        self._writers, self._shed_at = Writers(), -math.inf
        self._sort(0.0)


def _timeout_s(deadline: Deadline) -> float:
    return deadline.at - deadline.begun


def _decline(turn: asyncio.Future[bool]) -> None:
    if not turn.done():
        turn.set_result(False)
