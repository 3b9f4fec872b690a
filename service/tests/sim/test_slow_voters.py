"""One voter does not finish reading its store. A majority is enough, but nothing less."""

import asyncio
from itertools import islice

import pytest

from kvorum.cluster.changes import Action
from kvorum.rebuild.report import Phase
from kvorum.status.page import page_of_report
from kvorum.status.problems import diagnose
from kvorum_sim import slow_voters
from kvorum_sim.campaign import SEEDS, chosen_seeds
from kvorum_sim.probes import Probe
from kvorum_sim.scenario import Scenario, examine
from kvorum_sim.seeded_bugs.rebuilds import BUGS
from tests.sim.rebuilding import corrupt, cut_log, leave_behind, lose_key, play
from tests.support.worlds import made, votes

PROBES = {slow_voters.IN_SNAPSHOT: Probe.SNAPSHOT_BESIDE_SLOW, slow_voters.IN_REBUILD: Probe.REBUILT_BESIDE_SLOW}


async def add_node(stage):
    await stage.until(stage.world.converged, "all nodes to have the log")
    await cut_log(stage.leader)
    node_id = stage.world.add_node()
    assert (await made(stage.world, stage.leader.node_id, Action.ADD, node_id)).ok
    return stage.world.process(node_id)


def warnings(process):
    page = page_of_report(process.consensus.status.report()) | process.cluster.status()
    return [problem.text for problem in diagnose([page], 0) if "comparison" in problem.text]


@pytest.mark.parametrize("algorithm", ["raft", "paxos"])
def test_new_node_gets_its_snapshot(algorithm):
    """The leader and the second follower are a majority."""

    async def story(stage):
        stage.other.disk.reads_slowly = True
        node = await add_node(stage)
        await votes(stage.world, node.node_id)
        assert node.consensus.snapshots.installed_total == 1
        assert warnings(stage.leader) == []

    play(story, algorithm=algorithm)


def test_majority_does_not_vouch_for_an_unread_leader():
    """The followers agree first, and the leader's copy is the wrong one."""

    async def story(stage):
        await stage.agrees()
        lose_key(stage, stage.leader)
        stage.leader.disk.reads_slowly = True
        node = await add_node(stage)
        await stage.begin()
        await asyncio.sleep(10)
        stage.leader.disk.reads_slowly = False
        await stage.ends(Phase.REFUSED, "the replicas differ")
        await asyncio.sleep(3)
        assert node.consensus.snapshots.installed_total == 0

    play(story)


def test_status_names_the_voter_that_a_majority_needs():
    """The receiver has no copy to compare, so only the slow voter can confirm the leader's."""

    async def story(stage):
        await leave_behind(stage)
        stage.other.disk.reads_slowly = True
        stage.node = stage.world.start(stage.node.node_id)
        await asyncio.sleep(10)
        (text,) = warnings(stage.leader)
        assert text.endswith(f"from node {stage.other.node_id}")
        assert stage.node.consensus.snapshots.installed_total == 0
        stage.other.disk.reads_slowly = False
        await stage.agrees()
        assert warnings(stage.leader) == []

    play(story)


def test_sound_node_confirms_the_leader_for_its_own_rebuild():
    """The two are a majority."""

    async def story(stage):
        stage.other.disk.reads_slowly = True
        await stage.begin()
        await stage.ends(Phase.DONE)

    play(story)


def test_damaged_node_of_five_rebuilds_by_itself():
    """Three voters are left to agree."""

    async def story(stage):
        for _ in range(2):
            await votes(stage.world, (await add_node(stage)).node_id)
        stage.other.disk.reads_slowly = True
        corrupt(stage.node)
        await stage.until(lambda: stage.node.rebuilder.phase == Phase.DONE, "a rebuild")

    play(story, rebuild_damaged=True)


@pytest.mark.extended
@pytest.mark.parametrize("kind", PROBES)
def test_judge_fails_a_majority_that_makes_no_progress(kind):
    """The same history counts without the bug."""
    (bug,) = (bug for bug in BUGS if bug.name == "comparison: majority waits for a slow voter")
    verdict = examine(0, (kind,), short=True)
    assert verdict.verdict == "counted", verdict.reason
    assert verdict.probes[PROBES[kind]]
    with bug.seeded():
        assert "a healthy majority makes no progress" in examine(0, (kind,), short=True).reason


def test_campaign_has_slow_voters():
    """The default run of `make sim` is long enough."""
    drawn = {kind for seed in islice(chosen_seeds(0), SEEDS) for kind in Scenario.drawn(seed).kinds}

    assert drawn >= slow_voters.KINDS.keys()
