"""
The limits of figures that vary from run to run: every good commit keeps them, so a miss means a regression.

A limit begins from the worst median on either processor, an AMD EPYC or an Intel Xeon, with a margin.
A later figure may tighten a limit, but never loosens it.
"""

from collections.abc import Callable
from typing import Final, NamedTuple

from bench.verdicts import Verdict, at_least, at_most

MARGIN: Final = 1.3
"""For noise. The worst single rounds were about so much worse than the worst medians."""
SLOWER_PROCESSOR: Final = 2
"""For a time that only the EPYC has given. The Xeon writes at half of the EPYC's rate."""


class Guard(NamedTuple):
    """A limit, and on which side of it a figure must be."""

    criterion: Callable[[str, float, float], Verdict]
    limit: float

    def judge(self, title: str, figure: float) -> Verdict:
        """Whether the figure keeps the limit."""
        return self.criterion(title, figure, self.limit)


def _floor(worst: float) -> Guard:
    return Guard(at_least, round(worst / MARGIN, 2))


def _ceiling(worst: float) -> Guard:
    return Guard(at_most, round(worst * MARGIN, 2))


# The comment beside a guard has the range of good commits' medians, if there were several.

# steady: as multiples of etcd's figures
PACED_P99: Final = _ceiling(0.87)  # from 0.23
PACED_CPU: Final = _ceiling(0.84)  # from 0.50
PACED_WRITTEN: Final = _ceiling(1.28)  # from 0.82
LIGHT_WRITTEN: Final = _ceiling(1.01)  # from 0.78
SIZE_RATES: Final = {
    ("write", 32_000): _floor(1.03),
    ("write", 256_000): _floor(0.94),
    ("write", 1_000_000): _floor(0.74),
    ("read", 32_000): _floor(2.25),
    ("read", 256_000): _floor(1.48),
    ("read", 1_000_000): _floor(1.26),
}
# steady: as multiples of the compacted store, and of a store with a tenth of the data
STORE_SIZE: Final = _ceiling(1.53)  # from 1.32
LARGE_STORE_WRITTEN: Final = _ceiling(4.4)

# tasks: as a multiple of Celery's time
TASK_TIME: Final = _ceiling(2.3)  # from 1.9

# celery-speed: the rate and the time as multiples of those on Redis
CELERY_RATE: Final = _floor(0.61)  # to 0.79
CELERY_TIME: Final = _ceiling(3.25)  # from 2.51
CELERY_COMMITS: Final = _ceiling(2.25)
CELERY_REQUESTS: Final = _ceiling(12.3)  # to 13.6

# cache-speed: the memory cache's rates as multiples of Redis's, and its CPU time as a share of the durable cache's
CACHE_RATES: Final = {
    "page": _floor(0.60),  # to 0.88
    "reading-page": _floor(0.76),  # to 0.93
    "page-many": _floor(0.59),  # to 0.85
    "get": _floor(1.11),  # 1.04 to 1.38
    "set-2k": _floor(0.38),  # to 0.43
    "set-100k": _floor(0.46),  # to 0.54
}
PAGE_CPU: Final = _ceiling(0.21)  # 0.13 to 0.23

# cache-bounds
FLOOD_TURN_MS: Final = _ceiling(47 * SLOWER_PROCESSOR)  # from 30

# sick: the wait of a new client, if a balancer sends all its dials to a silent node
NEW_CLIENT_S: Final = _ceiling(2.41)

# sockets: as a multiple of the time of channels-redis
SOCKETS_TIME: Final = _ceiling(0.89)  # from 0.80

# against: as a multiple of the other commit's rate
COMMIT_RATE: Final = _floor(1.0)

# The benchmarks without a published figure
ARCHIVED_RATE: Final = _floor(0.88)
REPLAY_GROWTH: Final = Guard(at_most, 12)  # for ten times the log
IDLE_PERCENT: Final = _ceiling(1.2 * SLOWER_PROCESSOR)
