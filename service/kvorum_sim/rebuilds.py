"""Faults that have nodes rebuild their stores, and that interrupt those rebuilds."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final

from kvorum.core.damage import Condition
from kvorum.rebuild.report import Phase
from kvorum_sim import damage
from kvorum_sim.probes import Probe
from kvorum_sim.restarts import restart, victim
from kvorum_sim.steps import Step

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum.core.ids import NodeId
    from kvorum_sim.process import Process
    from kvorum_sim.world import World

OF_SOUND_NODE: Final = "rebuild"
AFTER_DAMAGE: Final = "rebuild after damage"
AUTOMATIC: Final = "automatic rebuild"
"""In a history with this kind, all nodes have `cluster.rebuild_damaged`."""

HOLDS_S: Final = (0.0, 0.1, 0.5, 1.5)
"""How long a rebuild stands at one step. The stores are so small that other faults would seldom meet it otherwise."""

ATTEMPTS: Final = 4
"""After so many attempts in vain, the operator replaces the disk of a damaged node."""

ATTEMPT_S: Final = 10.0

REFUSED_S: Final = 2.0
"""The operator's pause after a refusal. Without it, one outage would use up all tries."""

NOTICE_S: Final = 0.5
"""How long a node gets to act on its damage."""

POLL_S: Final = 0.02


async def _rebuild_sound_node(world: World) -> bool:
    """This costs no vote, so it also meets changes of the members."""
    process = victim(world)
    if process is not None and await _attempt(world, process, is_asked=True):
        return True
    await asyncio.sleep(REFUSED_S)
    return False


async def _rebuild_damaged_node(world: World, node_id: NodeId, *, is_automatic: bool) -> None:
    """A node that rebuilds by itself has the first attempt. The operator asks for the others."""
    for number in range(ATTEMPTS):
        if not world.folder(node_id).corrupt:
            return
        if (process := world.process(node_id)) is None:
            await asyncio.sleep(NOTICE_S)
            continue
        _meet_damage(world, process)
        is_asked = number > 0 or not is_automatic
        if is_asked:
            await asyncio.sleep(NOTICE_S)
        await _attempt(world, process, is_asked=is_asked)


def _meet_damage(world: World, process: Process) -> None:
    """A compaction leaves the node stuck. A scan only marks it."""
    engine = process.staging.engine

    def scan() -> None:
        with process.damage.tolerated():
            engine.folder.check_tables()

    process.loop.now_or_held(world.chance.choice((engine.compact, scan)))


async def _attempt(world: World, process: Process, *, is_asked: bool) -> bool:
    """Hold a rebuild at a random step, and perhaps crash there. Returns whether the rebuild has come that far."""
    barrier, has_led = process.staging.barrier, process.consensus.standing.is_leader

    def is_over() -> bool:
        return not process.alive or process.rebuilder.phase not in Phase.RUNNING

    barrier.closed_at = world.chance.choice(list(Step))
    await (_request(world, process.node_id) if is_asked else asyncio.sleep(NOTICE_S))
    await _wait(world, lambda: barrier.is_reached or is_over())
    is_reached, condition = barrier.is_reached, process.damage.condition
    if is_reached:
        await _interrupt(world, process)
    barrier.open()
    await _wait(world, is_over)
    if is_reached and process.rebuilder.phase == Phase.DONE:
        world.probes[Probe.REBUILT_LEADER] += has_led
        world.probes[Probe.REBUILT_STUCK] += condition == Condition.STUCK
        world.probes[Probe.REBUILT_BY_ITSELF] += not is_asked
    return is_reached


async def _request(world: World, node_id: NodeId) -> None:
    """Ask through any node, as `kvorum member rebuild` does."""
    if (asked := victim(world)) is not None:
        answer = asked.loop.create_task(asked.rebuilder.ask(node_id, begin=True))
        await asyncio.wait([answer])
        if not answer.cancelled():
            world.remark(f"node {node_id} is asked to rebuild: {answer.result()!r}")


async def _interrupt(world: World, process: Process) -> None:
    chance = world.chance
    await asyncio.sleep(chance.choice(HOLDS_S))
    if process.alive and not world.sparing and chance.random() < 1 / 3:
        world.remark(f"{process!r} crashes {process.staging.barrier.closed_at}")
        world.probes[Probe.REBUILD_CRASHED] += 1
        world.crash(process.node_id, power=chance.random() < 0.5)
        restart(world, process.node_id)


async def _wait(world: World, condition: Callable[[], bool]) -> None:
    end = world.now() + ATTEMPT_S
    while not condition() and world.now() < end:  # noqa: ASYNC110 - polls virtual time
        await asyncio.sleep(POLL_S)


KINDS: Final[dict[str, Callable[[World], Awaitable[bool]]]] = {
    OF_SOUND_NODE: _rebuild_sound_node,
    AFTER_DAMAGE: partial(damage.wrong_checksum, treat=partial(_rebuild_damaged_node, is_automatic=False)),
    AUTOMATIC: partial(damage.wrong_checksum, treat=partial(_rebuild_damaged_node, is_automatic=True)),
}
