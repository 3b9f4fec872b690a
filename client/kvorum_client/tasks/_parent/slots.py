"""The slots of a worker for one kind of job, blocking or async, and the jobs that hold them."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum_client.tasks._stored.store import PAGE
from kvorum_client.toolkit import monotonic

if TYPE_CHECKING:
    import asyncio

    from kvorum_client.tasks._stored.records import Claim, Options, Outcome

AHEAD_MAX: Final = 128
"""Jobs that a worker claims beyond its slots, while they are quick."""
AHEAD_S: Final = 0.5
"""A job that was claimed ahead goes back unless it begins within this time."""
HELD_UP_S: Final = 0.1
"""A quick task whose job takes longer than this has slow hooks, or a worker that is short of processors."""
BRISK_PER_S: Final = 500
"""Slots that get through so many jobs clear the line nearly as fast as setting those jobs aside would."""


class Slots:
    """``size`` jobs may run at once. A claim takes ``step`` jobs, or as many as run already."""

    def __init__(self, size: int, step: int) -> None:
        self._size, self._step = size, step
        self.running: set[Held] = set()
        self.spare: deque[Held] = deque()
        """Claimed ahead."""
        self.ahead = 0
        """How many jobs to claim ahead."""
        self._mean_s = 0.0
        self._used_at = monotonic()

    @property
    def free(self) -> int:
        """How many more jobs could begin at once."""
        return self._size - len(self.running) - len(self.spare)

    @property
    def wanted(self) -> int:
        """How many jobs to claim now. With many ahead it is 0, until a commit is worth while."""
        if len(self.spare) > self.ahead // 2:
            return 0
        return max(0, min(min(self.free, max(len(self.running), self._step)) + self.ahead, PAGE))

    @property
    def is_stalled(self) -> bool:
        """Whether no job has begun or ended for `AHEAD_S`."""
        return monotonic() >= self._used_at + AHEAD_S

    @property
    def is_slow(self) -> bool:
        """Whether a backlog of these jobs would hold up the other kind."""
        return self._mean_s * BRISK_PER_S > self._size or self.is_stalled

    def take(self) -> Held | None:
        """The next spare job, if a slot is free for it."""
        return self.spare.popleft() if self.spare and len(self.running) < self._size else None

    def enter(self, held: Held) -> None:
        """Give a job a slot."""
        self.running.add(held)
        self._used_at = held.began = monotonic()

    def leave(self, held: Held, quick_s: float, own_s: float | None) -> None:
        """
        Take its slot back. Each job that took less than ``quick_s`` lets one more be claimed ahead.

        A slower one halves that number. But the worker's own commits hold up all running jobs at once. So a job counts
        for nothing if its function was quick, by ``own_s``, and the delay was short.
        """
        self.running.remove(held)
        self._used_at = monotonic()
        took_s = self._used_at - held.began
        self._mean_s += (took_s - self._mean_s) / 16
        if took_s < quick_s:
            self.ahead = min(self.ahead + 1, AHEAD_MAX)
        elif own_s is None or own_s >= quick_s or took_s >= HELD_UP_S:
            self.ahead //= 2


class Rules(NamedTuple):
    """How a worker runs the jobs of a task."""

    options: Options
    slots: Slots
    is_once: bool
    """The task has one attempt, and no ``tr`` that would undo an interrupted start."""


@dataclass(eq=False)
class Held:
    """A job from its claim until its end is stored, and its share of the task's limit is given back."""

    claim: Claim
    options: Options
    slots: Slots
    claimed_at: float
    size: int = 0
    """Its share of the bytes that its claim has written."""
    began: float = 0
    task: asyncio.Task[Outcome] | None = None
    outcome: Outcome | None = None
    stopped: Outcome | None = None
    """What counts if its run is cancelled."""
