"""Steps that the stories of simulated clusters share."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from kvorum.cluster.changes import Change, Outcome
from kvorum.core.codec import encode_operation
from kvorum.core.operations import AtomicCommit, Mutation, MutationKind, bound
from kvorum_sim.restarts import is_upgraded
from kvorum_sim.world import World, seat

if TYPE_CHECKING:
    from kvorum.core.ids import NodeId

LONG_S = 40.0
ONE = (1).to_bytes(8, "little")


async def serving(world: World) -> None:
    """Wait for a leader that serves."""
    await world.until(lambda: world.leader() is not None, within_s=LONG_S, what="a leader")


async def settled(world: World) -> None:
    """Start all nodes, and wait until all vote and have applied the rise of the cluster version."""
    world.start_all()
    await world.until(lambda: world.converged() and is_upgraded(world), within_s=LONG_S, what="a settled cluster")


async def made(world: World, asked: NodeId, action: str, node_id: NodeId, *, force: bool = False) -> Outcome:
    """Ask one node for a change and wait for its answer."""
    member = seat(node_id)
    change = Change(action, node_id, member.client_endpoint, member.peer_endpoint, force)
    process = world.process(asked)
    assert process is not None
    answer = process.change(change, 10.0)
    await world.until(answer.done, within_s=LONG_S, what=f"an answer to {action} {node_id}")
    return answer.result()


async def votes(world: World, node_id: NodeId) -> None:
    """Wait until a node is a voter in force at the leader, by its present data directory."""

    def so() -> bool:
        leader = world.leader()
        member = None if leader is None else leader.consensus.standing.members.member(node_id)
        return member is not None and member.voter and member.incarnation == world.disk(node_id).incarnation

    await world.until(so, within_s=LONG_S, what=f"node {node_id} votes")


async def written(world: World, node_id: NodeId, count: int, name: bytes) -> dict[bytes, bytes]:
    """Write through one node; what was acknowledged."""
    found = {}
    for number in range(count):
        key = b"%s%d" % (name, number)
        if (await world.set(0, node_id, key, b"v" + key)).outcome == "ok":
            found[key] = b"v" + key
    return found


async def held(world: World, node_id: NodeId, wanted: dict[bytes, bytes]) -> None:
    """Every acknowledged write is read back through a node."""
    for key, value in wanted.items():
        operation = await world.get(1, node_id, key)
        assert operation.outcome == "ok", operation
        assert operation.result == value, operation


def is_ready(process):
    return all(holds for _, holds in process.consensus.status.readiness())


async def after_downtime(world, count):
    """Have so many counters run out while all nodes are down."""
    keys = [bound(Mutation(MutationKind.SET, b"", b"%03d" % number, ONE), ttl_ms=10_000) for number in range(count)]
    await settled(world)
    await world.write(world.leader().node_id, "keys", encode_operation(AtomicCommit(0, tuple(keys), (), ())))
    await world.until(world.converged, within_s=5, what="all have the keys")
    for node_id in world.node_ids:
        world.crash(node_id)
    await asyncio.sleep(30)
    return [world.start(node_id) for node_id in world.node_ids]


async def grown(world: World) -> None:
    """Wait until all pods vote."""
    for node_id in world.node_ids:
        await votes(world, node_id)
