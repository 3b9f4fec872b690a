"""Rates that are divided by each other are measured in turns, because a machine's speed can double within a minute."""

import itertools
import statistics
from collections.abc import Callable, Iterable

from bench.clusters import BenchError
from bench.runner import Ratio


class Turns[T]:
    """Runs the trials, and measures a base rate before and after each. A trial is given the latest base rate."""

    def __init__(self, measure_base: Callable[[], float], trials: Iterable[Callable[[float], T]]) -> None:
        self.bases: list[float] = []
        self.results: list[T] = []
        self._add_base(measure_base())
        for trial in trials:
            self.results.append(trial(self.bases[-1]))
            self._add_base(measure_base())

    def _add_base(self, rate: float) -> None:
        if not rate:
            raise BenchError("no call succeeded while the base rate was measured")
        self.bases.append(rate)

    def ratio(self, rate_of: Callable[[T], float]) -> Ratio:
        """Each trial's rate, divided by the mean of the two base rates beside it."""
        beside = [statistics.mean(pair) for pair in itertools.pairwise(self.bases)]
        return Ratio.of([rate_of(result) for result in self.results], beside)
