"""Renewals at a leader that is cut off while the others elect: what it acknowledges must hold."""

from __future__ import annotations

import asyncio

import pytest

from kvorum.core.cluster_version import EXTENDED_OPERATIONS
from kvorum.core.codec import encode_operation
from kvorum.core.operations import GrantLease
from kvorum_sim.linearizability import Outcome
from kvorum_sim.model import Reference
from kvorum_sim.world import World

TTL_S = 2.0
ASKED_EVERY_S = 0.02


@pytest.mark.essential
@pytest.mark.parametrize("seed", range(3))
def test_renewal_through_a_leader_that_was_replaced_is_worth_nothing_or_holds(seed: int) -> None:
    """It may believe to lead for a second; later, back among the others, it may hear that somebody leads."""
    world = World(seed)
    promised = world.run(_story(world))
    (ended,) = Reference(world.records).ended.leases.values()

    assert promised - world.first_applied[ended] <= 0


async def _story(world: World) -> float:
    """Until when the lease was promised to live."""
    world.start_all()
    able = lambda: (leader := world.leader()) and leader.executor.cluster_version >= EXTENDED_OPERATIONS  # noqa: E731
    await world.until(lambda: bool(able()), within_s=5, what="a leader that knows leases")
    leader = world.leader()
    assert leader is not None
    others = [node_id for node_id in world.node_ids if node_id != leader.node_id]
    sent = world.now()
    _, call = await world.write(leader.node_id, "grant", encode_operation(GrantLease(int(1000 * TTL_S))))
    assert call is not None
    promised = [sent + TTL_S]

    async def renew(sent: float) -> None:
        outcome, _ = await world.renew(leader.node_id, call.index)
        if outcome == Outcome.OK:
            promised.append(sent + TTL_S)

    for other in others:
        world.cut(leader.node_id, other)
        world.cut(other, leader.node_id)
    asking = []
    while leader.consensus.standing.is_leader:
        asking.append(asyncio.ensure_future(renew(world.now())))
        await asyncio.sleep(ASKED_EVERY_S)
    for other in others:
        world.heal(leader.node_id, other)
        world.heal(other, leader.node_id)
    await asyncio.gather(*asking)
    await world.until(
        lambda: not any(process.executor.lifetimes.leases for process in world.alive),
        within_s=5 * TTL_S,
        what="the end of the lease",
    )
    return max(promised)
