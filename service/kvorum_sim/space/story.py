"""The course of one history: the volumes fill, a program deletes keys, and the cluster takes writes again."""

from __future__ import annotations

import asyncio
import random
from typing import TYPE_CHECKING, Final

from kvorum.config.settings import Database, Mvcc, Quota, Settings
from kvorum.space.merges import MEBIBYTE
from kvorum_sim.small_site import SmallVolume
from kvorum_sim.space.stage import VALUE_BYTES, Stage

if TYPE_CHECKING:
    from kvorum_sim.world import World

KIND: Final = "full volumes"

RETENTION_S: Final = 10
RECOVERY_S: Final = RETENTION_S + 20.0
"""From the last delete until the first write. A new leader counts the retention anew."""

ROUNDS: Final = 2
FILLED_SHARE_MIN: Final = 0.25
"""Of the volume. A cluster that refuses writes earlier wastes its disks."""


def drawn_volume(seed: int) -> SmallVolume:
    """Half of the histories have a quota, and a quarter have the log on a disk of its own."""
    chance = random.Random(f"volume {seed}")
    total_bytes = chance.choice((32, 48, 64)) * MEBIBYTE
    quota = chance.choice((Quota(), Quota(), Quota(volume_share=0.6), Quota(soft_limit_bytes=total_bytes // 2)))
    database = chance.choice((Database(), Database(reserve_bytes=MEBIBYTE)))
    settings = Settings(database=database, quota=quota, mvcc=Mvcc(retention_seconds=RETENTION_S))
    return SmallVolume(total_bytes, settings, chance.choice((0, 0, 0, 16 * MEBIBYTE)))


async def play(world: World) -> str:
    """Returns why the history is inconclusive, which it never is."""
    stage, volume = Stage(world), world.bounds.volume
    assert volume is not None
    await stage.start()
    for _ in range(ROUNDS):
        await stage.fill()
        if len(stage.stored) * VALUE_BYTES < FILLED_SHARE_MIN * volume.total_bytes:
            world.violated(f"the cluster refuses writes with only {len(stage.stored)} keys")
        world.faults[KIND] += 1
        await _perhaps_restart(stage)
        if not await stage.log_in():
            world.violated("a full store refuses a session")
        await stage.delete(int(len(stage.stored) * world.chance.uniform(0.3, 1.0)))
        await _perhaps_restart(stage)
        await stage.until_writable(RECOVERY_S)
        await asyncio.sleep(RECOVERY_S)
    await stage.judge_keys()
    return ""


async def _perhaps_restart(stage: Stage) -> None:
    """No node, one node, the leader or all nodes end, with or without their power."""
    world = stage.world
    ended = world.chance.choice(((), (world.chance.choice(world.node_ids),), (stage.leader.node_id,), world.node_ids))
    for node_id in ended:
        world.crash(node_id, power=world.chance.random() < 0.5)
    await stage.start()
