"""
Faults while a cluster forms: nodes start in any order, crash and lose their disks before the first leader is elected.

Any number of disks may be lost before the first vote: the nodes then start over. After that a majority of the first
members must keep their disks. Clients write all the time, and no acknowledged write may be lost.

A cluster may also start from a snapshot on one node, with empty nodes beside it. The same snapshot was then also
restored in another cluster. Transactions that were begun there are committed here: all must fail.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from kvorum.core.cluster import Configuration
from kvorum.core.codec import encode_operation
from kvorum.core.entries import Entry, EntryKind, HardState
from kvorum.core.life import BIRTH_TERM, formed_by, make_cluster_id
from kvorum.core.operations import AtomicCommit, Mutation, MutationKind
from kvorum.core.snapshot import Manifest
from kvorum.statemachine.executor import KvStoreExecutor
from kvorum.statemachine.rows.layout import STATE_KEY, pack_state
from kvorum_sim import nemesis
from kvorum_sim.linearizability import Outcome
from kvorum_sim.probes import Probe
from kvorum_sim.restarts import heal, restart
from kvorum_sim.world import World, seat

if TYPE_CHECKING:
    from kvorum.core.ids import Index, NodeId

OF_PODS: Final = "birth of pods"
FROM_SNAPSHOT: Final = "birth from a snapshot"
KINDS: Final = ("birth", OF_PODS, FROM_SNAPSHOT)

FORMED_S: Final = 20.0
"""This long after the last fault, the cluster must exist and accept a write."""

_TROUBLES: Final = (
    "broken link",
    "crash",
    "disk failure",
    "disk full",
    "loss",
    "one-way cut",
    "partition",
    "pause",
    "power cut",
    "slow disk",
    "slow network",
)
"""Kinds of fault that can happen before there is a cluster."""

_WRITERS: Final = 2


def restore(world: World, node_id: NodeId) -> bytes:
    """Do to an empty node what `kvorum snapshot restore` does with an empty snapshot; returns the new cluster id."""
    disk, index = world.disk(node_id), world.first_index()
    first = Configuration.of(replace(seat(other), voter=other == node_id) for other in world.node_ids)
    entry = Entry.create(
        index, BIRTH_TERM + 1, EntryKind.CONFIGURATION, 0, first.with_incarnation(node_id, disk.incarnation).encode()
    )
    disk.cluster_id = make_cluster_id(index, disk.incarnation)
    disk.installed = Manifest(disk.cluster_id, index, BIRTH_TERM + 1, 0, entry)
    disk.log.shadow.reset(0, HardState(BIRTH_TERM + 1), index, BIRTH_TERM + 1)
    disk.log.shadow.durable(0)
    KvStoreExecutor(disk.engine)  # initialises the store
    batch = disk.engine.batch()
    batch.put(STATE_KEY, pack_state(index, 0, index))
    disk.engine.write(batch)
    disk.engine.flush()
    return disk.cluster_id


def begun_elsewhere(seed: int) -> list[Index]:
    """Read versions of clients of another cluster that was restored from the same snapshot at the same time."""
    world = World(seed, nodes=1)
    world.chance.seed(f"restored elsewhere {seed}")

    async def story() -> list[Index]:
        restore(world, 0)
        process = world.start(0)
        versions = []
        for number in range(10):
            await world.until(lambda: world.leader() is not None, within_s=8, what="a leader")
            await world.set(0, 0, b"own-elsewhere", b"%d" % number)
            versions.append(process.executor.applied_index)
        return versions

    return world.run(story())


async def form_cluster(world: World, begun: list[Index]) -> None:
    """
    Form a cluster during faults; at the end there are no faults, and it accepts writes.

    Args:
        world: Its nodes must not have started yet.
        begun: For a cluster restored from a snapshot: read versions of transactions that were begun in another cluster.
    """
    chance = world.chance
    if begun:
        restore(world, chance.choice(world.node_ids))
    formed = asyncio.Event()
    writers = asyncio.gather(*(_write(world, number, formed) for number in range(_WRITERS)))
    await asyncio.gather(
        _start_all(world),
        _lose_disks(world, chance.choice((0, 1, 2, 4))),
        *(
            nemesis.play(world, kind, chance.randrange(1, 4), chance.choice((0.03, 0.3, 1.0)))
            for kind in chance.sample(_TROUBLES, chance.choice((0, 1, 2)))
        ),
    )
    await heal(world)
    end = world.now() + FORMED_S
    while (await world.set(98, chance.choice(world.node_ids), b"born", b"write")).outcome != Outcome.OK:
        if world.now() > end:
            world.violated(f"no cluster is formed within {FORMED_S} s after the last fault: {_standing(world)}")
        _clear_record(world)
    formed.set()
    await writers
    await _bring(world, begun)
    await world.until(world.converged, within_s=FORMED_S, what="all nodes to agree on the cluster that was formed")


async def _bring(world: World, begun: list[Index]) -> None:
    """Try to commit transactions that were begun in another cluster; each must fail."""
    for version in begun:
        mutation = Mutation(MutationKind.SET, b"", b"own-elsewhere", b"lost update")
        body = encode_operation(AtomicCommit(version, (mutation,), conflict_keys=(b"born",)))
        outcome, _ = await world.write(world.chance.choice(world.node_ids), "commit from elsewhere", body)
        if outcome == Outcome.OK:
            world.violated(f"a transaction that was begun in another cluster, at version {version}, has committed")
        world.faults["transaction begun elsewhere"] += 1


def _clear_record(world: World) -> None:
    """Clear the genesis record, as node 0 asks an operator to if it lost its disk before the cluster had formed."""
    disks = [world.disk(node_id) for node_id in world.node_ids]
    if (
        world.genesis.cluster_id is not None
        and formed_by(world.genesis.cluster_id) not in {disk.incarnation for disk in disks}
        and not any(disk.log.shadow.has_promised for disk in disks)
    ):
        world.genesis.cluster_id = None
        world.probes[Probe.RECORD_CLEARED] += 1


async def _start_all(world: World) -> None:
    """Start all nodes in any order, with pauses."""
    for node_id in world.chance.sample(world.node_ids, len(world.node_ids)):
        await asyncio.sleep(world.chance.choice((0.0, 0.01, 0.2, 3.0)) * world.chance.random())
        restart(world, node_id)


async def _lose_disks(world: World, times: int) -> None:
    """Replace disks by empty ones."""
    for _ in range(times):
        await asyncio.sleep(world.chance.choice((0.05, 0.3, 2.0)) * world.chance.random())
        node_id = world.chance.choice(world.node_ids)
        if not _may_be_lost(world, node_id):
            continue
        if world.process(node_id) is not None:
            world.crash(node_id)
        world.wipe(node_id)
        world.faults["disk lost at birth"] += 1
        await asyncio.sleep(world.chance.choice((0.0, 0.1, 1.0)) * world.chance.random())
        restart(world, node_id)


def _may_be_lost(world: World, node_id: NodeId) -> bool:
    """Whether the other nodes can continue without this disk."""
    if not world.inspector.has_led and any(world.disk(other).installed for other in world.node_ids):
        return world.disk(node_id).installed is None  # only the node with the restored snapshot holds data
    others = [world.disk(other) for other in world.node_ids if other != node_id]
    bound = {disk.cluster_id for disk in others if disk.log.shadow.has_promised}
    if not bound and not world.inspector.has_led:
        return True
    members = world.members(bound.pop() if bound else None)
    left = [
        member
        for member in members.members
        if member.voter and member.node_id != node_id and world.disk(member.node_id).incarnation == member.incarnation
    ]
    return not bound and len(left) >= members.quorum


async def _write(world: World, number: int, formed: asyncio.Event) -> None:
    """Write its own keys through any node, even before there is a cluster."""
    written = 0
    while not formed.is_set():
        written += 1
        value = b"%d.%d" % (number, written)
        await asyncio.sleep(world.chance.expovariate(20))
        await world.set(90 + number, world.chance.choice(world.node_ids), b"own-born-" + value, value)


def _standing(world: World) -> dict[NodeId, object]:
    """What each node is waiting for."""
    return {process.node_id: process.cluster.status() for process in world.alive}
