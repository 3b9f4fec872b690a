"""A node rebuilds its store, and something happens at a chosen step. `rebuild_judge` checks each switch."""

import asyncio

import pytest

from kvorum.cluster.copies import Differences
from kvorum.consensus.base import frames
from kvorum.core.damage import Condition
from kvorum.core.errors import RemoteError
from kvorum.rebuild.report import Phase
from kvorum_sim.rebuild_judge import DAY_MS
from kvorum_sim.steps import Step
from kvorum_sim.volume import COLD_TABLE, Outage
from tests.sim.rebuilding import corrupt, cut_log, play, scan
from tests.support.worlds import held

MOMENT_S = 0.0001
SWITCHED = (Step.COMMITTED, Step.SETTLE)

both_algorithms = pytest.mark.parametrize("algorithm", ["raft", "paxos"])
each_step = pytest.mark.parametrize("step", Step, ids=lambda step: step.name)


@both_algorithms
@pytest.mark.parametrize("is_stuck", [False, True], ids=["sound", "stuck"])
def test_node_acknowledges_at_each_step(algorithm, is_stuck):
    """The other follower is down, so each write needs this node."""

    async def story(stage):
        if is_stuck:
            await stage.get_stuck()
        stage.world.crash(stage.other.node_id, power=True)
        for step in Step:
            await stage.hold_at(step)
            await stage.write()
        await stage.ends(Phase.DONE)
        assert stage.node.damage.condition == Condition.SOUND
        stage.world.start(stage.other.node_id)
        await stage.agrees()

    play(story, algorithm=algorithm)


@each_step
@pytest.mark.parametrize(("algorithm", "power"), [("raft", False), ("paxos", True)], ids=["power cut", "kill"])
def test_crash_leaves_one_store_and_the_whole_log(step, algorithm, power):
    """The last writes are only on this node and on the leader, which stays down."""

    async def story(stage):
        world = stage.world
        await stage.hold_at(step)
        world.crash(stage.other.node_id)
        await stage.write()
        world.crash(stage.leader.node_id)
        stage.restart(power=power)
        assert stage.has_new_store == (step in SWITCHED)
        world.start(stage.other.node_id)
        await held(world, stage.node.node_id, stage.acknowledged)
        world.start(stage.leader.node_id)
        await stage.agrees()

    play(story, algorithm=algorithm)


@pytest.mark.parametrize("step", [Step.COPY, Step.RECORD, Step.COMMIT], ids=lambda step: step.name)
def test_stop_waits_only_for_a_switch(step):
    """Before the node records the date of its rebuild, a stop gives the rebuild up."""

    async def story(stage):
        await stage.hold_at(step)
        stopping = stage.node.stop()
        await asyncio.sleep(1)
        assert stopping.done() == (step == Step.COPY)
        stage.node.staging.barrier.open()
        await stopping
        stage.restart(power=True)
        assert stage.has_new_store == (step != Step.COPY)
        await stage.agrees()

    play(story)


def test_broken_copy_is_not_taken():
    """The source's stream ends without an error, but before the last chunk."""

    async def story(stage):
        serve = stage.leader.consensus.snapshots.serve

        async def all_but_the_end(peer, request):
            for chunk in [chunk async for chunk in serve(peer, request)][:-1]:
                yield chunk

        stage.leader.consensus.snapshots.serve = all_but_the_end
        await stage.begin()
        await stage.ends(Phase.FAILED, "ended too early")
        assert not stage.has_new_store

    play(story)


def test_failure_names_the_error_that_has_broken_the_copy():
    """The source drops its view then, so each later attempt only hears that the snapshot is gone."""

    async def story(stage):
        snapshots = stage.leader.consensus.snapshots
        serve = snapshots.serve

        async def breaks_off(peer, request):
            snapshots.serve = serve
            for chunk in [chunk async for chunk in serve(peer, request)][:-1]:
                yield chunk
            snapshots.done_received(peer, bytes([frames.VERSION, *bytes(8)]))
            msg = "the first cause"
            raise RemoteError(msg)

        snapshots.serve = breaks_off
        await stage.begin()
        await stage.ends(Phase.FAILED, "the first cause")

    play(story)


