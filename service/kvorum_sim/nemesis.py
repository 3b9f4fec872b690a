"""
The faults: one function for each kind, which causes one fault and ends it.

Each returns whether the fault took effect; if not, it is tried again. A scenario mixes several kinds, which may hit the
same node at the same time.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from kvorum.core.errors import StorageFailedError
from kvorum.core.machine import TransferAsked
from kvorum_sim import damage, members, rebuilds, scans, sicknesses, slow_voters
from kvorum_sim.impatient import Impatient
from kvorum_sim.probes import Probe
from kvorum_sim.restarts import restart, victim

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum.core.ids import NodeId
    from kvorum_sim.sockets import SimulatedSockets
    from kvorum_sim.world import World

    type Strike = Callable[[World], Awaitable[bool]]

STOP_S: Final = 20.0
"""A process that hasn't stopped after this time is killed, as Kubernetes does."""

RELINK_S: Final = 1.5
"""Connections that were reset are back within this time, unless there is another fault."""

TRAP_S: Final = 3.0
"""How long a trap waits for a connection that it can break."""

EIO_WAIT_S: Final = 3.0
"""How long to wait until a node uses the disk that was told to fail."""

JUMPS_MS: Final = (-3_600_000, -5_000, 0, 5_000, 3_600_000)
"""How far a wrong wall clock is ahead."""


async def _crash(world: World) -> bool:
    """Kill one node or cut its power, and start it again."""
    process = victim(world)
    if process is None:
        return False
    world.crash(process.node_id, power=world.chance.random() < 0.5)
    await asyncio.sleep(world.chance.choice((0.01, 0.3, 1.0, 2.5)) * world.chance.random())
    restart(world, process.node_id)
    return True


async def _black_out(world: World) -> bool:
    """Cut the power of all nodes at one moment."""
    running = world.alive
    for process in running:
        world.crash(process.node_id)
    for node_id in world.chance.sample(world.node_ids, len(world.node_ids)):
        await asyncio.sleep(world.chance.uniform(0, 0.3))
        restart(world, node_id)
    return bool(running)


async def _pause(world: World) -> bool:
    """Pause a process; afterwards it receives everything that arrived in the meantime."""
    process = victim(world)
    if process is None:
        return False
    boots = process.disk.boots
    world.pause(process.node_id)
    await asyncio.sleep(world.chance.choice((0.05, 0.5, 1.5, 3.0)) * world.chance.uniform(0.3, 1))
    world.resume(process.node_id, boots)
    return True


async def _break_link(world: World) -> bool:
    """
    Reset connections of one node, mostly of the leader, and wait until they are back.

    To one peer: in one direction or both, once or several times, and perhaps dials are rejected for a while. Or all
    connections of the node at once, as a proxy does.
    """
    network, chance, process = world.network, world.chance, victim(world)
    if process is None:
        return False
    one, before = process.node_id, network.links_broken
    peers = [peer for peer in world.node_ids if peer != one]
    other = chance.choice(peers)
    both = [(one, other), (other, one)]
    every = [pair for peer in peers for pair in ((one, peer), (peer, one))]
    pairs = chance.choice((both[:1], both[1:], both, both, every))
    if pairs is not every and chance.random() < 0.5:
        network.rejected.update(pairs)
    for _ in range(1 if pairs is every else chance.choice((1, 1, 4))):
        for pair in pairs:
            network.break_link(*pair)
        await asyncio.sleep(chance.uniform(0.02, 0.2))
    network.rejected.difference_update(pairs)
    end = world.now() + RELINK_S
    while world.now() < end and not all(network.is_linked(*pair) for pair in pairs):  # noqa: ASYNC110 - virtual time
        await asyncio.sleep(0.01)
    await asyncio.sleep(0.1)
    return network.links_broken > before


async def _hold_cuts(world: World, pairs: list[tuple[NodeId, NodeId]]) -> bool:
    for one, other in pairs:
        world.cut(one, other)
    await asyncio.sleep(world.chance.choice((0.1, 0.6, 1.5, 3.0, 6.0)) * world.chance.uniform(0.3, 1))
    for one, other in pairs:
        world.heal(one, other)
    return bool(pairs)


async def _one_way(world: World) -> bool:
    """Cut one direction: from one node to another, from one to all, or from all to one."""
    one, other = world.chance.sample(world.node_ids, 2)
    others = [node_id for node_id in world.node_ids if node_id != one]
    pairs = world.chance.choice(
        (
            [(one, other)],
            [(one, peer) for peer in others],
            [(peer, one) for peer in others],
        )
    )
    return await _hold_cuts(world, pairs)


