"""
Measures how fast the machine's cores are during a chore.

A virtual core shares its hardware with other machines, so its speed can double within seconds. A store and its tenth
are measured minutes apart.
"""

import itertools
import os
import statistics
import threading
import time
from typing import Final, Self

SAMPLE_EVERY_S: Final = 0.05
LOOP_STEPS: Final = 10_000
"""Less than a millisecond of work."""


def _speed() -> float:
    """Steps in a microsecond of CPU time. A wait for the core is no CPU time, so busy nodes don't lower the speed."""
    began_ns = time.thread_time_ns()
    sum(step * step for step in range(LOOP_STEPS))
    return 1000 * LOOP_STEPS / (time.thread_time_ns() - began_ns)


class Speedometer:
    """Times a fixed loop on one core after the other, for as long as its block lasts."""

    def __init__(self) -> None:
        self._speeds: list[float] = []
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._sample, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._thread.join()

    @property
    def speed(self) -> float:
        """The mean of all samples, once the block has ended."""
        return statistics.mean(self._speeds)

    def _sample(self) -> None:
        for core in itertools.cycle(os.sched_getaffinity(0)):
            os.sched_setaffinity(0, [core])  # of this thread alone
            self._speeds.append(_speed())
            if self._ended.wait(SAMPLE_EVERY_S):
                return
