"""
Faults that involve the members: lost, restored or moved data directories, and added or removed nodes.

Only one fault that costs a vote happens at a time: a second one could cost the majority.
"""

from __future__ import annotations

import asyncio
from itertools import combinations
from typing import TYPE_CHECKING, Final

from kvorum.cluster.changes import Action, Change
from kvorum.consensus.base.frames import Position, decode_position
from kvorum.consensus.promises import NOTE_S
from kvorum.core.errors import StartupError
from kvorum_sim.probes import Probe
from kvorum_sim.restarts import restart, victim
from kvorum_sim.volume import NO_OUTAGE
from kvorum_sim.world import seat

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum.core.ids import NodeId
    from kvorum_sim.node_disk import Copy
    from kvorum_sim.process import Process
    from kvorum_sim.world import World

CHANGE_S: Final = 25.0
"""How long a change of the members may take while there are other faults."""

REPORTED_S: Final = 1.1
"""After this time every node has told the others how far it has applied the log."""

NOTED_S: Final = NOTE_S + 0.3
"""After this time every node has noted on its disk what the others have told it."""

COLD_SHARE: Final = 0.3
"""Share of the restored disks for which all nodes stop."""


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
        with process.disk.volume.spared():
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
        if not await until_all_hold(world):
            return False
        node_id = process.node_id
        if world.process(node_id) is not process or process.paused:
            return False
        return await replace_disk(world, node_id)
    finally:
        world.changing = False


async def until_all_hold(world: World) -> bool:
    """Wait until every node has what is committed now; returns whether that has happened in time."""
    return await _until(world, _all_hold(world))


async def replace_disk(world: World, node_id: NodeId) -> bool:
    """Start a node on an empty disk; returns whether the node votes again in time."""
    if world.process(node_id) is not None:
        world.crash(node_id)
    incarnation = world.wipe(node_id)
    await asyncio.sleep(world.chance.uniform(0, 1.0))
    restart(world, node_id)
    return await _until(world, lambda: _votes(world, node_id, incarnation))


async def _restored_disk(world: World) -> bool:
    """
    Restart one node on an older copy of its disk, and wait until it votes again.

    The copy is older than what each peer knows of the node, and there is no other fault until the node has caught up
    (kvorum/cluster/DESIGN.md#copied-volumes).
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
        await asyncio.sleep(REPORTED_S)
        if not await _revert(world, node_id, copy):
            return False
        level = _all_hold(world)
        return await _until(world, lambda: level() and _trusted(world, node_id))
    finally:
        world.changing = world.sparing = False


async def _revert(world: World, node_id: NodeId, copy: Copy) -> bool:
    if not _unharmed(world) or not _peers_know_more(world, node_id, copy):
        return False
    if world.chance.random() < COLD_SHARE:
        return await _revert_while_all_are_down(world, node_id, copy)
    world.crash(node_id)
    world.restore(node_id, copy)
    await asyncio.sleep(world.chance.uniform(0, 1.0))
    restart(world, node_id)
    return True


async def _revert_while_all_are_down(world: World, node_id: NodeId, copy: Copy) -> bool:
    """A minority stops first, and misses writes. That minority and the copy start before the nodes that have all."""
    chance, processes = world.chance, world.alive
    await asyncio.sleep(NOTED_S)
    if world.alive != processes or not _unharmed(world):
        return False
    others = [other for other in world.node_ids if other != node_id]
    minority = chance.sample(others, len(others) // 2)
    for other in minority:
        world.crash(other, power=chance.random() < 0.5)
    await asyncio.sleep(chance.uniform(0.2, 1.5))
    for process in world.alive:
        world.crash(process.node_id, power=chance.random() < 0.5)
    world.restore(node_id, copy)
    for early in (*minority, node_id):
        restart(world, early)
    await asyncio.sleep(chance.uniform(0, 2.0))
    for other in others:
        restart(world, other)
    return True


def _peers_know_more(world: World, node_id: NodeId, copy: Copy) -> bool:
    """Whether every peer has heard or noted that the node held an entry which the copy lacks."""
    incarnation = world.disk(node_id).incarnation
    last = copy.shadow.last_index
    end_of_copy = Position(copy.shadow.term_at(last), last)
    for peer in world.alive:
        _, heard = decode_position(b"".join(peer.cluster.peers.promises.told(node_id, incarnation)))
        noted = [Position(note.term, note.last) for note in peer.disk.peer_notes if note.incarnation == incarnation]
        if peer.node_id != node_id and not any(map(end_of_copy.lacks, (heard, *noted))):
            return False
    return True


def _unharmed(world: World) -> bool:
    """Whether all nodes run, take part and are connected to each other."""
    return (
        len(world.alive) == len(world.node_ids)
        and not (world.loss or world.lateness or world.duplication or world.expected_failures)
        and all(world.network.passes(one, other) for one, other in combinations(world.node_ids, 2))
        and all(map(_takes_part, world.alive))
    )


def _takes_part(process: Process) -> bool:
    standing = process.consensus.standing
    may_end_for_damage = standing.is_stuck or process.disk.volume.outage is not NO_OUTAGE
    return standing.is_participating and not standing.stopping and not may_end_for_damage


def _trusted(world: World, node_id: NodeId) -> bool:
    """Whether a node votes, and no peer thinks that it has lost data."""
    process = world.process(node_id)
    return (
        process is not None
        and _votes(world, node_id, process.disk.incarnation)
        and not process.consensus.standing.doubted
        and not any(node_id in other.cluster.peers.promises.doubted for other in world.alive)
        and not any(node_id in other.cluster.peers.promises.suspects.on_older_copies for other in world.alive)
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
            return await until_made(world, node_id, Action.ADD)
        leader = world.leader()
        node_id = world.chance.choice(world.node_ids)
        if leader is not None and world.chance.random() < 0.4:
            node_id = leader.node_id
        return await until_made(world, node_id, Action.REMOVE)
    finally:
        world.changing = False


async def until_made(world: World, node_id: NodeId, action: str) -> bool:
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
            if not await until_made(world, node_id, Action.REMOVE):
                world.violated(f"a healthy cluster does not let node {node_id} go")
        elif world.members().member(node_id) is None and not await until_made(world, node_id, Action.ADD):
            world.violated(f"a healthy cluster does not take in node {node_id}")


KINDS: Final[dict[str, Callable[[World], Awaitable[bool]]]] = {
    "lost disk": _lost_disk,
    "restored disk": _restored_disk,
    "moved directory": _moved_directory,
    "forged refusal": _forged_refusal,
    "churn": _churn,
}
