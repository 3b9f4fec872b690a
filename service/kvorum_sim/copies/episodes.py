"""Each episode makes some copies unsound, lets the real scan find that, and then puts the sound copies at risk."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from kvorum_sim.blocking.host import simulated_system
from kvorum_sim.copies import spreading
from kvorum_sim.copies.callers import Callers
from kvorum_sim.copies.keys import KEPT
from kvorum_sim.copies.shrinking import shrink

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum_sim.copies.stage import Stage

LOST_KEY: Final = "lost key"
BESIDE_OUTVOTED: Final = "changes beside outvoted nodes"
BESIDE_DAMAGED: Final = "changes beside damaged nodes"
IN_DISPUTE: Final = "changes in a dispute"
SECOND_LOSS: Final = "second loss"
CALLED: Final = "calls to an outvoted node"

MOVES: Final = 3
CALLS_S: Final = 3.0


async def _lose_on_minority(stage: Stage) -> None:
    """Two nodes of five may lose the same key, or different ones."""
    chance = stage.chance
    for node_id in stage.choose_sound(chance.randrange(1, stage.world.members().quorum)):
        stage.lose(node_id, chance.choice(KEPT[:2]))
    if chance.random() < 0.2:  # the loss may spread before a scan is complete
        async with stage.under_faults():
            await spreading.fall_behind(stage)
    await stage.until_compared()


async def _lost_key(stage: Stage) -> None:
    await _lose_on_minority(stage)
    async with stage.under_faults():
        for move in stage.chance.choices(spreading.MOVES, k=MOVES):
            await move(stage)
    await stage.settle()


async def _beside_outvoted(stage: Stage) -> None:
    await _lose_on_minority(stage)
    if len(stage.judge.sound_voters()) > 1 and stage.chance.random() < 0.3:
        await stage.corrupt(stage.choose_sound(1))
    async with stage.under_faults():
        await shrink(stage)


async def _beside_damaged(stage: Stage) -> None:
    """Up to all nodes but one are damaged. After a compaction, one of them is stuck."""
    world, chance = stage.world, stage.chance
    damaged = stage.choose_sound(chance.randrange(1, len(world.node_ids)))
    await stage.corrupt(damaged)
    if chance.random() < 0.3:
        world.engine(damaged[0]).compact()
    async with stage.under_faults():
        await shrink(stage)


async def _in_dispute(stage: Stage) -> None:
    """So many nodes lose different keys that no majority agrees."""
    for node_id, key in zip(stage.choose_sound(stage.world.members().quorum), KEPT, strict=False):
        stage.lose(node_id, key)
    await stage.until_compared()
    async with stage.under_faults():
        await shrink(stage)


async def _second_loss(stage: Stage) -> None:
    """A minority is outvoted. Then one more node loses another key, and no majority is left."""
    for count, key in ((stage.world.members().quorum - 1, KEPT[0]), (1, KEPT[1])):
        for node_id in stage.choose_sound(count):
            stage.lose(node_id, key)
        await stage.until_compared()
    async with stage.under_faults():
        await shrink(stage)


async def _called(stage: Stage) -> None:
    """Clients call a node before and after its verdict, then without a healthy majority, and after its restart."""
    world = stage.world
    (odd,) = stage.choose_sound(1)
    callers = Callers(world, odd, KEPT[0])
    with simulated_system():
        calling = asyncio.ensure_future(callers.run())
        await asyncio.sleep(CALLS_S / 2)
        stage.lose(odd, KEPT[0])
        await stage.until_compared()
        callers.is_decided = True
        async with stage.under_faults():
            await asyncio.sleep(CALLS_S)
            down = stage.choose_sound(world.members().quorum - 1)
            stage.stop(*down)
            await asyncio.sleep(CALLS_S)
            stage.stop(odd)
            stage.start(odd)
            await asyncio.sleep(CALLS_S)
            stage.start(*down)
        callers.is_stopping = True
        await calling


EPISODES: Final[dict[str, Callable[[Stage], Awaitable[None]]]] = {
    LOST_KEY: _lost_key,
    BESIDE_OUTVOTED: _beside_outvoted,
    BESIDE_DAMAGED: _beside_damaged,
    IN_DISPUTE: _in_dispute,
    SECOND_LOSS: _second_loss,
    CALLED: _called,
}
