"""
When a process sweeps a cache, and whether it may write to it.

Each write adds to its process's *debt*, and the writer that brings the debt to 1 waits for a sweep. So the writers
cannot outrun the eviction. A sweep that is due only by time runs in the background.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import math
import secrets
import weakref
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum_client._api.inspection import Inspector
from kvorum_client.backends._base.store_space import UNKNOWN, Space, guess_space
from kvorum_client.backends._caches.durable.budget import budget_in, free_in, has_room
from kvorum_client.backends._caches.durable.eviction import Sweep
from kvorum_client.backends._caches.durable.ledger import PAGE
from kvorum_client.database import KvorumError, QuotaExceededError
from kvorum_client.toolkit import on_loop, the_loop
from kvorum_idl.clock import monotonic, wall

if TYPE_CHECKING:
    from kvorum_client.backends._caches.durable.budget import Budget, Priority
    from kvorum_client.backends._caches.durable.eviction import Strays
    from kvorum_client.backends.values import Name, Values

SWEEP_WRITES: Final = 100
SWEEP_BUDGET_SHARE: Final = 1 / 10
SWEEP_FREE_SHARE: Final = 1 / 200
"""A process sweeps after `SWEEP_WRITES`, or once it has written such a share of the budget or of the free space."""
HEAD_START_MAX: Final = 0.5
"""A sweep leaves a random debt up to this, which keeps the sweeps of processes apart."""

SWEEP_S: Final = 10.0
"""A write that comes so long after the last sweep starts one in the background."""
SWEEP_DELAY_S: Final = 1.0
"""That sweep begins so much later, so that it does not slow down the request that has made the write."""
OUTDATED_S: Final = 1.0
"""Before a write is dropped, or a huge one is made, figures that are older than this are renewed."""

ROUNDS_MIN: Final = 4
ROUNDS_PER_PAGE: Final = 4
"""For each page of its own writes, a sweep may make so many further rounds: twice what counts and evicts them."""
GROWN_VOLUME: Final = 1.5
"""A store that is so many times as large as when it refused a write has got more space."""

_chance: Final = secrets.SystemRandom()


@dataclass
class CacheStats:
    """What this process has counted for a cache: keys found, not found, evicted, and not written."""

    hits: int = 0
    misses: int = 0
    evictions: int = 0
    dropped: int = 0


class Write(NamedTuple):
    """What one commit adds to a cache."""

    entries: int
    size: int
    until: float
    priority: Priority


@dataclass
class Gauge:
    """What a process knows of a cache. Frameworks make a back end for each thread or request, and those share it."""

    budget: Budget
    """The one that is in force."""
    stats: CacheStats = field(default_factory=CacheStats)
    space: Space = UNKNOWN
    recent_bytes: int = 0
    is_refused: bool = False
    """Whether the store has refused a write since the last sweep."""
    refused_at: float = math.inf
    measured_at: float = -math.inf
    unswept: list[Write] = field(default_factory=list)
    debt: float = field(default_factory=_chance.random)
    is_sweeping: bool = False
    sweeps_at: float | None = None
    """When a sweep is due by time; None until the first one has measured the store."""
    walked: Any = None
    """Where the search for strays goes on while the quota keeps the ledger's state from being written."""


_gauges: Final[weakref.WeakKeyDictionary[Any, dict[Any, Gauge]]] = weakref.WeakKeyDictionary()
_background: Final[set[asyncio.Task[None]]] = set()


