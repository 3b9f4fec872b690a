"""
Waits in the queue of a lock or a semaphore, so that a returned permit wakes only a few of the waiters.

The first waiters watch every place ahead, and count the events. The others watch some places before their own, and
read the queue again when one of those changes.

Any holder of a semaphore may be the next to leave, and a waiter that gets its turn changes no key. So a waiter of a
large semaphore *announces* its turn, and those behind it need not watch the holders. An announcement deletes a key
that never exists: watches see that, and nothing is stored.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._calls.watch import WAIT_S
from kvorum_client.errors import KvorumError, LeaseNotFoundError
from kvorum_client.results import WatchRange

if TYPE_CHECKING:
    from kvorum_client._api.client import KvorumClient
    from kvorum_client._calls.watch import Watch
    from kvorum_client.database.locks.renewal import Renewal
    from kvorum_client.subspace import Subspace

LOCKS: Final = "kvorum.locks"
"""Column family of the queues, so that locks and data of the same name have nothing to do with each other."""

LOOK_S: Final = 2.0
"""How often a waiter reads the queue too: the connection of its watch may be dead, or a waiter ahead frozen."""

FAR_LOOK_S: Final = 15.0
"""The same for a waiter that relies on no announcement, and would not be the next even if all holders left."""

FRONT_MAX: Final = 6
"""How many waiters watch every place ahead, at most."""

WAITERS_READ_MAX: Final = 128
"""Places that a waiter reads beyond those that could be the holders'."""

FEW_PERMITS: Final = 8
"""Up to this many permits, waking as many waiters costs less than announcing."""

ANNOUNCES: Final = b'" '
"""How the value of a place ends if its waiter will announce its turn: a space follows the name, which is JSON."""

_announcements: Final[set[asyncio.Task[None]]] = set()
"""Keeps those under way from the garbage collector."""


class Place:
    """One place in a queue, and what its program knows of the places ahead."""

    def __init__(self, client: KvorumClient, queue: Subspace, permits: int, number: int, lease: Renewal) -> None:
        self._client = client
        self._queue = queue
        self._own = queue.pack(number)
        self._permits = permits
        self._front = min(permits + 1, FRONT_MAX)
        self._lease = lease
        self._places: dict[bytes, bytes] = {}
        """Its own place and the nearest ones ahead, with their values, at `_version`."""
        self._version = 0

    @property
    def _rank(self) -> int:
        """How many have to leave before its turn; far back there may be more."""
        return len(self._places) - self._permits

    def has_turn(self) -> bool:
        """Whether fewer places are ahead than there are permits; raises LeaseNotFoundError if the place is gone."""
        if self._own not in self._places or self._lease.ended:
            msg = "the lease has ended while it waited"
            raise LeaseNotFoundError(msg)
        return self._rank <= 0

    async def read(self, version: int | None = None) -> None:
        """Read the queue as it is now, or at a version."""
        tr = self._client.transaction()
        if version is not None:
            tr.set_read_version(version)
        # Safety: a read that reaches the limit gives a rank behind the front, so the front knows every place ahead.
        begin, limit = self._queue.range()[0], self._permits + min(self._permits, WAITERS_READ_MAX) + 2
        found = await tr.get_range(begin, self._own + b"\x00", limit=limit, reverse=True, family=LOCKS)
        self._places, self._version = dict(found), await tr.get_read_version()

    async def wait(self) -> None:
        """After `read`: return once it has its turn, and announce that if others rely on it."""
        if not self.has_turn():
            async with self._client.watch(ranges=self._watched(), from_version=self._version) as watch:
                while not self.has_turn():
                    if not await self._follow(watch):
                        await self.read()
        if self._announces(self._own):
            announcement = asyncio.create_task(self._announce())
            _announcements.add(announcement)
            announcement.add_done_callback(_announcements.discard)

    def _watched(self) -> list[WatchRange]:
        """The ranges to watch: this waiter's place, and keys of which one changes at the latest when its turn comes."""
        end = self._own + b"\x00"
        if self._rank <= self._front:
            return [WatchRange(self._queue.range()[0], end, LOCKS)]
        ahead = sorted(self._places, reverse=True)[1:]
        # Half of the waiters ahead: few wake-ups for each waiter, and few rounds if all holders leave at once.
        nearest = ahead[: self._rank // 2]
        if any(map(self._announces, nearest)):
            signals = WatchRange(self._signal(nearest[-1]), self._signal(self._own), LOCKS)
            return [WatchRange(nearest[-1], end, LOCKS), signals]
        return [WatchRange(ahead[self._permits], end, LOCKS)]

    def _signal(self, place: bytes) -> bytes:
        """The key of a place's announcement. It lies behind all places, and within the rights for the queue."""
        return self._queue.prefix + b"\xfe" + place.removeprefix(self._queue.prefix)

    def _announces(self, key: bytes) -> bool:
        return self._permits > FEW_PERMITS and self._places[key].endswith(ANNOUNCES)

    async def _events(self, watch: Watch) -> tuple[list[Any], int]:
        """The next commits to the watched keys, and the version after them; none if it is time for a look."""
        events: list[Any] = []
        ranges, version = self._watched(), self._version
        is_far = self._rank > self._permits + 1 and self._permits <= FEW_PERMITS
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(FAR_LOOK_S if is_far else LOOK_S):
                while not events:
                    events, version = await watch.poll(ranges, version, WAIT_S)
        return events, version

    async def _follow(self, watch: Watch) -> bool:
        """Wait for a change. True if the events tell all about the places ahead; False if they have to be read."""
        events, version = await self._events(watch)
        if not events or self._rank > self._front or any(event.type == "clear" for event in events):
            return False
        # Safety: these are whole commits. The commit that ends a holder's lease may end this place's lease too.
        for event in events:
            if event.type == "delete":
                self._places.pop(event.key, None)
            else:
                self._places[event.key] = event.value
        self._version = version
        return True

    async def _announce(self) -> None:
        with contextlib.suppress(KvorumError):  # those behind find out at their next look
            await self._client.delete(self._signal(self._own), family=LOCKS)
