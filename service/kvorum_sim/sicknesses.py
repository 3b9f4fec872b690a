"""
Sicknesses: a node that has one still runs, but serves slowly or not at all.

Each function makes one node sick for some seconds, and returns when the node is well again. A sickness belongs to the
machine, so it outlasts a restart of the process.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from kvorum_sim.restarts import restart

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum.core.ids import NodeId
    from kvorum_sim.world import World

    type Sickness = Callable[[World, NodeId, float], Awaitable[None]]

SYNC_S: Final = 0.2
STORE_S: Final = 0.1
LINK_S: Final = 0.1
STARVED_S: Final = 0.09
STALLED_S: Final = 0.2
BREATH_S: Final = 0.01
"""A starved loop and a stalled store work for this long between two stops."""


async def _slow_log(world: World, node_id: NodeId, seconds: float, sync_s: float = SYNC_S) -> None:
    disk = world.disk(node_id).log
    disk.slow_s = sync_s
    await asyncio.sleep(seconds)
    disk.slow_s = 0.0


async def _slow_store(world: World, node_id: NodeId, seconds: float) -> None:
    world.disk(node_id).slow_store_s = STORE_S
    await asyncio.sleep(seconds)
    world.disk(node_id).slow_store_s = 0.0


async def _stalled_store(world: World, node_id: NodeId, seconds: float) -> None:
    """A stall counts from its first refused write. With a fixed rhythm, clients could come just before each breath."""
    end = world.now() + seconds - BREATH_S
    while world.now() < end:
        process = world.process(node_id)
        engine = world.disk(node_id).engine if process is None else process.staging.engine
        engine.stalled = True
        while process and not process.consensus.applier.stalled and world.now() < end:  # noqa: ASYNC110 - virtual time
            await asyncio.sleep(BREATH_S)
        await asyncio.sleep(min(STALLED_S, end - world.now()))
        engine.stalled = False
        await asyncio.sleep(BREATH_S)


async def _starved_loop(world: World, node_id: NodeId, seconds: float) -> None:
    for _ in range(round(seconds / (STARVED_S + BREATH_S))):
        if (process := world.process(node_id)) is not None:
            process.loop.block(STARVED_S)
        await asyncio.sleep(STARVED_S + BREATH_S)


async def _slow_links(world: World, node_id: NodeId, seconds: float) -> None:
    world.network.slow_s[node_id] = LINK_S
    await asyncio.sleep(seconds)
    world.network.slow_s.pop(node_id, None)


SLOW: Final[dict[str, Sickness]] = {
    "slow log": _slow_log,
    "slow store": _slow_store,
    "stalled store": _stalled_store,
    "starved loop": _starved_loop,
    "slow links": _slow_links,
}
"""With these a node serves, but each write through it takes a tenth of a second or more."""


async def _hung_log(world: World, node_id: NodeId, seconds: float) -> None:
    await _slow_log(world, node_id, seconds, sync_s=seconds)


async def _full_disk(world: World, node_id: NodeId, seconds: float) -> None:
    files = world.disk(node_id).log.files
    files.full = True
    await asyncio.sleep(seconds)
    files.full = False
    restart(world, node_id)


STUCK: Final[dict[str, Sickness]] = {"hung log": _hung_log, "full disk": _full_disk}
"""With these a node answers, but stores nothing."""


async def _cut_from_peers(world: World, node_id: NodeId, seconds: float) -> None:
    out = [(node_id, peer) for peer in world.node_ids if peer != node_id]
    back = [(peer, node_id) for _, peer in out]
    pairs = world.chance.choice((out, back, out + back))
    for pair in pairs:
        world.cut(*pair)
    await asyncio.sleep(seconds)
    for pair in pairs:
        world.heal(*pair)


async def _frozen(world: World, node_id: NodeId, seconds: float) -> None:
    boots = world.disk(node_id).boots
    world.pause(node_id)
    await asyncio.sleep(seconds)
    world.resume(node_id, boots)


async def _without_power(world: World, node_id: NodeId, seconds: float) -> None:
    world.crash(node_id, power=False)
    await asyncio.sleep(seconds)
    restart(world, node_id)


SILENT: Final[dict[str, Sickness]] = {"cut from peers": _cut_from_peers, "frozen": _frozen, "no power": _without_power}
"""With these a node falls silent, and only a timeout shows that."""

ABSENT: Final = ("frozen", "no power")
"""With these of them, clients get no answer either."""

ALL: Final = SLOW | STUCK | SILENT