class Sweeper:
    """Sweeps one cache for the writers of this process."""

    def __init__(self, values: Values, book: Name, given: Budget, strays: Strays | None) -> None:
        self._values, self._book, self._given, self._strays = values, book, given, strays
        gauges = _gauges.setdefault(values.db.client, {})
        name = values.db.space.prefix, book, given
        self.gauge = gauges.get(name) or gauges.setdefault(name, Gauge(given))

    # --- before and after a write -------------------------------------------------------------------------------------

    async def admits(self, write: Write) -> bool:
        """Whether the store has room for a write. This takes no request, unless the answer is in doubt."""
        gauge = self.gauge
        is_in_doubt = not self._fits(write) or self._debt_to_store(write.size) >= 1
        is_outdated = monotonic() >= gauge.measured_at + OUTDATED_S
        if gauge.sweeps_at is None or (is_in_doubt and is_outdated):
            await self.sweep()
        return self._fits(write)

    def _fits(self, write: Write) -> bool:
        gauge = self.gauge
        if gauge.is_refused or write.size / write.entries > gauge.budget.size:
            return False
        return has_room(gauge.space, gauge.recent_bytes, write.size, write.priority)

    def note_refusal(self, write: Write) -> None:
        """The store is full. Writes are dropped until the next sweep."""
        gauge = self.gauge
        gauge.is_refused = True
        gauge.refused_at = gauge.space.stored + gauge.recent_bytes + write.size

    async def pay_for(self, write: Write) -> None:
        """Account for a write that was made."""
        gauge = self.gauge
        gauge.recent_bytes += write.size
        gauge.unswept.append(write)
        by_entries = write.entries / min(SWEEP_WRITES, SWEEP_BUDGET_SHARE * gauge.budget.entries)
        by_size = write.size / (SWEEP_BUDGET_SHARE * gauge.budget.size)
        await self._pay(max(by_entries, by_size, self._debt_to_store(write.size)))
        if gauge.sweeps_at is not None and monotonic() >= gauge.sweeps_at:
            gauge.sweeps_at = monotonic() + SWEEP_S
            the_loop().call_soon_threadsafe(self._start_in_background, context=contextvars.Context())

    async def pay_for_deletes(self, count: int) -> None:
        """Account for the rows of deletes."""
        await self._pay(count / SWEEP_WRITES)

    def _debt_to_store(self, size: int) -> float:
        return size / (SWEEP_FREE_SHARE * free_in(self.gauge.space))

    async def _pay(self, debt: float) -> None:
        gauge = self.gauge
        gauge.debt += debt
        # While one thread sweeps, the others may go on until they owe a sweep of their own.
        if gauge.debt >= (2 if gauge.is_sweeping else 1):
            with contextlib.suppress(KvorumError):  # the write is done; the next one meets the error
                await self.sweep()

    def _start_in_background(self) -> None:
        task = asyncio.create_task(self._sweep_later())
        _background.add(task)
        task.add_done_callback(_background.discard)

    async def _sweep_later(self) -> None:
        await asyncio.sleep(SWEEP_DELAY_S)
        with contextlib.suppress(KvorumError):  # the writers meet the error too
            await self.sweep()

    # --- sweeping -----------------------------------------------------------------------------------------------------

    async def sweep(self) -> None:
        """Measure the store, and evict what exceeds the budget."""
        gauge = self.gauge
        debt, gauge.is_sweeping = gauge.debt, True
        writes, gauge.unswept = gauge.unswept, []
        has_more = False
        try:
            has_more = await self._run_rounds(writes)
        finally:
            gauge.is_sweeping = False
            owed_meanwhile = max(0, gauge.debt - debt)
            gauge.debt = owed_meanwhile + (1 if has_more else _chance.uniform(0, HEAD_START_MAX))

    async def _run_rounds(self, writes: list[Write]) -> bool:
        """Go on until the cache is within its budget, or this process has done its part; says if more is to do."""
        gauge, now = self.gauge, wall()
        oldest_version = await self._measure()
        expired_bytes = sum(write.size for write in writes if write.until <= now)
        sweep = Sweep(self._values, self._book, self._strays, gauge.budget, oldest_version, expired_bytes)
        pages = math.ceil(sum(write.entries for write in writes) / PAGE)
        for _ in range(ROUNDS_MIN + ROUNDS_PER_PAGE * pages):
            has_more = await self._run_round(sweep)
            gauge.sweeps_at = monotonic() + SWEEP_S
            if not has_more:
                return False
        return True

    async def _measure(self) -> int:
        """Ask the store for its size, and fit the budget to it; returns the oldest version of its history."""
        gauge = self.gauge
        gauge.measured_at = monotonic()
        figures, oldest_version = await on_loop(Inspector(self._values.db.client).figures())
        if figures.get("bytes", 0) > GROWN_VOLUME * gauge.refused_at:
            gauge.refused_at = math.inf
        gauge.space = guess_space(figures, gauge.refused_at)
        gauge.budget = budget_in(gauge.space, self._given)
        gauge.is_refused = False
        return oldest_version

    async def _run_round(self, sweep: Sweep) -> bool:
        """Returns whether another round has something to do."""
        gauge = self.gauge
        try:
            progress = await sweep.round()
        except QuotaExceededError:
            evicted, gauge.walked = await sweep.round_at_quota(gauge.walked)
            gauge.stats.evictions += evicted
            return False
        gauge.stats.evictions += progress.evicted
        gauge.recent_bytes = progress.recent_bytes + sum(write.size for write in gauge.unswept)
        return progress.has_more
