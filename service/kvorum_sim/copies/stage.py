"""What all episodes need: planted faults, waits, and faults in the background."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, Final

from kvorum.cluster.changes import Change
from kvorum.rebuild.report import Phase
from kvorum_sim import nemesis
from kvorum_sim.copies.judge import Judge, unreadable_keys
from kvorum_sim.copies.keys import BUSY, KEPT, row_of
from kvorum_sim.probes import CopyProbe
from kvorum_sim.restarts import restart
from kvorum_sim.scans import has_compared
from kvorum_sim.volume import table_of

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Sequence

    from kvorum.core.ids import NodeId
    from kvorum_sim.world import World

SETTLED_S: Final = 30.0
"""Without faults, a scan finds what is planted within this time, and the nodes agree."""

GAP_S: Final = 1.0
"""The mean time between two faults in the background."""

CHANGE_S: Final = 3.0
POLL_S: Final = 0.02
BURST: Final = 8
_BURST_CLIENT: Final = 50


class Stage:
    """A settled cluster that has all kept keys. ``faults`` are kinds of `nemesis`."""

    def __init__(self, world: World, faults: Sequence[str]) -> None:
        self.world, self.chance = world, world.chance
        self.judge = Judge(world)
        self._faults = faults
        self._written = 0

    @property
    def unsound(self) -> list[NodeId]:
        """The nodes whose stores cannot give every kept key."""
        return [node_id for node_id in self.world.node_ids if unreadable_keys(self.world.engine(node_id))]

    def choose_sound(self, count: int) -> list[NodeId]:
        """Some sound voters. In half of the cases, the leader is the first of them."""
        sound, leader = self.judge.sound_voters(), self.world.leader()
        self.chance.shuffle(sound)
        if leader is not None and self.chance.random() < 0.5:
            sound.sort(key=lambda node_id: node_id != leader.node_id)
        return sound[:count]

    async def wait(self, condition: Callable[[], bool], seconds: float) -> bool:
        """Returns whether the condition has come true in time."""
        end = self.world.now() + seconds
        while not condition() and self.world.now() < end:  # noqa: ASYNC110 - polls virtual time
            await asyncio.sleep(POLL_S)
        return condition()

    async def settle(self) -> None:
        """Without faults and without an operator, all nodes must come to vote, and to apply the whole log."""
        await self.world.until(self.world.converged, within_s=SETTLED_S, what="all nodes to agree")

    # --- planting ---

    def lose(self, node_id: NodeId, key: bytes) -> None:
        """A store loses a key, and no read fails."""
        world = self.world
        world.remark(f"node {node_id} loses {key!r}")
        world.probes[CopyProbe.LOSS_ON_LEADER] += world.leader() is world.process(node_id)
        self.judge.plant_loss(node_id, key)

    async def until_compared(self) -> None:
        """Wait until each node knows of a whole round that has begun after this call."""
        world, after = self.world, self.world.inspector.committed.last + 1
        writer = next(process.node_id for process in world.alive if not process.damage.is_outvoted)
        await self.write(_BURST_CLIENT, writer)  # an idle cluster would never reach that index

        def all_know() -> bool:
            return all(has_compared(world.process(node_id), after) for node_id in world.node_ids)

        await world.until(all_know, within_s=SETTLED_S, what="a complete scan")
        await asyncio.sleep(POLL_S)  # for the threads that save the result
        self.judge.look()
        has_majority = len(self.judge.sound_voters()) >= world.members().quorum
        self.judge.is_decided = has_majority and not world.losses.may_have_majority

    async def corrupt(self, node_ids: Sequence[NodeId]) -> None:
        """Give the table of a kept key a wrong checksum on each node, and wait until their scans have met it."""
        world = self.world
        for node_id in node_ids:
            world.remark(f"a checksum of node {node_id} is wrong")
            world.folder(node_id).corrupt = frozenset({table_of(row_of(self.chance.choice(KEPT)))})

        def all_have_met_it() -> bool:
            return all(world.disk(node_id).volume.has_met_wrong_checksum for node_id in node_ids)

        await world.until(all_have_met_it, within_s=SETTLED_S, what="a scan to meet the wrong checksums")

    # --- faults ---

    @asynccontextmanager
    async def under_faults(self) -> AsyncIterator[None]:
        """Cause faults until the end of the block. The last one is over by then."""
        is_over = asyncio.Event()
        striking = asyncio.ensure_future(self._strike(is_over))
        try:
            yield
        finally:
            is_over.set()
        await striking

    async def _strike(self, is_over: asyncio.Event) -> None:
        world = self.world
        while self._faults and not await self.wait(is_over.is_set, self.chance.expovariate(1 / GAP_S)):
            kind = self.chance.choice(self._faults)
            if len(world.node_ids) > 1 and await nemesis.KINDS[kind](world):
                world.faults[kind] += 1

    def stop(self, *node_ids: NodeId) -> None:
        """Kill nodes, or cut their power. No other fault starts them again."""
        for node_id in node_ids:
            self.world.refused.add(node_id)
            if self.world.process(node_id) is not None:
                self.world.crash(node_id, power=self.chance.random() < 0.5)

    def start(self, *node_ids: NodeId) -> None:
        """Undo `stop`."""
        for node_id in node_ids:
            self.world.refused.discard(node_id)
            restart(self.world, node_id)

    async def leave_behind(self, node_ids: Sequence[NodeId]) -> None:
        """Stop nodes, and write until they need a snapshot. Other faults may prevent that."""
        world = self.world
        self.stop(*node_ids)
        last, end = world.inspector.committed.last + 2 * BURST, world.now() + 2 * CHANGE_S

        def all_logs_are_cut() -> bool:
            machines: list[Any] = [process.consensus.standing.machine for process in world.alive]
            return all(machine is not None and machine.log.base_index > last for machine in machines)

        while not all_logs_are_cut() and world.now() < end:
            leader = world.leader()
            if leader is not None:
                await asyncio.gather(*(self.write(_BURST_CLIENT + number, leader.node_id) for number in range(BURST)))
            await asyncio.sleep(POLL_S)

    # --- clients and the operator ---

    async def write(self, client: int, node_id: NodeId) -> str:
        """Give a busy key a new value; returns the outcome."""
        self._written += 1
        return (await self.world.set(client, node_id, self.chance.choice(BUSY), b"%d" % self._written)).outcome

    async def ask(self, action: str, node_id: NodeId, *, force: bool = False) -> str:
        """Ask any node for a change, as `kvorum member` does. Returns its answer."""
        world = self.world
        if not (running := [process for process in world.alive if process.consensus.standing.machine is not None]):
            await asyncio.sleep(GAP_S)
            return "no node runs"
        if force:
            self.judge.forced.add(node_id)
        answer = self.chance.choice(running).change(Change(action, node_id, force=force), CHANGE_S)
        await asyncio.wait([answer])
        text = "the node has ended" if answer.cancelled() else answer.result().text
        world.remark(f"{action} {node_id}{' by force' if force else ''}: {text}")
        return text

    async def rebuild(self, node_id: NodeId) -> None:
        """Ask a node to rebuild its store, and wait until that has ended in any way."""
        if (process := self.world.process(node_id)) is None:
            return
        await asyncio.wait([process.loop.create_task(process.rebuilder.ask(node_id, begin=True, trust_leader=True))])
        await self.wait(lambda: not process.alive or process.rebuilder.phase not in Phase.RUNNING, SETTLED_S)
