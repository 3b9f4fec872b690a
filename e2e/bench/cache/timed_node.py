"""
`python -m kvorum`, with a record of the CPU time that the turns of its loop take.

A timer is due every 2 ms. The loop thread's CPU time between two of its calls includes at least one whole turn, so it
is an upper bound, which other programs on the machine hardly change. Ten times a second, the longest one is appended
to the file in BENCH_TURNS, after the monotonic time.
"""

import asyncio
import os
import time
from collections.abc import Coroutine
from pathlib import Path
from typing import Any, Final, TextIO

import uvloop

import kvorum.cli

TIMER_S: Final = 0.002
LINE_S: Final = 0.1


class Turns:
    """Times the running loop from now on."""

    def __init__(self, record: TextIO) -> None:
        self._record, self._loop = record, asyncio.get_running_loop()
        self._cpu_s, self._longest_s, self._written_at = time.thread_time(), 0.0, time.monotonic()
        self._look()

    def _look(self) -> None:
        cpu_s, now = time.thread_time(), time.monotonic()
        self._longest_s = max(self._longest_s, cpu_s - self._cpu_s)
        self._cpu_s = cpu_s
        if now - self._written_at >= LINE_S:
            print(now, 1000 * self._longest_s, file=self._record, flush=True)
            self._longest_s, self._written_at = 0.0, now
        self._loop.call_later(TIMER_S, self._look)


def longest_ms(record: Path, since: float) -> float:
    """The longest turn in a record since a monotonic time. Raises ValueError if no line is that new."""
    *lines, _unfinished = record.read_text().split("\n")
    return max(float(turn_ms) for at, turn_ms in map(str.split, lines) if float(at) >= since)


async def _timed(node: Coroutine[Any, Any, None]) -> None:
    with Path(os.environ["BENCH_TURNS"]).open("a") as record:  # noqa: ASYNC230 - before the node starts
        Turns(record)
        await node


if __name__ == "__main__":
    run = uvloop.run
    uvloop.run = lambda node: run(_timed(node))  # type: ignore[assignment,misc]
    kvorum.cli.main()
