"""
Measures the pauses of Python's garbage collector.

A collection stops the event loop, and with it heartbeats: to other nodes a long one looks like a dead leader. Measuring
costs two clock readings per collection.
"""

from __future__ import annotations

import gc
from typing import TYPE_CHECKING

from kvorum.observe.histogram import LatencyHistogram
from kvorum.observe.metrics import histogram
from kvorum_idl.clock import perf_counter

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from kvorum.observe.metrics import Metric


class CollectorPauses:
    """Times every garbage collection between `watch` and `leave`."""

    def __init__(self) -> None:
        self.histogram = LatencyHistogram(0.0001, 14)
        self._began: float | None = None

    def watch(self) -> None:
        """Start measuring; call it once."""
        gc.callbacks.append(self._called)

    def leave(self) -> None:
        """Stop measuring; harmless if it was never started."""
        if self._called in gc.callbacks:
            gc.callbacks.remove(self._called)

    def metrics(self) -> Iterable[Metric]:
        """The source of ``kvorum_gc_pause_seconds``."""
        yield histogram("kvorum_gc_pause_seconds", "Time of one garbage collection.", self.histogram)

    def _called(self, phase: str, _: Mapping[str, int]) -> None:
        if phase == "start":
            self._began = perf_counter()
        elif self._began is not None:
            self.histogram.observe(perf_counter() - self._began)
            self._began = None
