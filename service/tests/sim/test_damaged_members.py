"""A member with damaged data keeps running, and leaves leadership to the healthy ones."""

import asyncio
from types import SimpleNamespace

import pytest
import structlog

from kvorum.config.settings import Settings
from kvorum.core.codec import encode_operation
from kvorum.core.errors import StorageFailedError
from kvorum.core.operations import AtomicCommit, Mutation, MutationKind, bound
from kvorum.integrity.damage import DAMAGE_MARK, Damage
from kvorum.statemachine.expiry import expiry
from kvorum_sim.world import World
from tests.support.worlds import after_downtime, is_ready, settled, written

HOUR_MS = 3_600_000


def watch_for_damage(process, store):
    directory = SimpleNamespace(state_path=store, pin=SimpleNamespace(route=lambda path: path))
    return Damage(Settings(), directory, process.consensus, structlog.get_logger())


def meet_damage(*_):
    msg = "Corruption: block checksum mismatch"
    raise StorageFailedError(msg)


async def hands_over_and_runs_on(world, damaged, store):
    await world.until(lambda: world.leader() not in (None, damaged), within_s=10, what="another leader")
    assert (store / DAMAGE_MARK).exists()
    assert world.process(damaged.node_id) is damaged
    assert len(await written(world, world.leader().node_id, 3, b"later")) == 3


@pytest.mark.parametrize("read", ["keys_due", "view"], ids=["due keys", "stale deadlines"])
def test_leader_survives_damage_that_its_expiry_meets(read, tmp_path, monkeypatch):
    """No client has asked for these reads."""
    world = World(0)

    async def story():
        await settled(world)
        leader = world.leader()
        watch_for_damage(leader, tmp_path)
        monkeypatch.setattr(leader.executor, read, meet_damage)
        key = bound(Mutation(MutationKind.SET, b"", b"key", b"value"), ttl_ms=HOUR_MS)
        await world.write(leader.node_id, "key", encode_operation(AtomicCommit(0, (key,))))
        await hands_over_and_runs_on(world, leader, tmp_path)

    world.run(story())


def test_leader_survives_damage_in_a_key_that_may_be_overdue(tmp_path, monkeypatch):
    """After downtime, the leader reads the keys of each write before it appends the write."""
    monkeypatch.setattr(expiry, "DUE_KEYS_MAX", 1)
    world = World(1)

    async def story():
        nodes = await after_downtime(world, 300)
        await world.until(lambda: all(map(is_ready, nodes)), within_s=60, what="all are ready")
        leader = world.leader()
        watch_for_damage(leader, tmp_path)
        monkeypatch.setattr(leader.executor, "overdue_keys", meet_damage)
        assert not await written(world, leader.node_id, 1, b"29")
        await hands_over_and_runs_on(world, leader, tmp_path)

    world.run(story())


def test_read_error_in_a_write_ends_only_the_first_process(tmp_path):
    """A restart ends an outage of the storage. A bad sector stays, and must not cost the node's vote."""
    world = World(0)
    error = StorageFailedError("IO error: While pread offset 0 len 9: 000009.sst: Input/output error")

    async def story():
        await settled(world)
        watch_for_damage(world.process(1), tmp_path)
        with pytest.raises(StorageFailedError, match="the data of this node is damaged"):
            world.process(1).consensus.applier.survives(error)
        world.crash(1)
        watch_for_damage(world.start(1), tmp_path)
        assert world.process(1).consensus.applier.survives(error)

    world.run(story())


def test_stopping_leader_passes_over_a_damaged_heir(tmp_path):
    """In a rollout, the pod that has started last is the heir."""
    world = World(0)

    async def story():
        await settled(world)
        leader = world.leader()
        damaged, healthy = (process for process in world.alive if process is not leader)
        watch_for_damage(damaged, tmp_path).mark("a wrong checksum")
        await asyncio.sleep(1)
        term = leader.consensus.standing.term
        await leader.cluster.membership.handover.hand_over(damaged.node_id)
        assert (leader.consensus.standing.leader, leader.consensus.standing.term) == (healthy.node_id, term + 1)

    world.run(story())