async def _partition(world: World) -> bool:
    """Cut the network between two groups of nodes."""
    nodes = world.chance.sample(world.node_ids, len(world.node_ids))
    size = world.chance.randrange(1, len(nodes))
    sides = (nodes[:size], nodes[size:])
    return await _hold_cuts(
        world, [(a, b) for one in sides for other in sides if one is not other for a in one for b in other]
    )


async def _ring(world: World) -> bool:
    """Connect every node with its neighbours only; of three nodes, cut one pair."""
    nodes = world.chance.sample(world.node_ids, len(world.node_ids))
    count = len(nodes)
    if count == 3:
        return await _hold_cuts(world, [(nodes[0], nodes[1]), (nodes[1], nodes[0])])
    far = [(a, b) for i, a in enumerate(nodes) for j, b in enumerate(nodes) if (i - j) % count not in {0, 1, count - 1}]
    return await _hold_cuts(world, far)


async def _loss(world: World) -> bool:
    """Lose some of the messages between machines."""
    world.loss = world.chance.choice((0.02, 0.1, 0.3))
    await asyncio.sleep(world.chance.uniform(0.3, 2.0))
    world.loss = 0.0
    return True


async def _duplication(world: World) -> bool:
    """Deliver some of the messages between machines again later."""
    world.duplication = world.chance.choice((0.05, 0.3, 0.8))
    await asyncio.sleep(world.chance.uniform(0.3, 2.0))
    world.duplication = 0.0
    return True


async def _reordering(world: World) -> bool:
    """Delay some of the messages between machines, so that later ones overtake them."""
    world.lateness = world.chance.choice((0.05, 0.3, 0.8))
    await asyncio.sleep(world.chance.uniform(0.3, 2.0))
    world.lateness = 0.0
    return True


async def _slow_network(world: World) -> bool:
    """Make the whole network slow."""
    network = world.network
    usual, network.delay_s_max = network.delay_s_max, world.chance.choice((0.1, 0.25, 0.6))
    await asyncio.sleep(world.chance.uniform(0.2, 1.5))
    network.delay_s_max = usual
    return True


async def _slow_disk(world: World) -> bool:
    """Make the syncs of one disk slow, or let one hang."""
    process = victim(world)
    if process is None:
        return False
    disk = process.disk.log
    usual, disk.sync_delay_s = disk.sync_delay_s, world.chance.choice((0.1, 0.4, 1.0, 4.0))
    await asyncio.sleep(world.chance.uniform(0.3, 2.0))
    disk.sync_delay_s = usual
    return True


