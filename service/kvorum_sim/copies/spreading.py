"""Everything that makes a node take a snapshot, or an unsound node lead. Each move leaves a sound voter."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from kvorum.cluster.changes import Action
from kvorum_sim.probes import CopyProbe

if TYPE_CHECKING:
    from kvorum_sim.copies.stage import Stage

WAIT_S: Final = 3.0
"""Enough for an election and a snapshot."""


async def lead_from_unsound(stage: Stage) -> None:
    """An operator moves leadership to an unsound node."""
    if stage.unsound:
        await stage.ask(Action.TRANSFER, stage.chance.choice(stage.unsound))


async def fall_behind(stage: Stage) -> None:
    """Any node is down until it needs a snapshot. An unsound node may lead when it returns."""
    node_id = stage.chance.choice(stage.world.node_ids)
    await stage.leave_behind([node_id])
    await lead_from_unsound(stage)
    stage.start(node_id)


async def _only_unsound_have_the_log(stage: Stage) -> None:
    """Some sound nodes fall behind, and return after the other sound nodes have stopped."""
    world = stage.world
    sound = stage.choose_sound(len(world.node_ids))
    count = min(len(sound) - 1, world.members().quorum - 1)
    behind, others = sound[:count], sound[count:]
    await stage.leave_behind(behind)
    stage.stop(*others)
    stage.start(*behind)
    await asyncio.sleep(WAIT_S)
    unsound = [process for process in world.alive if process.node_id in stage.unsound]
    world.probes[CopyProbe.UNSOUND_LEADER] += any(process.consensus.standing.is_leader for process in unsound)
    stage.start(*others)


async def _lose_disk(stage: Stage) -> None:
    """A sound node starts on an empty disk, if all nodes vote and have the log."""
    world = stage.world
    if await stage.wait(world.converged, WAIT_S) and len(stage.judge.sound_voters()) > 1:
        (node_id,) = stage.choose_sound(1)
        stage.stop(node_id)
        world.wipe(node_id)
        await lead_from_unsound(stage)
        stage.start(node_id)
        await stage.wait(world.converged, WAIT_S)


async def _rebuild_sound_node(stage: Stage) -> None:
    await lead_from_unsound(stage)
    for node_id in stage.choose_sound(1):
        await stage.rebuild(node_id)


async def _restart_without_file(stage: Stage) -> None:
    """Some nodes lose the file ``scan``, perhaps all."""
    world, chance = stage.world, stage.chance
    node_ids = chance.choice((stage.unsound, world.node_ids))
    stage.stop(*node_ids)
    for node_id in node_ids:
        world.disk(node_id).scan_file = None
    await asyncio.sleep(chance.uniform(0, 0.5))
    stage.start(*node_ids)


MOVES: Final = (fall_behind, _only_unsound_have_the_log, _lose_disk, _rebuild_sound_node, _restart_without_file)
