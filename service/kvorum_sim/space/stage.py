"""A cluster on small volumes, a program that fills it, and the checks that hold all the time."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from kvorum.core.codec import encode_delete, encode_set
from kvorum.core.errors import ErrorCode
from kvorum.space.reserve import RESERVE_PARTS
from kvorum.space.watch import LOOK_S
from kvorum_sim.linearizability import Outcome
from kvorum_sim.restarts import is_upgraded

if TYPE_CHECKING:
    from kvorum_sim.process import Process
    from kvorum_sim.world import World

VALUE_BYTES: Final = 64 * 1024
WRITERS: Final = 8
SETTLED_S: Final = 30.0

REFUSED_S: Final = 3.0
"""A store counts as filled when it has refused all writes for so long. A flush or a merge makes room for a while."""


def value_of(key: bytes) -> bytes:
    """What the program stores under a key."""
    return key.ljust(VALUE_BYTES, b".")


class Stage:
    """The program asks only a settled cluster, so each of its writes must succeed, or be refused for lack of space."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.stored: list[bytes] = []
        self.absent: list[bytes] = []
        """The keys that were refused or deleted."""
        self._count = 0

    async def start(self) -> None:
        """Start all nodes that are down, and wait until they agree."""
        world = self.world
        for node_id in world.node_ids:
            if world.process(node_id) is None:
                world.start(node_id)
        await world.until(lambda: world.converged() and is_upgraded(world), within_s=SETTLED_S, what="a cluster")

    @property
    def leader(self) -> Process:
        """The node that serves."""
        return self.world.leader() or self.world.violated("a cluster without faults has no leader")

    async def write(self, what: str, body: bytes, reserve: int = 0, through: Process | None = None) -> bool:
        """Write, by default through any node; False if the store is full."""
        world = self.world
        process = through or world.chance.choice(world.alive)
        outcome, call = await world.write(process.node_id, what, body, reserve)
        self.judge_disks()
        refusal = call and call.refusal
        if outcome != Outcome.OK and not (refusal and refusal.code == ErrorCode.QUOTA_EXCEEDED):
            world.violated(f"{what} has failed in a cluster without faults: {refusal}")
        return outcome == Outcome.OK

    async def add(self, through: Process | None = None) -> bool:
        """Store a new key."""
        self._count += 1
        key = b"key-%d" % self._count
        is_taken = await self.overwrite(key, through)
        (self.stored if is_taken else self.absent).append(key)
        return is_taken

    async def overwrite(self, key: bytes, through: Process | None = None) -> bool:
        """Store a key again, which makes garbage."""
        return await self.write(f"set {key!r}", encode_set(b"", key, value_of(key)), through=through)

    async def log_in(self) -> bool:
        """Store a session, as the back ends for Django and Flask do."""
        return await self.write("session", encode_set(b"", b"session", b"user"), RESERVE_PARTS[b"sessions"])

    async def delete(self, count: int) -> None:
        """Delete the oldest keys, which even a full store must allow."""
        deleted, self.stored = self.stored[:count], self.stored[count:]
        for key in deleted:
            if not await self.write(f"delete {key!r}", encode_delete(b"", key)):
                self.world.violated("a full store refuses a delete")
        self.absent += deleted

    async def fill(self) -> None:
        """Add keys as fast as the cluster takes them, until it takes no more."""
        taken_at = self.world.now()
        while self.world.now() - taken_at < REFUSED_S:
            if any(await asyncio.gather(*(self.add() for _ in range(WRITERS)))):
                taken_at = self.world.now()
            else:
                await asyncio.sleep(LOOK_S)

    async def until_writable(self, within_s: float) -> None:
        """Try a write now and then, as a program does. No operator helps."""
        end = self.world.now() + within_s
        while not await self.add():
            if self.world.now() > end:
                self.world.violated(f"the cluster takes no write within {within_s:g} s, although keys were deleted")
            await asyncio.sleep(1.0)

    def judge_disks(self) -> None:
        """A node's own files must never cost its vote."""
        for process in self.world.alive:
            assert process.small_site is not None
            free_bytes = min(disk.free_bytes for disk in process.small_site.disks())
            if free_bytes < 0 or process.small_site.watch.plan.must_withdraw:
                process.violated(f"has filled a disk with its own files: {free_bytes} bytes are free")

    async def judge_keys(self) -> None:
        """Every node has each acknowledged write, and no refused one."""
        world = self.world
        await world.until(world.converged, within_s=SETTLED_S, what="all nodes to agree")
        world.check_equal_states()
        expected = {key: value_of(key) for key in self.stored} | dict.fromkeys(self.absent)
        for key, value in expected.items():
            if self.leader.executor.get(b"", key) != value:
                world.violated(f"{key!r} is {'lost' if value else 'there, although it was refused or deleted'}")
