"""
How much work a node lets into the log at once (thrift/DESIGN.md).

The window holds what the cluster decides in a few times its *base latency*: the time of a write that meets no queue.
So slow disks and distant nodes get a large window, and a busy processor a small one.
"""

from __future__ import annotations

from math import inf
from typing import Final

SIZE_MIN: Final = 128
FIRST_SIZE: Final = 512
"""In operations: the least size, and the size before anything is measured."""

GAIN: Final = 2.5
"""A write may take this many times the base latency. Waiting for the sync before its own already takes twice that."""

QUEUE_S_MIN: Final = 0.02
QUEUE_S_MAX: Final = 0.5
"""Bounds of the time beyond the base latency."""

PROBE_S: Final = 3.0
"""
How often the window shrinks for two rounds, so that the base latency shows.

All nodes do that at the same wall time. A node that did it alone would take the others' queue for the base latency.
"""


class Window:
    """The limit on the operations in the log at once, which adapts to the measured latency of writes."""

    def __init__(self) -> None:
        self.size: float = FIRST_SIZE
        self.base_s = 0.0
        self._least_s = inf
        self._period = self._probed_at = -inf
        self._is_draining = False
        """The first round of a probe still meets the queue of the other nodes."""

    def probe(self, now: float, wall: float, load: int) -> None:
        """Shrink, if a new period has begun. ``load`` is the work in the log."""
        if wall // PROBE_S != self._period:
            self._period, self._probed_at, self._least_s = wall // PROBE_S, now, inf
            self.size = max(SIZE_MIN, load / (GAIN + 1)) if load >= SIZE_MIN else FIRST_SIZE
            self._is_draining = True

    def note(self, entered: float, now: float, load: int) -> None:
        """A write is decided. ``load`` is the work that was in the log once the write had entered."""
        latency_s = now - entered
        if latency_s <= 0:
            return
        self.note_latency(latency_s)
        if entered < self._probed_at:
            return
        if self._is_draining:
            self._is_draining, self._probed_at = False, now
            return
        self.base_s = self._least_s
        queue_s = min(max(QUEUE_S_MIN, (GAIN - 1) * self.base_s), QUEUE_S_MAX)
        fitting = load * (self.base_s + queue_s) / latency_s
        self.size = max(SIZE_MIN, max(self.size, fitting) if fitting >= load else min(self.size, fitting))

    def note_latency(self, latency_s: float) -> None:
        """A write has taken this long, so the base latency is no longer."""
        self._least_s = min(self._least_s, latency_s)
