"""An operator takes voters away, mostly the sound ones, and does not know which nodes are unsound."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from kvorum.cluster.changes import Action
from kvorum_sim.probes import CopyProbe

if TYPE_CHECKING:
    from kvorum.core.ids import NodeId
    from kvorum_sim.copies.stage import Stage

FORCED_SHARE: Final = 0.15
RESTARTED_SHARE: Final = 0.5
"""So often, the unsound nodes start again just before the last sound voter is to go. One may lack its file."""

UNMOUNTED_S: Final = 3.0

_REFUSALS: Final = {"no sound copy": CopyProbe.REFUSED_FOR_DAMAGE, "the replicas differ": CopyProbe.REFUSED_IN_DISPUTE}


async def shrink(stage: Stage) -> None:
    """Try to get down to one voter. Each node is asked for once."""
    world, chance = stage.world, stage.chance
    order = [*stage.choose_sound(len(world.node_ids)), *stage.unsound]
    if chance.random() < 0.25:
        chance.shuffle(order)
    for node_id in order[:-1]:
        if stage.judge.has_given_up:
            return
        await chance.choice((_remove, _remove, _remove, _replace, _start_on_empty_disk))(stage, node_id)
        if world.members().member(node_id) is None:
            world.retire(node_id)
    world.probes[CopyProbe.ONE_VOTER] += len(world.members().voters) == 1


async def _ask(stage: Stage, action: str, node_id: NodeId) -> None:
    world, chance = stage.world, stage.chance
    if stage.judge.sound_voters() == [node_id] and chance.random() < RESTARTED_SHARE:
        world.probes[CopyProbe.BESIDE_RESTARTED] += 1
        unsound = stage.unsound
        stage.stop(*unsound)
        if unsound and chance.random() < 0.5:
            world.disk(chance.choice(unsound)).scan_file = None
        await asyncio.sleep(chance.choice((0.0, 0.5, 1.5)))
        world.loop.call_later(chance.uniform(0, 0.3), stage.start, *unsound)
    answer = await stage.ask(action, node_id, force=chance.random() < FORCED_SHARE)
    world.probes.update(probe for text, probe in _REFUSALS.items() if answer.startswith(text))


async def _remove(stage: Stage, node_id: NodeId) -> None:
    await _ask(stage, Action.REMOVE, node_id)


async def _replace(stage: Stage, node_id: NodeId) -> None:
    """Stop the node first, as the manual says. Its disk stays until its seat is free."""
    stage.stop(node_id)
    await _ask(stage, Action.REPLACE, node_id)
    if node_id not in stage.world.members().voters:
        await _remove(stage, node_id)
    stage.start(node_id)


async def _start_on_empty_disk(stage: Stage, node_id: NodeId) -> None:
    """The node's volume is not mounted. Unless the empty directory gets the seat, the volume comes back."""
    world, unmounted = stage.world, stage.judge.unmounted
    stage.stop(node_id)
    disk = unmounted[node_id] = world.exchange_disk(node_id)
    stage.start(node_id)
    if not await stage.wait(lambda: not world.members().seats(node_id, disk.incarnation), UNMOUNTED_S):
        stage.stop(node_id)
        world.exchange_disk(node_id, disk)
        stage.start(node_id)
        world.probes[CopyProbe.SEAT_KEPT] += stage.judge.sound_voters() == [node_id]
    stage.judge.look()
    del unmounted[node_id]
