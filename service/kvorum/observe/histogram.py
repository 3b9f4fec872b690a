"""
A latency histogram that costs two integer additions.

prometheus-client's ``observe`` takes about a microsecond and a lock. A request may spend two on all its statistics.
A custom collector (`observe.metrics`) turns these into Prometheus histograms when somebody scrapes.
"""

from __future__ import annotations

from functools import cache
from math import floor


@cache
def _bounds(first_s: float, buckets: int) -> tuple[float, ...]:
    return tuple(first_s * 2**i for i in range(buckets))


class LatencyHistogram:
    """Counts durations in buckets whose upper bounds double: first_s, 2 first_s, 4 first_s ... and one above all."""

    __slots__ = ("_scale", "bounds", "counts", "sum_s")

    def __init__(self, first_s: float, buckets: int) -> None:
        self._scale = 1.0 / first_s
        self.bounds = _bounds(first_s, buckets)
        self.counts = [0] * (buckets + 1)
        self.sum_s = 0.0

    def observe(self, seconds: float) -> None:
        """Count one duration; anything below zero counts as zero."""
        self.sum_s += seconds
        try:
            self.counts[floor(seconds * self._scale).bit_length() if seconds > 0.0 else 0] += 1
        except IndexError:
            self.counts[-1] += 1

    @property
    def count(self) -> int:
        """How many durations were counted."""
        return sum(self.counts)
