"""
Faults that involve the members: lost, restored or moved data directories, and added or removed nodes.

Only one fault that costs a vote happens at a time: a second one could cost the majority.
"""

from __future__ import annotations

import asyncio
from itertools import permutations
from typing import TYPE_CHECKING, Final

from kvorum.cluster.changes import Action, Change
from kvorum.core.errors import StartupError
from kvorum_sim.probes import Probe
from kvorum_sim.restarts import restart, victim
from kvorum_sim.world import seat

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum.core.ids import NodeId
    from kvorum_sim.world import World

CHANGE_S: Final = 25.0
"""How long a change of the members may take while there are other faults."""

REPORTED_S: Final = 1.1
"""After this time every node has told the others how far it has applied the log."""


async def _moved_directory(world: World) -> bool:
    """Start a node's directory at another endpoint. It must refuse; then it starts at its own endpoint again."""
    process = victim(world)
    if process is None or process.node_id in world.expected_failures or process.disk.log.files.full:
        return False
    node_id = process.node_id
    machine = process.consensus.standing.machine
    # A new node whose own log doesn't list it yet learns this later, from its peers.
    seated = machine is not None and machine.configuration.seats(node_id, process.disk.incarnation)
    world.crash(node_id, power=True)
    try:
        world.start(node_id, elsewhere=True)
    except StartupError:
        world.probes[Probe.PLACE_REFUSED] += 1
    else:
        if seated:
            world.violated(f"node {node_id} starts at another endpoint than the cluster knows")
    world.crash(node_id, power=True)
    await asyncio.sleep(world.chance.uniform(0, 1.0))
    restart(world, node_id)
    return seated


async def _forged_refusal(world: World) -> bool:
    """Somebody pretends to be a node's peers and tells it that it was removed. It must keep asking."""
    process = victim(world)
    if process is None:
        return False
    node_id = process.node_id
    pairs = [(node_id, peer) for peer in world.node_ids if peer != node_id]
    for pair in pairs:
        world.network.forged[pair] = "this node was removed from the cluster"
        world.network.break_link(*pair)
    await asyncio.sleep(world.chance.choice((0.3, 2.0, 8.0)) * world.chance.uniform(0.3, 1))
    told = bool(process.cluster.peers.refusals)
    for pair in pairs:
        world.network.forged.pop(pair, None)
    return told


async def _lost_disk(world: World) -> bool:
    """
    Replace the disk of one node by an empty one, and wait until the node votes again.

    Until then nothing else may happen to the members: a second lost disk could cost the majority.
    """
    process = victim(world)
    if (
        process is None
        or world.changing
        or process.node_id in world.expected_failures
        or len(world.members().voters) < len(world.node_ids)
    ):
        return False
    world.changing = True
    try:
        # Every node must first have what is committed now: a voter that still lacks entries counts like a lost one.
        if not await _until(world, _all_hold(world)):
            return False
        node_id = process.node_id
        if world.process(node_id) is not process or process.paused:
            return False
        world.crash(node_id)
        incarnation = world.wipe(node_id)
        await asyncio.sleep(world.chance.uniform(0, 1.0))
        restart(world, node_id)
        return await _until(world, lambda: _votes(world, node_id, incarnation))
    finally:
        world.changing = False


async def _restored_disk(world: World) -> bool:
    """
    Restart one node on an older copy of its disk, and wait until it votes again.

    Its peers remember how much it had acknowledged, but only in memory, and most of them only up to its last report. So
    the copy is older than that report, and there is no other fault until the node has caught up (docs/design.md).
    """
    process = victim(world)
    if (
        process is None
        or world.changing
        or process.node_id in world.expected_failures
        or len(world.members().voters) < len(world.node_ids)
    ):
        return False
    node_id = process.node_id
    world.changing = True
    try:
        world.crash(node_id, power=True)
        copy = world.disk(node_id).copy()
        restart(world, node_id)
        await asyncio.sleep(world.chance.choice((0.1, 1.0, 4.0)) * world.chance.uniform(0.3, 1))
        level = _all_hold(world)
        if not await _until(world, lambda: _unharmed(world) and level()):
            return False
        world.sparing = True
        gone_on = world.inspector.committed.last > copy.shadow.last_index
        await asyncio.sleep(REPORTED_S)
        if not gone_on or not _unharmed(world):
            return False
        world.crash(node_id)
        level = _all_hold(world)
        world.restore(node_id, copy)
        await asyncio.sleep(world.chance.uniform(0, 1.0))
        restart(world, node_id)
        return await _until(world, lambda: level() and _trusted(world, node_id))
    finally:
        world.changing = world.sparing = False


