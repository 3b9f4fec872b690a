"""A clock for an event loop whose sockets lead only to itself: time passes while the loop has nothing to do."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from tests.support.seeds import clock_start

SPEED = 20
"""Idle time passes so much faster. It doesn't jump, since the kernel may take a moment to deliver what was sent."""
TURN_S = 1e-5
"""What a turn of a busy loop counts for, so that timers come due beside a task that never waits."""


@contextlib.contextmanager
def idle_clock():
    """
    Put the running loop on that clock, which stands while its pool of threads works.

    No timeout runs out because the machine is busy, and real sockets stay in use.
    """
    loop = asyncio.get_running_loop()
    now, jobs = clock_start(), set()
    select, run_in_executor = loop._selector.select, loop.run_in_executor

    def select_and_count(timeout):
        nonlocal now
        events = select(None if timeout is None or (jobs and timeout) else timeout / SPEED)
        now += TURN_S if events or not timeout else timeout
        return events

    def run_and_note(*arguments):
        jobs.add(job := run_in_executor(*arguments))
        job.add_done_callback(jobs.remove)
        return job

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(loop, "time", lambda: now)
        patch.setattr(loop, "run_in_executor", run_and_note)
        patch.setattr(loop._selector, "select", select_and_count)
        yield
