"""Long work of many clients has one time slice per turn of the loop."""

from __future__ import annotations

import asyncio
import itertools
from collections import deque

import pytest

from kvorum.consensus.loop.scheduler import SLICE_S, STEPS_MAX, PacedWalk, Scheduler
from tests.support.seeds import clock_start

STEP_S = SLICE_S / 10


class Turns:
    """A loop turned by hand, on a clock that moves when work is done."""

    def __init__(self) -> None:
        self.now = clock_start()
        self.booked = deque()
        self.scheduler = Scheduler(lambda: self.now, self.booked.append)

    def turn(self) -> float:
        """Run what is booked; gives the time it took."""
        began = self.now
        for _ in range(len(self.booked)):
            self.booked.popleft()()
        return self.now - began


class Steps:
    """A job of so many steps."""

    def __init__(self, turns: Turns, left: int, step_s: float = STEP_S) -> None:
        self.used_s = 0.0
        self.left = left
        self._turns = turns
        self._step_s = step_s

    def proceed(self) -> None:
        self._turns.now += self._step_s
        self.left -= 1
        if self.left:
            self._turns.scheduler.add(self)


def test_scheduler_gives_all_jobs_together_one_slice_per_turn():
    """Five hundred jobs take no more of a turn than one does, whether they were begun or go on."""
    turns = Turns()
    jobs = [Steps(turns, 20) for _ in range(500)]
    began = turns.now
    for job in jobs:
        turns.scheduler.begin(job)

    assert turns.now - began <= SLICE_S + STEP_S
    longest = 0.0
    while turns.booked:
        longest = max(longest, turns.turn())
    assert longest <= SLICE_S + STEP_S
    assert all(job.left == 0 for job in jobs)


@pytest.mark.slow
def test_scheduler_lets_a_short_job_pass_long_ones_and_forgets_none():
    """Ten steps are done within a few turns beside 500 jobs without end, all of which get on."""
    turns = Turns()
    endless = [Steps(turns, 10**9) for _ in range(500)]
    for job in endless:
        turns.scheduler.add(job)
    while min(job.used_s for job in endless) < 0.02:
        turns.turn()
    short = Steps(turns, 10)
    turns.scheduler.begin(short)
    for _ in range(12):
        turns.turn()

    assert 0 == short.left
    before = [job.left for job in endless]
    for _ in range(60):
        turns.turn()
    assert all(job.left < left for job, left in zip(endless, before, strict=True))


def test_scheduler_counts_steps_where_the_clock_stands_still():
    """Virtual time does not move within a turn, and others still get theirs."""
    turns = Turns()
    job = Steps(turns, 10 * STEPS_MAX, step_s=0.0)
    turns.scheduler.begin(job)
    count = 0
    while job.left:
        turns.turn()
        count += 1

    assert 9 <= count <= 10


async def test_scheduler_draws_items_for_tasks():
    """One item per call, then the end; errors reach whoever waits, a cancelled wait harms nobody."""
    scheduler = Scheduler(lambda: 0.0, asyncio.get_running_loop().call_soon)

    def items():
        yield 1
        yield 2
        msg = "broken"
        raise OSError(msg)

    drawn = items()
    given_up = asyncio.create_task(scheduler.next_of(iter([7]), 0))
    await asyncio.sleep(0)
    given_up.cancel()
    assert [1, 2] == [await scheduler.next_of(drawn, 0), await scheduler.next_of(drawn, 0)]
    with pytest.raises(OSError, match="broken"):
        await scheduler.next_of(drawn, 0)
    assert 0 == await scheduler.next_of(drawn, 0)


@pytest.mark.parametrize("other_work", ["read", "write"])
async def test_walk_pauses_only_after_other_work(other_work):
    """The pause is an hour here, so an item that arrives has had none."""
    ticks = itertools.count(clock_start(), STEP_S)
    scheduler = Scheduler(lambda: next(ticks), asyncio.get_running_loop().call_soon)
    log = []
    walk = PacedWalk(scheduler, itertools.count(), lambda: len(log), pause_s=3600)

    async def arrives() -> bool:
        drawing = asyncio.create_task(walk.next(-1))
        for _ in range(10):
            await asyncio.sleep(0)
        return not drawing.cancel()

    for _ in range(50):
        assert await arrives()
    if other_work == "read":
        scheduler.reading_s += STEP_S
    else:
        log.append("entry")

    assert not await arrives()
    assert await arrives()
