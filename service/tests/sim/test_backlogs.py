"""A key ends in time on every node, although the deletion of earlier keys lags far behind."""

from __future__ import annotations

import asyncio

import pytest

from kvorum.core.codec import encode_operation
from kvorum.core.operations import AtomicCommit, Mutation, MutationKind, bound
from kvorum.statemachine.expiry import expiry
from kvorum_sim.linearizability import Outcome
from kvorum_sim.scenario import examine
from kvorum_sim.seeded_bugs.backlogs import BUGS
from kvorum_sim.world import Bounds, World
from tests.support.worlds import ONE, is_ready, settled

LATE_S = 2
"""The bound of docs/guarantees.md."""
FINDINGS = {
    "commit overtakes a deletion": (1, "a feed shows too many guests"),
    "condition overtakes a deletion": (0, "has taken the door"),
    "keys of one deadline deleted apart": (1, "guests without their seats"),
    "refreshed mirror keeps expired keys": (0, "a refreshed mirror shows"),
}
"""Each with the seed to try first; `make teeth` tries all."""


def timed(kind, *keys, ttl_ms=1000):
    return encode_operation(AtomicCommit(0, tuple(bound(Mutation(kind, b"", key, ONE), ttl_ms=ttl_ms) for key in keys)))


@pytest.mark.essential(cases=1)
@pytest.mark.extended(after=2)
@pytest.mark.parametrize("algorithm", ["raft", "paxos"])
@pytest.mark.parametrize("fault", ["follower restarts", "leader restarts", "none"])
def test_key_behind_a_backlog_is_gone_for_reads_and_increments(algorithm, fault, monkeypatch):
    """Each counter begins anew, once its turn has come."""
    monkeypatch.setattr(expiry, "DUE_KEYS_MAX", 1)
    world = World(1, bounds=Bounds(algorithm=algorithm))
    counters = {node_id: b"counter %d" % node_id for node_id in world.node_ids}

    async def story():
        await settled(world)
        leader = world.leader().node_id
        for keys in ([b"%04d" % number for number in range(1500)], [b"code", *counters.values()]):
            assert (await world.write(leader, "keys", timed(MutationKind.SET, *keys)))[0] == Outcome.OK
        await asyncio.sleep(1 + LATE_S)
        if fault != "none":
            victim = leader if fault == "leader restarts" else next(each for each in world.node_ids if each != leader)
            world.crash(victim)
            world.start(victim)
        await world.until(lambda: all(map(is_ready, world.alive)), within_s=20, what="all are ready")

        async def increment(node_id):
            body = timed(MutationKind.INCREMENT, counters[node_id], ttl_ms=3_600_000)
            return (await world.write(node_id, "increment", body))[0]

        for node_id in counters:
            read = await world.get(0, node_id, b"code")
            assert (read.outcome, read.result) == (Outcome.OK, None)
            assert await increment(node_id) == Outcome.FAILED
        assert world.leader().executor.lifetimes.deadlines > 100, "the backlog has lasted"

        await world.until(lambda: not world.leader().executor.lifetimes.deadlines, within_s=90, what="its end")
        for node_id, counter in counters.items():
            assert await increment(node_id) == Outcome.OK
            assert (await world.get(0, node_id, counter)).result == ONE
        await world.until(world.converged, within_s=5, what="all nodes to agree")
        world.check_equal_states()

    world.run(story())


@pytest.mark.extended
@pytest.mark.parametrize("name", FINDINGS)
def test_bug_of_a_backlog_is_noticed_by_a_feed_or_a_mirror(name):
    """Some short history shows the bug, and says what is wrong."""
    (bug,) = (bug for bug in BUGS if bug.name == name)
    first, finding = FINDINGS[name]
    with bug.seeded():
        assert any(finding in examine(seed, bug.kinds, short=True).reason for seed in range(first, first + 20))
