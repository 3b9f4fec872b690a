"""
Who goes first when transactions of `KvorumClient.run` conflict: the one that has tried for the longest.

After a conflict the transactions of one client stand in a queue for what they collide on, by age, and whoever reads the
same thing next joins it: so they take effect one after the other instead of undoing each other's work. It only saves
work and is no lock: a turn that lasts too long passes on, and the commit decides as ever.

Clients do not know each other. Of several whose first in the queue conflict, the one that has lost less often leaves
more room. A node says with each conflict how many contend. In a crowd the room grows with that number, so that the
cluster gets as many attempts as from a few; and a winner rests before its next transaction, so that the others win too.
"""

from __future__ import annotations

import asyncio
from bisect import insort
from typing import TYPE_CHECKING, Final, Literal

from kvorum_client._base.inline import here, on_loop, the_loop
from kvorum_client._transactions.habits import Habit, Habits

if TYPE_CHECKING:
    from collections.abc import Callable
    from random import Random

    from kvorum_client._base.retry import Deadline
    from kvorum_client._transactions.overlay import Read

TURN_S: Final = 2.0
"""Time for one attempt; then the next in the queue begins as well."""

ROOM_ATTEMPTS: Final = 8
"""Pause after the first conflict, at most, in attempts of the same length; later ones are shorter."""

FEW: Final = 10
"""So many contenders need no more room than that. Those beyond are the crowd."""

PAUSE_S_MAX: Final = 1.9
"""The longest pause or rest: within a turn, and while the node still counts this client."""

SHORTEST_ATTEMPT_S: Final = 0.002
LONGEST_ATTEMPT_S: Final = 0.1
"""What an attempt is taken to last at least, so that nobody spins, and at most, so that nobody pauses for long."""


class Contender:
    """One call of `KvorumClient.run`, through all its attempts."""

    __slots__ = ("_contention", "_queue", "_random", "_since", "conflicts", "deadline", "habit", "turn")

    def __init__(self, contention: Contention, deadline: Deadline, random: Random) -> None:
        self.deadline = deadline
        self.turn: asyncio.Future[None] | None = None
        """Set while it waits in the queue; done when its turn comes."""
        self.conflicts = 0
        self.habit = Habit()
        self._contention = contention
        self._random = random
        self._queue: Queue | None = None
        self._since = deadline.begun

    def runs(self, function: object) -> Habit:
        """Say which function makes the attempts."""
        self.habit = self._contention.habits.of(function)
        return self.habit

    async def before_read(self, read: Read, on_read: Callable[[Literal["wait", "resume"]], None] | None) -> None:
        """Wait for a turn if a crowd, or others of this client, collide on what is read first."""
        if self._queue is None and (read == self.habit.hot or read in self._contention.queues):
            tell = on_read or (lambda _: None)
            tell("wait")
            try:
                await on_loop(self._wait_for(read))
            finally:
                tell("resume")

    async def _wait_for(self, read: Read) -> None:
        if read == self.habit.hot:
            await self._rest()
        if self._queue is None and (queue := self._contention.queues.get(read)) is not None:
            await self._join(queue)

    async def _rest(self) -> None:
        loop = asyncio.get_running_loop()
        await asyncio.sleep(min(self.habit.rests_until - loop.time(), self.deadline.remaining / 4))
        self._since = loop.time()

    def won(self, reads: list[Read]) -> None:
        """The commit has succeeded. If a crowd wants one of these reads, let about half of the crowd go first."""
        habit = self.habit
        if habit.hot in reads:
            habit.crowd //= 1 if self.conflicts else 2
            rest_s = min(habit.crowd * self._attempt_s(), PAUSE_S_MAX) * self._random.uniform(0.25, 0.75)
            habit.hot, habit.rests_until = habit.hot if habit.crowd else None, the_loop().time() + rest_s

    def _attempt_s(self) -> float:
        return min(max(the_loop().time() - self._since, SHORTEST_ATTEMPT_S), LONGEST_ATTEMPT_S)

    async def pause(self, collided_on: Read | None, contenders: int = 0) -> None:
        """Wait between a conflict and the next attempt, but not beyond the deadline."""
        loop = asyncio.get_running_loop()
        self.conflicts += 1
        attempt_s, crowd = self._attempt_s(), max(contenders - FEW, 0)
        if crowd or collided_on == self.habit.hot:
            self.habit.hot, self.habit.crowd = collided_on, crowd
        if self._queue is None or self._queue.first is not self:
            self.leave()
            waited = await self._join(self._contention.queue_for(collided_on))
        else:
            self._queue.give_turn(self)
            waited = False
        if not waited:
            room = max(ROOM_ATTEMPTS, crowd) / min(self.conflicts, ROOM_ATTEMPTS)
            pause_s = min(room * attempt_s, PAUSE_S_MAX) * self._random.random()
            await asyncio.sleep(max(0.0, min(pause_s, self.deadline.remaining)))
        self._since = loop.time()

    async def _join(self, queue: Queue) -> bool:
        """Stand in a queue until it is this one's turn; whether that took any time."""
        self._queue = queue
        if queue.first is None:
            queue.give_turn(self)
            return False
        self.turn = asyncio.get_running_loop().create_future()
        insort(queue.waiting, self, key=_age)
        try:
            await asyncio.wait((self.turn,), timeout=max(0.0, self.deadline.remaining))
        finally:
            if not self.turn.done():
                queue.waiting.remove(self)
            self.turn = None
        self._since = asyncio.get_running_loop().time()
        return True

    def leave(self) -> None:
        """Let the next one go."""
        if here.host is not None and self._queue is not None:
            here.host.loop.call_soon_threadsafe(self.leave)
            return
        queue, self._queue = self._queue, None
        if queue is not None and queue.first is self:
            queue.pass_on()


class Queue:
    """Transactions of one client that collide on one thing."""

    def __init__(self, contention: Contention, read: Read | None) -> None:
        self.first: Contender | None = None
        self.waiting: list[Contender] = []
        """By age, the oldest first."""
        self._contention = contention
        self._read = read
        self._timer: asyncio.TimerHandle | None = None

    def give_turn(self, contender: Contender) -> None:
        """Let one of them make an attempt."""
        if self._timer is not None:
            self._timer.cancel()
        self.first = contender
        self._timer = asyncio.get_running_loop().call_later(TURN_S, self.pass_on)
        if contender.turn is not None:
            contender.turn.set_result(None)

    def pass_on(self) -> None:
        """End the turn; the oldest that waits is next."""
        if self.waiting:
            self.give_turn(self.waiting.pop(0))
            return
        self.first = None
        if self._timer is not None:
            self._timer.cancel()
        self._contention.queues.pop(self._read, None)


class Contention:
    """What the transactions of one client collide on at the moment."""

    def __init__(self) -> None:
        self.forget()

    def forget(self) -> None:
        """Begin anew. Turns and rests belong to one event loop."""
        self.queues: dict[Read | None, Queue] = {}
        """None: for transactions that write nothing of what they read."""
        self.habits = Habits()

    def queue_for(self, read: Read | None) -> Queue:
        """The queue for one thing, perhaps a new one."""
        return self.queues.setdefault(read, Queue(self, read))


def _age(contender: Contender) -> float:
    return contender.deadline.begun
