"""On the leader: when the time of each lease is up. Every leadership counts anew (consensus/DESIGN.md#expiry)."""

from __future__ import annotations

import heapq
from itertools import takewhile
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from kvorum.core.ids import Index
    from kvorum.statemachine.expiry.expiry import Lease

LOOK_S: Final = 0.1
"""A lease whose end was proposed is looked at again this soon."""

WAKE_S: Final = 60.0
"""Every lease is looked at this often, so that nothing is left for long of those that were revoked."""

TAKEN_IN_MAX: Final = 4000
"""Leases whose time begins, or goes on, in one tick: a few milliseconds."""

ENDED_MAX: Final = 1000
"""Leases and keys after which one entry ends no further lease: 20 ms."""


class LeaseTimes:
    """The leader's record of when each lease runs out. All times are those of `Timekeeper.now`."""

    def __init__(self) -> None:
        self._ended_at: dict[Index, float] = {}
        """When the time of each lease is up."""
        self._wakes: list[tuple[float, Index]] = []
        """A heap: when to look at each lease next."""
        self._fresh: list[Index] = []
        """Leases whose time has not begun."""
        self._newest: Index = 0

    def take_in(self, leases: dict[Index, Lease], now: float, used_s: Callable[[Index], float]) -> None:
        """Begin to count for leases that are new here; ``used_s`` says how much of its time one has had already."""
        newest = next(reversed(leases), 0)
        if newest > self._newest:
            before = self._newest
            self._fresh += takewhile(lambda lease_id: lease_id > before, reversed(leases))
            self._newest = newest
        taken = self._fresh[-TAKEN_IN_MAX:]
        del self._fresh[-TAKEN_IN_MAX:]
        for lease_id in taken:
            lease = leases.get(lease_id)
            if lease is not None:
                end = self._ended_at[lease_id] = now + lease.ttl_ms / 1000 - used_s(lease_id)
                heapq.heappush(self._wakes, (min(end, now + WAKE_S), lease_id))

    def extend(self, leases: dict[Index, Lease], lease_ids: Iterable[Index], now: float) -> None:
        """Each of these leases has its whole time again, from now on."""
        for lease_id in lease_ids:
            lease = leases.get(lease_id)
            if lease is not None and lease_id in self._ended_at:  # else its time has yet to begin
                self._ended_at[lease_id] = now + lease.ttl_ms / 1000

    def has_work(self, now: float) -> bool:
        """Whether some lease has yet to be taken in, or to be looked at."""
        return bool(self._fresh or (self._wakes and self._wakes[0][0] <= now))

    def run_out(self, leases: dict[Index, Lease], now: float) -> tuple[Index, ...]:
        """Leases whose time is up, as many as one entry may end."""
        ended_at, wakes = self._ended_at, self._wakes
        found: list[Index] = []
        work = looked = 0
        while wakes and wakes[0][0] <= now and work < ENDED_MAX and looked < TAKEN_IN_MAX:
            _, lease_id = heapq.heappop(wakes)
            looked += 1
            lease = leases.get(lease_id)
            if lease is None:
                ended_at.pop(lease_id, None)
                continue
            end = ended_at[lease_id]
            if end <= now:
                found.append(lease_id)
                work += 1 + lease.keys
            # Also one that ends: should its entry get lost, it is looked at again.
            heapq.heappush(wakes, (min(max(end, now + LOOK_S), now + WAKE_S), lease_id))
        return tuple(found)
