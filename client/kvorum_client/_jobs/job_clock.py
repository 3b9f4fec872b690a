"""The clock of jobs, and their ids. Callers name the module in each call, so that a test can replace both."""

from __future__ import annotations

import secrets
from typing import Final

from kvorum_idl import clock

CLOCK_S: Final = 60.0
"""Longest sleep towards a time of the wall clock, which may be set meanwhile."""

_latest_us = 0


def wall() -> float:
    """The clock of delays, of schedules and of the order of jobs."""
    return clock.wall()


def new_id() -> str:
    """A name for a job, a place in the queue or a worker. They sort by age; those of one thread do so strictly."""
    global _latest_us  # noqa: PLW0603 - the order holds over all objects of a queue
    seen_s, true_s = clock.wall(), clock.machine_ns() / 1e9
    now = true_s if seen_s > true_s + 1 else wall()  # a date that a test has put ahead would stay in all names
    _latest_us = micros = max(_latest_us + 1, int(now * 1e6))
    return f"{micros:014x}{secrets.token_hex(7)}"
