"""Faults that damage running nodes: reads that fail for a while, and wrong checksums that last."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final

from kvorum.core.damage import Condition
from kvorum_sim import members
from kvorum_sim.linearizability import Outcome
from kvorum_sim.probes import Probe
from kvorum_sim.restarts import restart, supervise, victim
from kvorum_sim.volume import ALL_TABLES, COLD_TABLE, NO_OUTAGE, Outage, table_of, tables_of_kind

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum.core.ids import NodeId
    from kvorum_sim.process import Process
    from kvorum_sim.world import World

READ_ERRORS: Final = "read errors"
WRONG_CHECKSUM: Final = "wrong checksum"

OUTAGES_S: Final = (0.1, 1.0, 2.0, 5.0)
"""The longest outage outlasts a restart, and the first attempt to read a file again."""

NEGLECT_S: Final = (0.5, 2.0, 4.0)
"""How long a node lives with a wrong checksum before anybody acts."""

COMPACTION_GAP_S: Final = 0.5
"""The mean time between two compactions that meet a bad table."""

RECOVERED_S: Final = 30.0
"""After the last error, the cluster has so long to take a write, and so long again to lose its marks."""

POLL_S: Final = 0.1
_JUDGE_CLIENT: Final = 98


async def _read_errors(world: World) -> bool:
    """Let reads fail for a while, on one node or on all."""
    chance, process = world.chance, victim(world)
    if process is None:
        return False
    supervise(world)
    node_ids = chance.choice(((process.node_id,), world.node_ids))
    volumes = [world.disk(node_id).volume for node_id in node_ids]
    failures_before = sum(len(volume.failures) for volume in volumes)
    outage = _draw_outage(world, process)
    world.remark(f"reads fail on the nodes {node_ids}")
    for volume in volumes:
        volume.outage = outage
    await _live_with_damage(world, node_ids, chance.choice(OUTAGES_S))
    for volume in volumes:
        volume.outage = NO_OUTAGE
    world.remark("reads work again")
    return sum(len(volume.failures) for volume in volumes) > failures_before


def _draw_outage(world: World, process: Process) -> Outage:
    chance = world.chance
    if chance.random() < 0.2:
        return Outage(ALL_TABLES, log=True, recovery=True, mark=True)
    log, recovery, mark = (chance.random() < share for share in (0.3, 0.1, 0.2))
    return Outage(_draw_tables(world, process), log=log, recovery=recovery, mark=mark)


def _draw_tables(world: World, process: Process) -> frozenset[int]:
    """The table of one row, the tables of all rows of its kind, or a table that only compactions read."""
    with process.disk.volume.spared():
        keys = [key for key, _ in process.staging.engine.iterate(b"", b"\xff")]
    if not keys:
        return frozenset({COLD_TABLE})
    key = world.chance.choice(keys)
    return frozenset(world.chance.choice(([table_of(key)], tables_of_kind(key), [COLD_TABLE])))


async def _live_with_damage(world: World, node_ids: tuple[NodeId, ...], seconds: float) -> None:
    """Wait. In two cases of three, compactions meet the bad tables meanwhile."""
    chance, end = world.chance, world.now() + seconds
    compacts = chance.random() < 2 / 3
    while world.now() < end:
        await asyncio.sleep(POLL_S)
        for process in world.alive:
            if compacts and process.node_id in node_ids and chance.random() < POLL_S / COMPACTION_GAP_S:
                process.staging.engine.compact()


async def wrong_checksum(world: World, treat: Callable[[World, NodeId], Awaitable[None]]) -> bool:
    """Corrupt tables of one node, treat that node, and replace it if the damage is left. This can cost its vote."""
    process = victim(world)
    if process is None or world.changing or len(world.members().voters) < len(world.node_ids):
        return False
    supervise(world)
    node_id = process.node_id
    world.changing = True
    try:
        if not await members.until_all_hold(world) or (process := world.process(node_id)) is None:
            return False
        world.remark(f"a checksum of node {node_id} is wrong")
        process.staging.engine.folder.corrupt = _draw_tables(world, process)
        failures = process.disk.volume.failures
        failures_before = len(failures)
        await treat(world, node_id)
        return await _replace_damaged_node(world, node_id) and len(failures) > failures_before
    finally:
        world.changing = False


async def _neglect(world: World, node_id: NodeId) -> None:
    chance = world.chance
    await _live_with_damage(world, (node_id,), chance.choice(NEGLECT_S))
    if chance.random() < 0.5 and world.process(node_id) is not None:
        world.crash(node_id, power=chance.random() < 0.5)
        world.probes[Probe.CHECKSUM_INHERITED] += world.folder(node_id).was_marked_corrupt
        restart(world, node_id)
        await _live_with_damage(world, (node_id,), chance.choice(NEGLECT_S))


async def _replace_damaged_node(world: World, node_id: NodeId) -> bool:
    """What an operator does about lasting damage; returns whether the node votes again."""
    while node_id in world.refused:  # noqa: ASYNC110 - another fault still has a bit of this disk to flip back
        await asyncio.sleep(POLL_S)
    if not world.folder(node_id).corrupt:
        return True  # a snapshot has replaced the store
    return await members.replace_disk(world, node_id)


async def judge_recovery(world: World) -> None:
    """After the last error, the cluster must take writes again and lose all marks, without an operator."""
    if world.supervisor is None:
        return  # nothing was damaged
    end = world.now() + RECOVERED_S
    while not await _takes_write(world):
        if world.now() > end:
            conditions = {process.node_id: process.damage.condition for process in world.alive}
            world.violated(f"the cluster takes no write although all files are sound again: {conditions}")
        await asyncio.sleep(POLL_S)

    def all_are_sound() -> bool:
        return all(_is_sound(world.process(node_id)) for node_id in world.node_ids if node_id not in world.leaving)

    await world.until(all_are_sound, within_s=RECOVERED_S, what="all nodes to run without a mark")


async def _takes_write(world: World) -> bool:
    write = await world.set(_JUDGE_CLIENT, world.chance.choice(world.node_ids), b"recovered", b"yes")
    return write.outcome == Outcome.OK


def _is_sound(process: Process | None) -> bool:
    if process is None:
        return False
    engine = process.staging.engine
    return process.damage.condition == Condition.SOUND and engine.folder.mark is None and not engine.stopped_by


KINDS: Final[dict[str, Callable[[World], Awaitable[bool]]]] = {
    READ_ERRORS: _read_errors,
    WRONG_CHECKSUM: partial(wrong_checksum, treat=_neglect),
}
