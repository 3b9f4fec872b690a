"""Faults in which one follower does not finish reading its store, while a healthy majority compares its data."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final

from kvorum.cluster.changes import Action
from kvorum.rebuild.report import Phase
from kvorum_sim import members
from kvorum_sim.probes import Probe

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum_sim.process import Process
    from kvorum_sim.world import World

    type Step = Callable[[World, Process], Awaitable[bool]]

IN_SNAPSHOT: Final = "slow voter in a snapshot"
IN_REBUILD: Final = "slow voter in a rebuild"

PROGRESS_S: Final = members.CHANGE_S
"""How long a healthy majority may take for a step. The slow voter reads for longer."""

FLUSH_S: Final = 0.2
POLL_S: Final = 0.05


async def _beside_slow_voter(world: World, step: Step, what: str) -> bool:
    """Other faults end first, and none begins meanwhile. So only the slow voter could be the reason for a wait."""
    if world.changing or len(world.members().voters) < len(world.node_ids):
        return False
    world.changing = world.sparing = True
    try:
        is_calm = await _until(world, lambda: world.strikes == 1) and await members.until_all_hold(world)
        if not is_calm or (leader := world.leader()) is None:
            return False
        slow, healthy = world.chance.sample([each for each in world.alive if each is not leader], 2)
        world.remark(f"{slow!r} reads slowly during {what}")
        elections, slow.disk.reads_slowly = world.elections, True
        is_done = await step(world, healthy)
        slow.disk.reads_slowly = False
        if not is_done and world.elections == elections:  # a slow leader is waited for, because it is the source
            world.violated(f"a healthy majority makes no progress with {what} while {slow!r} reads slowly")
        return is_done
    finally:
        world.changing = world.sparing = False


async def _add_node(world: World, _healthy: Process) -> bool:
    """The logs are cut, so the new node needs a snapshot. The node leaves again afterwards."""
    for process in world.alive:
        process.loop.now_or_held(process.consensus.applier.flush_now)
        process.loop.call_later(FLUSH_S, partial(process.consensus.cutter.cut, margin=False))
    await asyncio.sleep(2 * FLUSH_S)
    node_id, installed = world.add_node(), world.probes[Probe.SNAPSHOT_INSTALLED]
    if not await members.until_made(world, node_id, Action.ADD):
        return False
    world.probes[Probe.SNAPSHOT_BESIDE_SLOW] += world.probes[Probe.SNAPSHOT_INSTALLED] > installed
    return await members.until_made(world, node_id, Action.REMOVE)


async def _rebuild(world: World, healthy: Process) -> bool:
    """The node is sound, so its own copy counts for the majority. The operator asks again after a refusal."""
    rebuilt = world.probes[Probe.REBUILT]

    def is_rebuilt() -> bool:
        if world.probes[Probe.REBUILT] == rebuilt and healthy.rebuilder.phase not in Phase.RUNNING:
            healthy.loop.create_task(healthy.rebuilder.ask(healthy.node_id, begin=True))
        return world.probes[Probe.REBUILT] > rebuilt

    is_done = await _until(world, is_rebuilt)
    world.probes[Probe.REBUILT_BESIDE_SLOW] += is_done
    return is_done


async def _until(world: World, condition: Callable[[], bool]) -> bool:
    end = world.now() + PROGRESS_S
    while not (holds := condition()) and world.now() < end:  # noqa: ASYNC110 - polls virtual time
        await asyncio.sleep(POLL_S)
    return holds


KINDS: Final[dict[str, Callable[[World], Awaitable[bool]]]] = {
    IN_SNAPSHOT: partial(_beside_slow_voter, step=_add_node, what="a snapshot"),
    IN_REBUILD: partial(_beside_slow_voter, step=_rebuild, what="a rebuild"),
}