def test_switch_waits_for_the_own_log():
    """The node's disk is slow, so the snapshot is ahead of its log."""

    async def story(stage):
        await stage.hold_at(Step.BEGIN)
        stage.node.disk.log.slow_s = 0.8
        await stage.write()
        await stage.ends(Phase.DONE)
        stage.node.disk.log.slow_s = 0
        stage.restart()
        await stage.agrees()

    play(story)


def test_room_runs_out_in_the_copy():
    """The node goes on with its old store."""

    async def story(stage):
        await stage.hold_at(Step.COPY)
        stage.node.site.free_bytes = 0
        await stage.ends(Phase.FAILED, "no room")
        await stage.write()
        await stage.agrees()
        assert not stage.has_new_store

    play(story)


@both_algorithms
def test_offered_snapshot_ends_the_rebuild(algorithm):
    """The node misses entries that the leader then drops."""

    async def story(stage):
        await stage.hold_at(Step.SEAL)
        await stage.until(lambda: stage.leader.consensus.snapshots.needed_index is None, "the end of the leader's view")
        pair = stage.leader.node_id, stage.node.node_id
        stage.world.network.rejected.add(pair)
        stage.world.network.break_link(*pair)
        await stage.write()
        await cut_log(stage.leader)
        stage.world.network.rejected.clear()
        await stage.until(lambda: stage.node.consensus.snapshots.was_offered, "an offer")
        await stage.ends(Phase.FAILED, "the leader sends a snapshot")
        await stage.agrees()
        assert stage.node.consensus.snapshots.installed_total == 1

    play(story, algorithm=algorithm)


def test_log_is_kept_for_the_new_store():
    """The old store is flushed beyond the snapshot, which would let the log go."""

    async def story(stage):
        await stage.hold_at(Step.COPY)
        await stage.write()
        await asyncio.sleep(0.2)
        await cut_log(stage.node)
        await stage.ends(Phase.DONE)
        await stage.agrees()

    play(story)


def test_log_that_outgrows_its_bound_ends_the_rebuild():
    """The new store could not catch up."""

    async def story(stage):
        await stage.hold_at(Step.SEAL)
        await stage.write()
        await asyncio.sleep(0.2)
        await cut_log(stage.node)
        await stage.ends(Phase.FAILED, "the log has dropped entries")
        await stage.agrees()

    play(story, retain_bytes=1)


@both_algorithms
@pytest.mark.parametrize(("step", "phase"), [(Step.COPY, Phase.FAILED), (Step.RECORD, Phase.DONE)])
def test_node_is_elected_during_its_rebuild(step, phase, algorithm):
    """Once the applier stands still, the switch is the shortest way to serve."""

    async def story(stage):
        await stage.hold_at(step)
        await stage.leader.cluster.membership.handover.hand_over(stage.node.node_id)
        assert stage.node.consensus.standing.is_leader
        await stage.ends(phase)
        await stage.write()
        await stage.agrees()

    play(story, algorithm=algorithm)


@both_algorithms
def test_leader_hands_over_first(algorithm):
    """Its heir is the source."""

    async def story(stage):
        stage.node = stage.leader
        await stage.begin()
        await stage.ends(Phase.DONE)
        assert not stage.node.consensus.standing.is_leader
        await stage.agrees()

    play(story, algorithm=algorithm)


@both_algorithms
def test_rebuild_waits_for_an_election_that_begins_while_the_peers_answer(algorithm):
    """A leader that finds damage hands over by itself."""

    async def story(stage):
        stage.node, last_peer = stage.leader, max(stage.node.node_id, stage.other.node_id)
        ask, standing = stage.node.rebuilder.ask, stage.node.consensus.standing

        async def answer_during_the_election(node_id, *, begin):
            answer = await ask(node_id, begin=begin)
            if node_id == last_peer:
                corrupt(stage.node)
                while standing.leader is not None:
                    await asyncio.sleep(MOMENT_S)
            return answer

        stage.node.rebuilder.ask = answer_during_the_election
        await stage.begin()
        await stage.ends(Phase.DONE)
        await stage.agrees()

    play(story, algorithm=algorithm)


