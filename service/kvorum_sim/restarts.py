"""Chooses the node for the next fault, and restarts nodes that are down."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final

from kvorum.core.cluster_version import NEWEST
from kvorum.core.errors import StorageFailedError
from kvorum.storage.faults import damage_behind
from kvorum_sim.probes import Probe

if TYPE_CHECKING:
    from kvorum.core.ids import NodeId
    from kvorum_sim.process import Process
    from kvorum_sim.world import World

BACK_OFF_S: Final = (0.05, 1.0)
"""The shortest and the longest wait of a supervisor before it starts a process again."""


def victim(world: World) -> Process | None:
    """A running node, the leader more often than others."""
    running = [process for process in world.alive if not process.paused]
    leader = world.leader()
    if leader is not None and not leader.paused and world.chance.random() < 0.5:
        return leader
    return world.chance.choice(running) if running else None


def restart(world: World, node_id: NodeId) -> None:
    """Start a node that is down. If its disk is full, try again when there is space."""
    if world.process(node_id) is not None or node_id in world.refused | world.gone or world.disk(node_id).removed:
        return
    files = world.disk(node_id).log.files
    try:
        _start_despite_damage(world, node_id)
    except StorageFailedError:
        if node_id in world.expected_failures and files.fail_next is None:
            # The planned disk failure happened during the start.
            world.expected_failures.discard(node_id)
            world.probes[Probe.DISK_FAILED] += 1
            restart(world, node_id)
        elif files.full:
            world.probes[Probe.START_REFUSED] += 1
        else:
            raise


def _start_despite_damage(world: World, node_id: NodeId) -> None:
    """A start that meets damage may fail, and is repeated later."""
    failures = world.disk(node_id).volume.failures
    failures_before = len(failures)
    try:
        world.start(node_id)
    except Exception as error:
        is_of_storage = isinstance(error, StorageFailedError) or damage_behind(error) is not None
        if not is_of_storage or len(failures) == failures_before:
            raise
        world.remark(f"node {node_id} does not start: {error}")
        world.probes[Probe.START_FAILED] += 1
        if world.process(node_id) is not None:
            world.crash(node_id, power=True)
        else:
            world.network.crash(node_id, power=True)
        _restart_later(world, node_id)


def supervise(world: World) -> None:
    """From now on, restart each process that ends because of damage."""
    world.supervisor = partial(_restart_later, world)


def _restart_later(world: World, node_id: NodeId) -> None:
    world.loop.call_later(world.chance.uniform(*BACK_OFF_S), restart, world, node_id)


async def heal(world: World) -> None:
    """End all faults and start all nodes that are down."""
    world.network.heal_all()
    for node_id in world.node_ids:
        if world.process(node_id) is None and not world.disk(node_id).removed:
            world.start(node_id)
        await asyncio.sleep(0)


async def upgrade(world: World) -> None:
    """Upgrade the nodes that still run an earlier release, one after the other."""
    for process in world.alive:
        if process.earlier and process.alive:
            world.crash(process.node_id, power=True)
            restart(world, process.node_id)
            world.probes[Probe.UPGRADED] += 1
            await asyncio.sleep(world.chance.uniform(0, 1.0))


def is_upgraded(world: World) -> bool:
    """Whether all nodes use the newest cluster version."""
    return all(process.executor.cluster_version == NEWEST for process in world.alive)
