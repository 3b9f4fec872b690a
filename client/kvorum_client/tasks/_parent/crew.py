"""
Which workers watch a queue, so that a job costs the same among a hundred workers as among three.

A crew is the workers with the same queues, tasks and schedules: each can stand in for any other. A crew has a roster
for its chores, and one for each kind of slot, in which its idle workers stand. Only the first workers of a roster watch
the queues. The others watch the places just ahead of their own.

Rosters only spare requests. Any worker may claim a job or do a chore at any time.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
import math
import zlib
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvorum_client.tasks._stored import schema

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum_client import KvorumClient, Transaction
    from kvorum_client.database import Subspace

FRONT: Final = 3
"""So many workers of a roster watch the queues."""
RANK_MAX: Final = 20
"""Places ahead of its own that a worker counts."""
GLANCE_S: Final = 0.5
"""A resting worker looks at its queues after this time for each place ahead, because the workers there may hang."""
SETTLE_S: Final = 0.02
"""A worker that is busy or idle for a shorter time does not tell its crew."""


class Place:
    """A worker's key in one roster, and what the worker knows of the keys ahead."""

    def __init__(self, space: Subspace, crew: str, roster: str, worker: str) -> None:
        self.roster = schema.PLACE.range(space, crew, roster)
        # By lot, since the oldest workers often share a machine and its fate.
        self.own = schema.PLACE.key(space, crew, roster, zlib.crc32(f"{worker}{roster}".encode()), worker)
        self.is_taken = False
        self.ahead: list[bytes] = []
        self.is_stale = True

    @property
    def is_in_front(self) -> bool:
        """Whether the worker is one of those that watch the queues."""
        return len(self.ahead) < FRONT

    @property
    def span(self) -> tuple[bytes, bytes]:
        """The keys whose change may bring the worker to the front, or away from it."""
        return self.roster[0] if self.is_in_front else self.ahead[-FRONT], self.own + b"\x00"

    async def read(self, tr: Transaction) -> None:
        """Read the places ahead, and delete those that an import has brought without their leases."""
        pairs = await tr.snapshot.get_range(self.roster[0], self.own + b"\x00", limit=RANK_MAX + 1, reverse=True)
        keys = [key for key, _ in reversed(pairs)]
        left = await tr.ttl_many(keys) if keys else []
        for key, ttl in zip(keys, left, strict=True):
            if ttl == math.inf:
                tr.delete(key)  # the watch reports it
        self.ahead, self.is_taken = [key for key in keys if key != self.own], self.own in keys

    def hear(self, key: bytes, *, exists: bool) -> None:
        """Follow a change in the roster."""
        if key == self.own:
            self.is_taken = self.is_stale = exists
        elif exists:
            self.ahead = sorted({*self.ahead, key})[-RANK_MAX:]
        elif not self.is_in_front:
            self.is_stale = True
        elif key in self.ahead:
            self.ahead.remove(key)


class Crew:
    """One worker's places. Workers whose ``abilities`` are equal as JSON form a crew."""

    def __init__(self, client: KvorumClient, space: Subspace, abilities: object, worker: str) -> None:
        self._client, name = client, hashlib.sha256(json.dumps(abilities).encode()).hexdigest()[:16]
        self.chores = Place(space, name, "chores", worker)
        self.idle = {kind: Place(space, name, kind, worker) for kind in ("blocking", "async")}
        self._places = [self.chores, *self.idle.values()]
        self.is_large = False
        """In a small crew all workers watch, and none says that it is idle."""
        self._told: set[Place] = {self.chores}
        self.changed = asyncio.Event()
        """The worker may want other places than it has."""
        self._heard = asyncio.Event()

    @property
    def spans(self) -> list[tuple[bytes, bytes]]:
        """What to watch for `hear`."""
        idle = [each.span if each.is_taken else (each.own, each.own + b"\x00") for each in self.idle.values()]
        return [self.chores.roster if self.chores.is_in_front else self.chores.span, *idle]

    def forget(self) -> None:
        """Have the next `refresh` read the rosters anew."""
        for place in self._places:
            place.is_stale = place.is_taken or place is self.chores or place in self._told

    def hear(self, event: Any) -> None:
        """Follow a change in `spans`."""
        for place in self.idle.values():
            if place.roster[0] <= event.key < place.roster[1]:
                place.hear(event.key, exists=event.value is not None)
                return
        self.chores.is_stale = True

    async def refresh(self) -> None:
        """Read what the changes have left open."""
        for place in self._places:
            if place.is_stale:
                await self._client.run(partial(self._read, place))
                place.is_stale = False
        self.changed.set()
        self._heard.set()

    async def _read(self, place: Place, tr: Transaction) -> None:
        await place.read(tr)
        if place is self.chores:
            self.is_large = (
                not place.is_in_front or len(await tr.snapshot.get_range(*place.roster, limit=FRONT + 1)) > FRONT
            )

    async def tell(self, wanted: Callable[[], tuple[set[Place], set[Place]]], lease: Callable[[], int]) -> None:
        """
        Take and leave places at the next change. ``wanted`` gives the places to have, and those with a backlog.

        A worker that leaves a backlog behind deletes the last places too. Their workers then look for jobs and do the
        same, so a backlog reaches a large crew in a few rounds.
        """

        def differing() -> list[Place]:
            places = wanted()[0]
            return [each for each in self._places if not (each in places) == each.is_taken == (each in self._told)]

        async def write(tr: Transaction) -> None:
            for place in changes:
                tr.set(place.own, b"true", lease=lease()) if place in places else tr.delete(place.own)
                if place in backlogs:
                    for key, _ in await tr.snapshot.get_range(*place.roster, limit=FRONT, reverse=True):
                        tr.delete(key)

        while not differing():
            self.changed.clear()
            await self.changed.wait()
        await asyncio.sleep(SETTLE_S)
        if changes := differing():
            places, backlogs = wanted()
            await self._client.run(write)
            self._told = places
            await self._until(lambda: all(each.is_taken == (each in places) for each in changes), GLANCE_S)

    async def _until(self, condition: Callable[[], bool], within_s: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                while not condition():
                    self._heard.clear()
                    await self._heard.wait()
