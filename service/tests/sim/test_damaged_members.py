"""A member with damaged data keeps running, and leaves leadership to the healthy ones."""

import asyncio
from functools import partial

import pytest

from kvorum.core.codec import encode_operation
from kvorum.core.damage import Condition
from kvorum.core.errors import ErrorCode
from kvorum.core.operations import AtomicCommit, GrantLease, Mutation, MutationKind, bound
from kvorum.integrity.damage import READ_AGAIN_S
from kvorum.storage.faults import rocksdb_failure
from kvorum_sim.volume import COLD_TABLE, NO_OUTAGE, Outage
from kvorum_sim.world import World
from tests.support.worlds import settled, written

HOUR_MS = 3_600_000


def meet_damage(process, *_):
    """Read a table with a wrong checksum, which no other read needs."""
    folder = process.staging.engine.folder
    folder.corrupt = frozenset({COLD_TABLE})
    status = folder.read_table(COLD_TABLE)
    raise rocksdb_failure(status, status)


async def hands_over_and_runs_on(world, damaged):
    await world.until(lambda: world.leader() not in (None, damaged), within_s=10, what="another leader")
    assert world.folder(damaged.node_id).mark
    assert world.process(damaged.node_id) is damaged
    assert len(await written(world, world.leader().node_id, 3, b"later")) == 3


@pytest.mark.parametrize("read", ["keys_due", "view"], ids=["due keys", "stale deadlines"])
def test_leader_survives_damage_that_its_expiry_meets(read, monkeypatch):
    """No client has asked for these reads."""
    world = World(0)

    async def story():
        await settled(world)
        leader = world.leader()
        monkeypatch.setattr(leader.executor, read, partial(meet_damage, leader))
        key = bound(Mutation(MutationKind.SET, b"", b"key", b"value"), ttl_ms=HOUR_MS)
        await world.write(leader.node_id, "key", encode_operation(AtomicCommit(0, (key,))))
        await hands_over_and_runs_on(world, leader)

    world.run(story())


def test_read_error_in_a_write_ends_only_the_first_process():
    """A restart ends an outage of the storage. A bad sector stays, and must not cost the node's vote."""
    world = World(0)

    async def story():
        await settled(world)
        leader = world.leader()
        first = next(process for process in world.alive if process is not leader)
        first.disk.volume.outage = Outage(frozenset({COLD_TABLE}))
        first.staging.engine.compact()
        await written(world, leader.node_id, 1, b"first")
        await world.until(lambda: not first.alive, within_s=1, what="the end of the first process")

        second = world.start(first.node_id)
        second.staging.engine.compact()
        await asyncio.sleep(2 * READ_AGAIN_S)
        assert (second.alive, second.damage.condition) == (True, Condition.STUCK)

        second.disk.volume.outage = NO_OUTAGE
        await world.until(lambda: not second.alive, within_s=2 * READ_AGAIN_S, what="the end of the stuck process")
        assert world.start(first.node_id).damage.condition == Condition.SOUND

    world.run(story())


def test_stopping_leader_passes_over_a_damaged_heir():
    """In a rollout, the pod that has started last is the heir."""
    world = World(0)

    async def story():
        await settled(world)
        leader = world.leader()
        damaged, healthy = (process for process in world.alive if process is not leader)
        with damaged.damage.tolerated():
            meet_damage(damaged)
        await asyncio.sleep(1)
        term = leader.consensus.standing.term
        await leader.cluster.membership.handover.hand_over(damaged.node_id)
        assert (leader.consensus.standing.leader, leader.consensus.standing.term) == (healthy.node_id, term + 1)

    world.run(story())


def test_renewal_is_refused_in_time_while_the_leader_declines_it():
    """A stuck leader answers each question at once, and the follower asks again at each tick."""
    world = World(0)

    async def story():
        await settled(world)
        _, grant = await world.write(0, "grant", encode_operation(GrantLease(HOUR_MS)))
        for process in world.alive:
            process.staging.engine.folder.corrupt = frozenset({COLD_TABLE})
            process.staging.engine.compact()
            process.consensus.applier.flush_now()
        await asyncio.sleep(2)
        follower = next(process for process in world.alive if not process.consensus.standing.is_leader)
        _, renewal = await world.renew(follower.node_id, grant.index)
        assert renewal.refusal.code == ErrorCode.UNAVAILABLE

    world.run(story())