async def _slow_nodes(world: World) -> bool:
    """Make one node slow, a minority or all: for some seconds, or again and again."""
    chance, process = world.chance, victim(world)
    if process is None:
        return False
    others = [node_id for node_id in world.node_ids if node_id != process.node_id]
    more = chance.choice((0, 0, len(others) // 2 - 1, len(others)))
    nodes = [process.node_id, *chance.sample(others, max(0, more))]
    sickness = chance.choice(list(sicknesses.SLOW.values()))
    for seconds in chance.choice(((1.0,), (2.5,), (0.4, 0.4, 0.4))):
        await asyncio.gather(*(sickness(world, node_id, seconds) for node_id in nodes))
        await asyncio.sleep(0.3)
    return True


async def _disk_full(world: World) -> bool:
    """Fill one disk for a while."""
    process = victim(world)
    if process is None:
        return False
    files = process.disk.log.files
    led = process.consensus.standing.is_leader
    before = files.failures
    files.full = True
    await asyncio.sleep(world.chance.uniform(0.5, 3.0))
    files.full = False
    restart(world, process.node_id)
    if led and files.failures > before:
        world.probes[Probe.DISK_FULL_LEADER] += 1
    return files.failures > before


async def _store_full(world: World) -> bool:
    """Leave one storage engine without space for a while, but not the log."""
    process = victim(world)
    if process is None:
        return False
    node_id, applier, led = process.node_id, process.consensus.applier, process.consensus.standing.is_leader
    engine = process.staging.engine
    engine.full = True
    applier.flush_now()
    await asyncio.sleep(world.chance.uniform(0.3, 3.0))
    stepped_aside = not applier.has_space
    if stepped_aside and led:
        world.probes[Probe.STORE_FULL_LEADER] += 1
    for space_s in (world.chance.uniform(0, 2.0), 0.0):
        found = world.process(node_id)
        engines = [engine, world.disk(node_id).engine, *([found.staging.engine] if found is not None else [])]
        for each in engines:
            if space_s:
                each.full = False
            else:
                each.go_on()
        await asyncio.sleep(space_s)
    restart(world, node_id)
    return stepped_aside


async def _disk_failure(world: World) -> bool:
    """Let one system call of a log fail with EIO: the node must end, and starts again."""
    process = victim(world)
    if process is None or process.node_id in world.expected_failures:
        return False
    node_id, files = process.node_id, process.disk.log.files
    world.expected_failures.add(node_id)
    files.fail_next = world.chance.choice(("write", "sync"))
    end = world.now() + EIO_WAIT_S
    while node_id in world.expected_failures and world.now() < end:  # noqa: ASYNC110 - polls virtual time
        await asyncio.sleep(0.01)
    took_effect = node_id not in world.expected_failures
    files.fail_next = None
    world.expected_failures.discard(node_id)
    await asyncio.sleep(world.chance.uniform(0, 1.0))
    restart(world, node_id)
    return took_effect


async def _damaged_log(world: World) -> bool:
    """
    Flip a bit of synced data: the node must refuse to start.

    Then flip it back. A disk that is lost for good is another kind of fault.
    """
    process = victim(world)
    if process is None or process.node_id in world.expected_failures:
        return False
    node_id = process.node_id
    world.crash(node_id)
    disk = world.disk(node_id).log
    # A node that never became a member has promised nothing: it clears its directory and begins anew.
    bit = disk.flip_synced_bit() if world.disk(node_id).cluster_id is not None else None
    if bit is None:
        restart(world, node_id)
        return False
    world.refused.add(node_id)
    full, disk.files.full = disk.files.full, False
    try:
        with process.disk.volume.spared():
            world.start(node_id)
    except StorageFailedError:
        world.probes[Probe.DAMAGE_REFUSED] += 1
    else:
        world.violated(f"node {node_id} starts on a damaged log: {bit}")
    disk.files.full = full
    await asyncio.sleep(world.chance.uniform(0.1, 1.5))
    disk.files.flip(*bit)
    world.refused.discard(node_id)
    restart(world, node_id)
    return True


async def _clock_jump(world: World) -> bool:
    """Set the wall clock of one node, always the same, up to an hour ahead or behind, or right again."""
    if world.wrong_clock is None:
        process = victim(world)
        if process is None:
            return False
        world.wrong_clock = process.node_id
    disk = world.disk(world.wrong_clock)
    disk.wall_jump_ms = world.chance.choice([ms for ms in JUMPS_MS if ms != disk.wall_jump_ms])
    await asyncio.sleep(0)
    return True


async def _stall(world: World) -> bool:
    """Stall the writes of one storage engine."""
    process = victim(world)
    if process is None:
        return False
    engine = process.staging.engine
    engine.stalled = True
    await asyncio.sleep(world.chance.uniform(0.1, 1.5))
    engine.stalled = False
    return True


async def _transfer(world: World) -> bool:
    """Ask the leader to hand over its leadership."""
    leader = world.leader()
    if leader is None or leader.paused:
        return False
    target = world.chance.choice([None, *(n for n in world.node_ids if n != leader.node_id)])
    machine = leader.consensus.standing.machine
    if machine is None or machine.transferring_to is not None:
        return False
    leader.loop.call_now(leader.consensus.manager.feed, TransferAsked(target))
    end = world.now() + 2.0
    while world.now() < end:
        await asyncio.sleep(0.02)
        led = world.leader()
        if led is not None and led is not leader and target in {None, led.node_id}:
            world.probes[Probe.TRANSFERRED] += 1
            break
    return True


KINDS: Final[dict[str, Strike]] = {
    "crash": _crash,
    "power cut": _black_out,
    "pause": _pause,
    "broken link": _break_link,
    "one-way cut": _one_way,
    "partition": _partition,
    "ring": _ring,
    "loss": _loss,
    "duplication": _duplication,
    "reordering": _reordering,
    "slow network": _slow_network,
    "slow disk": _slow_disk,
    "slow nodes": _slow_nodes,
    "disk full": _disk_full,
    "store full": _store_full,
    "disk failure": _disk_failure,
    "damaged log": _damaged_log,
    "clock jump": _clock_jump,
    "engine stall": _stall,
    "transfer": _transfer,
    **members.KINDS,
    **damage.KINDS,
    **rebuilds.KINDS,
    **scans.KINDS,
    **slow_voters.KINDS,
}


async def _planned_stop(world: World) -> bool:
    """Stop a node as in a rolling restart, and start it again. Another fault may end it first."""
    process = victim(world)
    if process is None or process.consensus.standing.machine is None:
        return False
    stopping = process.stop()
    end = world.now() + STOP_S
    while not stopping.done() and process.alive and world.now() < end:  # noqa: ASYNC110 - polls virtual time
        await asyncio.sleep(0.005)
    stopped = stopping.done() and not stopping.cancelled()
    if stopped:
        stopping.result()
    if process.alive:
        world.crash(process.node_id, power=True)
    await asyncio.sleep(world.chance.choice((0.01, 0.3, 1.0)) * world.chance.random())
    restart(world, process.node_id)
    return stopped


async def _client_cut(world: World) -> bool:
    """Cut the network between some clients and some nodes, in one direction or both."""
    sockets, chance = _sockets(world), world.chance
    clients = sorted({client for node_id in world.node_ids for client in sockets.clients_of(node_id)})
    if not clients:
        return False
    nodes = list(world.node_ids)
    whose, where = chance.choice(
        (
            ([chance.choice(clients)], [chance.choice(nodes)]),
            ([chance.choice(clients)], nodes),
            (clients, [chance.choice(nodes)]),
        )
    )
    pairs = [(client, node_id) for client in whose for node_id in where]
    ways = chance.choice((pairs, [(b, a) for a, b in pairs], pairs + [(b, a) for a, b in pairs]))
    before = sockets.held
    for one, other in ways:
        sockets.cut(one, other)
    await asyncio.sleep(chance.choice((0.1, 0.6, 1.5, 6.0, 12.0)) * chance.uniform(0.3, 1))
    for one, other in ways:
        sockets.heal(one, other)
    return sockets.held > before


async def _client_reset(world: World) -> bool:
    """Reset one connection of a client."""
    await asyncio.sleep(0)
    return _sockets(world).reset_one()


async def _torn(world: World, *, to_client: bool) -> bool:
    sockets = _sockets(world)
    trap = sockets.set_trap(to_client=to_client)
    if trap is None:
        await asyncio.sleep(TRAP_S)
        return False
    end = world.now() + TRAP_S
    while not trap.sprung and world.now() < end:  # noqa: ASYNC110 - polls virtual time
        await asyncio.sleep(0.01)
    sockets.clear_trap(trap)
    return trap.sprung


async def _torn_reply(world: World) -> bool:
    """Break a connection of a client in the middle of a reply."""
    return await _torn(world, to_client=True)


async def _torn_request(world: World) -> bool:
    """Break a connection of a client in the middle of a request."""
    return await _torn(world, to_client=False)


async def _abandoned_writes(world: World) -> bool:
    """Let a new client give up writes that arrive late."""
    return await Impatient(world).run()


def _sockets(world: World) -> SimulatedSockets:
    assert world.clients is not None, "these faults need a world with an edge"
    return world.clients.sockets


CLIENT_KINDS: Final[dict[str, Strike]] = {
    "planned stop": _planned_stop,
    "client cut": _client_cut,
    "client reset": _client_reset,
    "torn reply": _torn_reply,
    "torn request": _torn_request,
    "abandoned writes": _abandoned_writes,
}
"""Faults of clients; only for worlds with an edge."""

HARMLESS: Final = frozenset(("broken link", "client cut", "client reset", "torn reply", "torn request"))
"""With no other faults than these, the leader must stay."""

ALL_KINDS: Final = KINDS | CLIENT_KINDS


async def play(world: World, kind: str, times: int, gap_s: float) -> bool:
    """
    Cause ``times`` faults of one kind.

    Returns:
        Whether all of them took effect.
    """
    tries = 0
    done = 0
    while done < times and tries < 4 * times:
        await asyncio.sleep(world.chance.expovariate(1 / gap_s))
        while world.sparing:  # noqa: ASYNC110 - polls virtual time
            await asyncio.sleep(0.01)
        tries += 1
        world.strikes += 1
        took_effect = await ALL_KINDS[kind](world)
        world.strikes -= 1
        if took_effect:
            done += 1
            world.faults[kind] += 1
            world.loop.trace(f"fault {kind}")
    return done == times
