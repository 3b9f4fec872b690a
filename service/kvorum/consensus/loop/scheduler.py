"""
One time slice per turn of the event loop for all long work that clients can start: range reads, hashes, snapshots.

Jobs stand in queues by the time they have had, and the queues take turns: a short range does not wait for long ones,
however many they are, and none waits for ever.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections import deque
from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


SLICE_S: Final = 0.001
"""Time per turn of the loop, exceeded by one step at most; everything else waits for it."""

STEPS_MAX: Final = 32
"""Steps per turn, for clocks that stand still during one."""

LEVEL_S: Final = (0.00025, 0.001, 0.004, 0.016)
"""Time had at which a job goes over to the next queue."""


class Job(Protocol):
    """Work in steps of well below a millisecond."""

    used_s: float
    """Time it has had; counted by the scheduler, from 0."""

    def proceed(self) -> None:
        """Do one step and, if there is more to do, `Scheduler.add` the job again; raises nothing."""
        ...


class Scheduler:
    """The queues of long jobs, which share one time slice per turn of the event loop."""

    def __init__(
        self, clock: Callable[[], float], soon: Callable[[Callable[[], None]], object], slices: int = 1
    ) -> None:
        """
        Begin idle.

        Args:
            clock: Monotonic seconds.
            soon: Calls back in the next turn of the loop: ``loop.call_soon``.
            slices: How many it has in each turn.
        """
        self._slices = slices
        self._clock = clock
        self._soon = soon
        self._queues: tuple[deque[Job], ...] = tuple(deque() for _ in range(len(LEVEL_S) + 1))
        self._last = 0
        """The queue that had the latest turn."""
        self._waiting = 0
        self._booked = False
        self._spent_s = 0.0
        self._steps = 0
        self.reading_s = 0.0
        """An upper bound on the time in reads of the store: that of all jobs, and what the edge adds."""

    def begin(self, job: Job) -> None:
        """Do the first step at once if this turn has time left and nobody waits, else as `add`."""
        if self._waiting or not self._has_time():
            self.add(job)
        else:
            self._book()
            self._run(job)

    def add(self, job: Job) -> None:
        """Do the next step when it is this job's turn."""
        self._queues[bisect_right(LEVEL_S, job.used_s)].append(job)
        self._waiting += 1
        self._book()

    async def next_of[Item](self, items: Iterator[Item], end: Item) -> Item:
        """Draw the next item when it is the caller's turn; ``end`` if there is none."""
        draw = _Draw(items, end)
        self.add(draw)
        return await draw.drawn

    def _has_time(self) -> bool:
        return self._spent_s < self._slices * SLICE_S and self._steps < self._slices * STEPS_MAX

    def _book(self) -> None:
        if not self._booked:
            self._booked = True
            self._soon(self._turn)

    def _turn(self) -> None:
        self._booked = False
        self._spent_s = 0.0
        self._steps = 0
        while self._waiting and self._has_time():
            self._last = (self._last + 1) % len(self._queues)
            queue = self._queues[self._last]
            if queue:
                self._waiting -= 1
                self._run(queue.popleft())
        if self._steps:
            self._book()  # also without jobs: what begins later in this turn has only the rest of the slice

    def _run(self, job: Job) -> None:
        began = self._clock()
        job.proceed()
        used_s = self._clock() - began
        job.used_s += used_s
        self._spent_s += used_s
        self.reading_s += used_s
        self._steps += 1


class PacedWalk[Item]:
    """
    Draws the items of a long walk: without a pause from an idle node, with one before each step from a busy node.

    A request needs several turns of the loop. Without the pauses it would wait for a step in each of them.
    """

    def __init__(
        self, scheduler: Scheduler, items: Iterator[Item], log_position: Callable[[], object], pause_s: float
    ) -> None:
        """``log_position`` changes with every write. Reads and other walks show in the scheduler's time."""
        self._scheduler = scheduler
        self._items = items
        self._log_position = log_position
        self._pause_s = pause_s
        self._position_seen = log_position()
        self._reading_s_if_alone = scheduler.reading_s

    async def next(self, end: Item) -> Item:
        """As `Scheduler.next_of`."""
        if self._have_others_worked():
            await asyncio.sleep(self._pause_s)
        draw = _Draw(self._items, end)
        self._scheduler.add(draw)
        item = await draw.drawn
        self._reading_s_if_alone += draw.used_s
        return item

    def _have_others_worked(self) -> bool:
        """Since the last call."""
        position, reading_s = self._log_position(), self._scheduler.reading_s
        have_worked = position != self._position_seen or reading_s != self._reading_s_if_alone
        self._position_seen, self._reading_s_if_alone = position, reading_s
        return have_worked


class _Draw[Item]:
    """One item of an iterator, for a task that waits for it."""

    def __init__(self, items: Iterator[Item], end: Item) -> None:
        self.used_s = 0.0
        self.drawn: asyncio.Future[Item] = asyncio.get_running_loop().create_future()
        self._items = items
        self._end = end

    def proceed(self) -> None:
        """Draw it, unless the task was cancelled."""
        if self.drawn.done():
            return
        try:
            self.drawn.set_result(next(self._items, self._end))
        except Exception as error:  # noqa: BLE001 - it belongs to whoever waits
            self.drawn.set_exception(error)
