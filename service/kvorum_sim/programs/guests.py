"""
Programs that admit guests for a while, behind backlogs of expired keys; and a feed and a mirror of the same keys.

The writers keep a few rules. Each state that the feed or the mirror shows must obey them too.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
from typing import TYPE_CHECKING, Any, Final

from kvorum.core.operations import Consistency
from kvorum_client import KvorumError
from kvorum_client.database.watches.changes import watched_range
from kvorum_client.database.watches.commit_position import read_position
from kvorum_sim.probes import Probe
from kvorum_sim.programs.databases import SPACE, open_database

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from kvorum.core.ids import Index
    from kvorum_client.database.aio import AsyncDatabase
    from kvorum_client.database.transactions.aio import AsyncTransaction
    from kvorum_client.database.watches.commits import Commit
    from kvorum_sim.model import Reference
    from kvorum_sim.world import World

DUE_KEYS_MAX: Final = 3
"""What one entry deletes in these histories. A guest has two keys, so entries would often stop between them."""
VISITS: Final = (10, 40, 60)
"""Keys that expire together."""
GUESTS_MAX: Final = 3
SEATS: Final = 4
TTLS_S: Final = (0.3, 0.6, 1.0)
HEARD_S: Final = 20.0
"""After the last key has ended, the feed must hear of that within this time."""


class Guests:
    """All these programs in one history. Their keys begin with ``club``."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._chance = random.Random(f"{world.seed} guests")
        self._numbers = itertools.count(1)
        self.stopping = self._has_heard_all = False
        self._copy: dict[Any, Any] = {}
        self._position: str | None = None
        self._apart: list[tuple[Index, str]] = []
        """The states that have one key of a guest without the other."""
        self._visits = open_database(world, "visits")

    async def run(self) -> None:
        """Write until `stopping`, and follow until `finish`."""
        programs = self._admit, self._open_door, self._refresh
        await asyncio.gather(self._follow(), *(self._repeat(each) for each in programs))
        await self._visits.close()

    async def strike(self) -> bool:
        """Write more keys with one deadline than an entry deletes, once the last ones are gone."""
        leader = self._world.leader()
        if leader is None or leader.executor.lifetimes.deadlines > max(VISITS):
            return False
        visits = {("visit", next(self._numbers)): 0 for _ in range(self._chance.choice(VISITS))}
        with contextlib.suppress(KvorumError):
            await self._visits.set_many(visits, ttl=self._chance.choice(TTLS_S))
            return True
        return False

    async def finish(self) -> None:
        """All keys have ended: wait until the feed has heard of that."""
        await self._world.until(lambda: not self._copy, within_s=HEARD_S, what="the feed to lose all its keys")
        self._has_heard_all = True

    def judge(self, reference: Reference) -> None:
        """A guest's keys may go apart only if more keys have their deadline than one entry deletes."""
        for version, finding in self._apart:
            if not reference.backlog.is_divided(version):
                self._world.violated(finding)

    async def _repeat(self, program: Callable[[AsyncDatabase], Awaitable[None]]) -> None:
        async with open_database(self._world, program.__name__, consistency=Consistency.READ_INDEX) as db:
            while not self.stopping:
                with contextlib.suppress(KvorumError):
                    await program(db)
                await asyncio.sleep(self._chance.uniform(0.02, 0.2))

    # --- writers ---

    async def _admit(self, db: AsyncDatabase) -> None:
        """A guest has a record and a seat, which end together. The seat's key is all that says whether it is free."""
        guest, seat, ttl = next(self._numbers), self._chance.randrange(SEATS), self._chance.choice(TTLS_S)

        async def admit(tr: AsyncTransaction) -> None:
            if await tr.get(("club", "seat", seat)) is None and await tr.count(("club", "guest")) < GUESTS_MAX:
                tr.set(("club", "guest", guest), seat, ttl=ttl)
                tr.set(("club", "seat", seat), guest, ttl=ttl)

        await db.run(admit)

    async def _open_door(self, db: AsyncDatabase) -> None:
        """Nobody replaces the keeper of the door, and the count of knocks only rises."""
        await db.set_if_absent(("club", "door"), next(self._numbers), ttl=self._chance.choice(TTLS_S))
        await db.increment(("club", "knocks"), ttl=self._chance.choice(TTLS_S))

    # --- readers ---

    async def _refresh(self, db: AsyncDatabase) -> None:
        """A guest's number is never used again."""
        async with db.mirror("club") as mirror:
            for _ in range(10):
                await asyncio.sleep(0.1)
                guests = [key for key in mirror if key[1] == "guest"]
                gone = [key for key in guests if await db.get(key) is None]
                await mirror.refresh()
                state = mirror.snapshot()
                self._judge_state("a mirror", state, state.version)
                if shown := [key for key in gone if key in state]:
                    self._world.violated(f"a refreshed mirror shows {shown}, which a read has missed")

    async def _follow(self) -> None:
        """Begin anew from the saved position whenever nothing comes for a while."""
        async with open_database(self._world, "feed") as db:
            while not self._has_heard_all:
                with contextlib.suppress(TimeoutError):
                    async with db.commits("club", after=self._position) as feed:
                        while not self._has_heard_all:
                            self._apply(await feed.next(timeout=3))

    def _apply(self, commit: Commit) -> None:
        before = {} if commit.starts_over else self._copy
        changed = before | {change.key: change.value for change in commit.changes}
        self._copy = {key: value for key, value in changed.items() if value is not None}
        self._position = commit.position
        if not commit.loading:
            position = read_position(commit.position, *watched_range(SPACE, "club", None))
            self._judge_state("a feed", self._copy, position.version)
        if not commit.starts_over:
            self._judge_step(before, self._copy)

    def _judge_step(self, before: Mapping[Any, Any], after: Mapping[Any, Any]) -> None:
        world, door, knocks = self._world, ("club", "door"), ("club", "knocks")
        if door in before and after.get(door, before[door]) != before[door]:
            world.violated(f"a feed shows that {after[door]} has taken the door from {before[door]}")
        if knocks in after and after[knocks] < before.get(knocks, 0):
            world.violated(f"a feed shows that a counter has fallen from {before[knocks]} to {after[knocks]}")
        if (leader := world.leader()) is not None and leader.executor.lifetimes.backlog.clock_ms:
            world.probes[Probe.FEED_IN_BACKLOG] += any(not leader.executor.get(b"", SPACE.pack(key)) for key in after)

    def _judge_state(self, reader: str, state: Mapping[Any, Any], version: Index) -> None:
        guests = {key[2]: seat for key, seat in state.items() if key[1] == "guest"}
        seated = {guest: key[2] for key, guest in state.items() if key[1] == "seat"}
        if len(guests) > min(GUESTS_MAX, len(set(guests.values()))):
            self._world.violated(f"{reader} shows too many guests for the club or for a seat: {guests}")
        if guests != seated:
            self._apart.append((version, f"{reader} shows guests without their seats: {guests}, and seats {seated}"))