def test_damaged_leader_is_not_copied():
    """All nodes are damaged, so the leader has no heir."""

    async def story(stage):
        for process in (stage.node, stage.other, stage.leader):
            corrupt(process)
            await asyncio.sleep(1)
        await stage.is_refused("no healthy leader")

    play(story)


def test_damaged_log_is_refused():
    """No read has met the damage before."""

    async def story(stage):
        stage.node.site.is_log_corrupt = True
        await stage.is_refused("a rebuild keeps the log")

    play(story)


def test_lack_of_room_is_refused():
    """The size of the leader's store counts."""

    async def story(stage):
        stage.leader.staging.engine.file_bytes, stage.node.site.free_bytes = 1001, 1000
        await stage.is_refused("two stores don't fit")

    play(story)


def test_second_node_is_refused():
    """One node at a time."""

    async def story(stage):
        await stage.hold_at(Step.BEGIN)
        stage.node = stage.other
        await stage.is_refused("one node may do so at a time")

    play(story)


def test_crashed_rebuild_holds_up_no_other():
    """The leader keeps the view of the broken stream for a minute."""

    async def story(stage):
        await stage.hold_at(Step.COPY)
        stage.restart()
        await stage.agrees()
        stage.node = stage.other
        await stage.begin()
        await stage.ends(Phase.DONE)

    play(story)


def test_failed_read_starts_nothing():
    """The error may pass."""

    async def story(stage):
        stage.node.disk.volume.outage = Outage(frozenset({COLD_TABLE}))
        scan(stage.node)
        await asyncio.sleep(1)
        assert (stage.node.damage.condition, stage.node.rebuilder.phase) == (Condition.DAMAGED, Phase.NONE)

    play(story, rebuild_damaged=True)


def test_status_names_the_setting_that_holds_a_rebuild_back():
    """Only while the node is damaged."""

    async def story(stage):
        rebuilder = stage.node.rebuilder
        assert rebuilder.status() == {}
        corrupt(stage.node)
        await stage.until(lambda: stage.node.damage.findings, "a finding")
        assert rebuilder.status()["rebuild"]["reason"] == "cluster.rebuild_damaged is false"
        await stage.begin()
        await stage.ends(Phase.DONE)
        assert rebuilder.status()["rebuild"]["reason"] == ""

    play(story)


def test_undecided_difference_starts_nothing():
    """The damaged node may still have what the leader lacks. An operator can choose."""

    async def story(stage):
        disputes = [[process.node_id] for process in stage.world.alive]
        stage.node.cluster.membership.differences = lambda: Differences(disputes=disputes)
        corrupt(stage.node)
        await stage.until(lambda: stage.node.rebuilder.phase != Phase.NONE, "an attempt")
        await stage.ends(Phase.REFUSED, "no majority says")
        await stage.begin()
        await stage.ends(Phase.REFUSED, "--trust-leader")
        await stage.node.rebuilder.ask(stage.node.node_id, begin=True, trust_leader=True)
        await stage.ends(Phase.DONE)

    play(story, rebuild_damaged=True)


def test_node_rebuilds_by_itself_once_a_day():
    """A restart does not begin a new day."""

    async def story(stage):
        for phase in (Phase.DONE, Phase.REFUSED):
            stage.restart()
            corrupt(stage.node)
            await stage.until(lambda: stage.node.rebuilder.phase != Phase.NONE, "an attempt")
            await stage.ends(phase)
        stage.node.disk.wall_jump_ms = DAY_MS
        await stage.until(lambda: stage.node.rebuilder.phase == Phase.DONE, "the next day's rebuild")
        await stage.agrees()

    play(story, rebuild_damaged=True)
