"""
Programs that run while a minority is sick: new clients behind the balancer, and two that take a lock in turns.

Both meet the sickness at their worst moment, which chance would seldom choose. The balancer sends a new client's first
dials to the sick node. The sickness begins just after the lock's release, while the waiter dials for its first watch.
"""

from __future__ import annotations

import asyncio
import itertools
import random
from typing import TYPE_CHECKING, Final

from kvorum_client import KvorumClient, KvorumError
from kvorum_client.database.aio import AsyncDatabase
from kvorum_sim.programs.databases import CODEC, SPACE
from kvorum_sim.sockets import SERVICE
from kvorum_sim.timed import KEY, Wait

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum.core.ids import NodeId
    from kvorum_sim.world import World

UNLUCKY_DIALS_MAX: Final = 7
"""The balancer sends up to so many first dials of a new client to the sick node."""
NEW_PAUSE_S: Final = 1.0
"""Between two new clients."""
HOLD_S: Final = 0.5
"""How long a turn at the lock lasts."""
LOCK: Final = "turns"


class Programs:
    """The programs of one episode, with the default settings. No call may fail, and no lock may be lost or shared."""

    def __init__(self, world: World, sick: NodeId) -> None:
        assert world.clients is not None, "a world with an edge"
        self._world, self._sockets, self._sick = world, world.clients.sockets, sick
        self._chance = random.Random(f"{world.seed} programs after {world.faults.total()} episodes")
        self._holds_dials = self._has_held_dial = self._is_locked = False
        self._released_at = 0.0
        self.ready = asyncio.Event()
        """Set at the moment at which the sickness is to begin."""
        self.stopping = False
        self.first_reads: list[Wait] = []
        self.hand_overs: list[Wait] = []
        """The first one begins with the sickness."""

    async def run(self) -> None:
        """Go on until `stopping`."""
        try:
            async with self._database("the holder") as holder, self._database("the waiter") as waiter:
                waiting = await self._release_during_a_dial(holder, waiter)
                await asyncio.gather(waiting, self._take_turns(holder), self._come_anew())
        except KvorumError as problem:
            self._world.violated(f"a program fails beside the sick node {self._sick}: {problem!r}")

    # --- the lock ---

    async def _release_during_a_dial(self, holder: AsyncDatabase, waiter: AsyncDatabase) -> asyncio.Task[None]:
        """Returns the task of the waiter. Its dial goes on when the sickness has begun."""
        await waiter.get(LOCK)
        async with holder.lock(LOCK):
            await asyncio.sleep(HOLD_S)
            self._holds_dials = True
            waiting = asyncio.create_task(self._take_turns(waiter))
            await self._world.until(lambda: self._has_held_dial, within_s=HOLD_S, what="a dial of the waiter")
        self._released_at = self._world.now()
        self.ready.set()
        return waiting

    async def _take_turns(self, db: AsyncDatabase) -> None:
        world = self._world
        while not self.stopping:
            async with db.lock(LOCK):
                if self._is_locked or not self.ready.is_set():
                    world.violated("two programs hold the lock")
                self._is_locked = True
                self.hand_overs.append(Wait("a lock's hand-over", self._released_at, world.now()))
                await asyncio.sleep(HOLD_S)
                self._is_locked, self._released_at = False, world.now()

    def _database(self, place: str) -> AsyncDatabase:
        async def route(host: str) -> str:
            if self._holds_dials and place == "the waiter":
                self._has_held_dial = True
                await self.ready.wait()
            return host

        known = [f"node-{node_id}:9090" for node_id in self._world.node_ids]
        return AsyncDatabase(self._client(place, known, route), SPACE, CODEC)

    # --- new clients ---

    async def _come_anew(self) -> None:
        while not self.stopping:
            await self._connect_and_read(self._chance.randint(0, UNLUCKY_DIALS_MAX))
            await asyncio.sleep(NEW_PAUSE_S)

    async def _connect_and_read(self, unlucky_dials: int) -> None:
        """The later dials go to the other nodes in turn."""
        others = [node_id for node_id in self._world.node_ids if node_id != self._sick]
        balanced = itertools.chain([self._sick] * unlucky_dials, itertools.cycle(others))

        async def route(host: str) -> str:
            return f"node-{next(balanced)}" if host == SERVICE else host

        begun, place = self._world.now(), f"a new client with {unlucky_dials} unlucky dials"
        async with self._client(place, [f"{SERVICE}:9090"], route) as client:
            await client.get(KEY)
            self.first_reads.append(Wait(f"the first read of {place}", begun, self._world.now()))

    def _client(self, place: str, endpoints: list[str], route: Callable[[str], Awaitable[str]]) -> KvorumClient:
        """``route`` says when a dial goes out, and to which host."""
        chance = random.Random(self._chance.random())

        async def connect(
            protocol_factory: Callable[[], asyncio.Protocol], host: str, port: int
        ) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
            return await self._sockets.connect(place, protocol_factory, await route(host), port)

        return KvorumClient(endpoints, connector=connect, random=chance, new_client_id=lambda: chance.randbytes(16))
