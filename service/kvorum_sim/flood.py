"""A flood: programs begin twice as many large writes as the nodes can apply, while a bystander renews a lease."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Final

from kvorum_client import KvorumError, OverloadedError
from kvorum_sim.programs.databases import open_database

if TYPE_CHECKING:
    from kvorum_client.database import AsyncDatabase, AsyncTransaction
    from kvorum_sim.world import World

PROGRAMS: Final = 8
KEYS: Final = 100
WRITE_BYTES: Final = 2500
"""About the size of its log entry."""
CAPACITY: Final = 50
"""Writes a second."""

FLOOD_S: Final = 4.0
BYSTANDER_S: Final = 0.8
"""The longest that a renewal or a light call may take. The smallest window alone is 0.1 s of such slow nodes' work."""


async def _count_and_write(tr: AsyncTransaction) -> None:
    tr.add("flood", 1)
    for number in range(KEYS):
        tr.delete(("flood", number))


class Flood:
    """One episode."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._end = world.now() + FLOOD_S
        self._in_time = self._acknowledged = 0

    async def play(self) -> None:
        """Flood the cluster, and check renewals, goodput, and that exactly the acknowledged writes were applied."""
        world = self._world
        for node_id in world.node_ids:
            world.disk(node_id).apply_s_per_byte = 1 / (CAPACITY * WRITE_BYTES)
        async with open_database(world, "the bystander") as db:
            await asyncio.gather(self._renew(db), *map(self._program, range(PROGRAMS)))
            applied = await db.get("flood")
        for node_id in world.node_ids:
            world.disk(node_id).apply_s_per_byte = 0.0
        if applied != self._acknowledged:
            world.violated(f"{self._acknowledged} writes of the flood were acknowledged, and {applied} applied")
        if self._in_time < CAPACITY * FLOOD_S / 2:
            world.violated(f"only {self._in_time} writes were done during the flood")

    async def _renew(self, db: AsyncDatabase) -> None:
        world, lease = self._world, await db.client.grant_lease(3)
        while (began := world.now()) < self._end:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(db.client.renew_lease(lease), 2 * BYSTANDER_S)
            if world.now() - began > BYSTANDER_S:
                world.violated(f"a renewal has waited behind the flood for {world.now() - began:.3f} s")
            await asyncio.sleep(0.1)
        await db.client.revoke_lease(lease)

    async def _program(self, number: int) -> None:
        """Begins its writes at random times, whether or not the earlier ones have ended."""
        world = self._world
        async with open_database(world, f"flooding program {number}") as db:
            count = round(2 * CAPACITY * FLOOD_S / PROGRAMS)
            await asyncio.gather(*(self._write(db, world.chance.uniform(0, FLOOD_S)) for _ in range(count)))

    async def _write(self, db: AsyncDatabase, after_s: float) -> None:
        await asyncio.sleep(after_s)
        try:
            await db.run(_count_and_write)
        except OverloadedError:
            return
        except KvorumError as problem:
            self._world.violated(f"a write of the flood fails otherwise than for overload: {problem!r}")
        self._acknowledged += 1
        self._in_time += self._world.now() < self._end