def _unharmed(world: World) -> bool:
    """Whether all nodes run, take part and are connected to each other."""
    return (
        len(world.alive) == len(world.node_ids)
        and not (world.loss or world.lateness or world.duplication or world.expected_failures)
        and _all_linked(world)
        and all(
            process.consensus.standing.is_participating and not process.consensus.standing.stopping
            for process in world.alive
        )
    )


def _all_linked(world: World) -> bool:
    """Whether each node's reports reach every peer. A link can stay down for a while after its fault has ended."""
    network = world.network
    return all(network.passes(*pair) and network.is_linked(*pair) for pair in permutations(world.node_ids, 2))


def _trusted(world: World, node_id: NodeId) -> bool:
    """Whether a node votes, and no peer thinks that it has lost data."""
    process = world.process(node_id)
    return (
        process is not None
        and _votes(world, node_id, process.disk.incarnation)
        and not process.consensus.standing.doubted
        and not any(node_id in other.cluster.peers.promises.doubted for other in world.alive)
    )


def _all_hold(world: World) -> Callable[[], bool]:
    """A condition: every node has committed what is committed now."""
    target = world.inspector.committed.last

    def all_hold() -> bool:
        machines = [process.consensus.standing.machine for process in world.alive]
        if len(machines) < len(world.node_ids):
            return False
        return all(machine is not None and machine.commit_index >= target for machine in machines)

    return all_hold


def _votes(world: World, node_id: NodeId, incarnation: int) -> bool:
    member = world.members().member(node_id)
    return member is not None and member.voter and member.incarnation == incarnation


async def _until(world: World, condition: Callable[[], bool]) -> bool:
    """Wait for a condition, for as long as a change of the members may take."""
    end = world.now() + CHANGE_S
    while not condition() and world.now() < end:  # noqa: ASYNC110 - polls virtual time
        await asyncio.sleep(0.05)
    return condition()


async def _churn(world: World) -> bool:
    """Add or remove a node."""
    if world.changing:
        return False
    world.changing = True
    try:
        count = len(world.node_ids)
        if count <= 3 or (count < 6 and world.chance.random() < 0.5):
            node_id = world.add_node()
            return await _until_made(world, node_id, Action.ADD)
        leader = world.leader()
        node_id = world.chance.choice(world.node_ids)
        if leader is not None and world.chance.random() < 0.4:
            node_id = leader.node_id
        return await _until_made(world, node_id, Action.REMOVE)
    finally:
        world.changing = False


async def _until_made(world: World, node_id: NodeId, action: str) -> bool:
    """Ask for a change until it is made: an added node must vote, a removed one ends."""
    peer = seat(node_id)
    change = Change(action, node_id, peer.client_endpoint, peer.peer_endpoint)
    added = action == Action.ADD
    if not added:
        world.leaving.add(node_id)
    end = world.now() + CHANGE_S
    while world.now() < end:
        asked = [
            process for process in world.alive if not process.paused and process.consensus.standing.machine is not None
        ]
        if asked:
            process = world.chance.choice(asked)
            process.change(change, 2.0)
        await asyncio.sleep(world.chance.uniform(0.3, 2.2))
        member = world.members().member(node_id)
        if (member is not None) == added and (not added or (member is not None and member.voter)):
            world.probes[Probe.MEMBER_CHANGED] += 1
            if not added:
                await asyncio.sleep(world.chance.uniform(0, 0.5))
                world.retire(node_id)
            return True
    return False


async def settle_members(world: World) -> None:
    """Finish every change of the members that was begun. There are no faults any more."""
    for node_id in world.node_ids:
        if node_id in world.leaving:
            if not await _until_made(world, node_id, Action.REMOVE):
                world.violated(f"a healthy cluster does not let node {node_id} go")
        elif world.members().member(node_id) is None and not await _until_made(world, node_id, Action.ADD):
            world.violated(f"a healthy cluster does not take in node {node_id}")


KINDS: Final[dict[str, Callable[[World], Awaitable[bool]]]] = {
    "lost disk": _lost_disk,
    "restored disk": _restored_disk,
    "moved directory": _moved_directory,
    "forged refusal": _forged_refusal,
    "churn": _churn,
}
