"""Births that go wrong: what comes of them, and what the judge says of one that should not have been."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest

from kvorum.core.machine import Role
from kvorum_sim import births
from kvorum_sim.calls import Violation
from kvorum_sim.process import Bounds
from kvorum_sim.scenario import examine
from kvorum_sim.world import World

if TYPE_CHECKING:
    from kvorum.core.ids import Index, NodeId
    from kvorum_sim.process import Process


@pytest.mark.extended(after=1)
@pytest.mark.essential(cases=2)
@pytest.mark.parametrize("kind", births.KINDS)
@pytest.mark.parametrize("seed", [0, 1], ids=["three nodes", "five nodes"])
def test_birth_that_goes_wrong_forms_one_cluster_that_serves(seed: int, kind: str) -> None:
    """Whatever crashes and whichever disks are lost; see the verdict for the replay command."""
    verdict = examine(seed, (kind, "crash"), short=True)

    assert verdict.verdict == "counted", f"{verdict.reason}\nreplay with: {verdict.replay}"


@pytest.mark.essential
@pytest.mark.parametrize("beginnings", [(1, 2001), (2001, 1)])
def test_node_in_a_cluster_without_a_majority_follows_its_founder_into_the_next(
    beginnings: tuple[Index, Index], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two disks are lost before anybody has voted; the log of the next cluster may begin below the first one's."""
    waiting = list(beginnings)
    monkeypatch.setattr(World, "first_index", lambda _: waiting.pop(0))
    world = World(1)

    async def story() -> None:
        world.start_all()
        await world.until(lambda: world.disk(2).cluster_id is not None, within_s=5, what="node 2 is in a cluster")
        for node_id in (0, 1):
            world.crash(node_id)
            world.wipe(node_id)
            world.start(node_id)
        assert not world.disk(2).log.shadow.has_promised
        await world.until(world.converged, within_s=20, what="all nodes to agree")
        assert not waiting

    world.run(story())


@pytest.mark.essential
@pytest.mark.parametrize("algorithm", ["raft", "paxos"])
def test_link_that_comes_up_while_a_node_changes_clusters_does_no_harm(algorithm: str) -> None:
    """The machine of the cluster that it leaves still hears of it; nothing that it does may reach disk or peers."""
    world = World(1, bounds=Bounds(algorithm=algorithm))

    async def story() -> None:
        world.start_all()
        consensus = world.process(0).consensus
        await world.until(lambda: consensus.standing.machine is not None, within_s=5, what="a cluster is formed")
        cluster_id, members = consensus.standing.cluster_id, consensus.standing.members
        consensus.entrance.enter(cluster_id, members)
        assert consensus.entrance.entering
        consensus.manager.link_changed(1, up=True)
        await world.until(world.converged, within_s=20, what="all nodes to agree")

    world.run(story())


def test_vote_binds_a_node_to_the_cluster_although_it_holds_no_entry(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first leader loses its disk before it has sent anything: whoever voted for it is no empty node."""
    world = World(1)
    said = world.said

    def lose(node_id: NodeId) -> None:
        world.cut(1, 2)
        world.cut(2, 1)
        world.crash(node_id)
        world.wipe(node_id)
        world.start(node_id)

    def listen(process: Process, event: str, fields: dict[str, object]) -> None:
        said(process, event, fields)
        if event == "leadership changed" and fields["role"] == Role.LEADER and world.elections == 1:
            world.loop.call_soon(lose, process.node_id)

    monkeypatch.setattr(world, "said", listen)

    async def story() -> None:
        world.start_all()
        await world.until(lambda: world.crashes > 0, within_s=5, what="the first leader")
        await asyncio.sleep(15)
        assert world.leader() is None
        world.heal(1, 2)
        world.heal(2, 1)
        await world.until(world.converged, within_s=20, what="all nodes to agree")

    world.run(story())


@pytest.mark.essential
def test_founder_that_voted_forms_no_second_cluster_once_the_other_disks_are_lost(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """It holds no entry, but others may have gone on with its vote: only an operator knows that nothing was there."""
    world = World(1)
    said = world.said

    def lose() -> None:
        for node_id in world.node_ids:
            world.crash(node_id)
        for node_id in (1, 2):
            world.wipe(node_id)

    def listen(process: Process, event: str, fields: dict[str, object]) -> None:
        said(process, event, fields)
        if event == "leadership changed" and fields["role"] == Role.LEADER and world.elections == 1:
            world.loop.call_soon(lose)

    monkeypatch.setattr(world, "said", listen)

    async def story() -> None:
        world.start_all()
        await world.until(lambda: world.crashes > 0, within_s=5, what="the first leader")
        world.start_all()
        await asyncio.sleep(15)
        assert world.leader() is None

    world.run(story())


@pytest.mark.essential(cases=1)
@pytest.mark.parametrize("restored", [0, 1])
@pytest.mark.parametrize("seed", range(5))
def test_restored_node_takes_in_the_empty_ones_that_wait(seed: int, restored: NodeId) -> None:
    """They start seconds before it or together with it, the first node of the list among them: one cluster."""
    world = World(seed)

    async def story() -> None:
        cluster_id = births.restore(world, restored)
        for node_id in world.node_ids:
            if node_id != restored:
                world.start(node_id)
        await asyncio.sleep(world.chance.choice((0.0, 0.05, 3.0)))
        world.start(restored)
        await world.until(world.converged, within_s=20, what="all nodes to agree")
        assert {world.disk(node_id).cluster_id for node_id in world.node_ids} == {cluster_id}
        assert (await world.set(0, 2, b"k", b"v")).outcome == "ok"

    world.run(story())


def test_second_cluster_beside_the_first_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Two disks are lost, and an operator gives the third node up although it is well: the judge must say so."""
    world = World(1)

    async def story() -> None:
        world.start_all()
        await world.until(world.converged, within_s=20, what="all nodes to agree")
        for node_id in world.node_ids:
            world.crash(node_id)
        listed = world._listed(0)
        listed.without = frozenset({2})
        monkeypatch.setattr(world, "_listed", lambda _: listed)
        for node_id in (0, 1):
            world.wipe(node_id)
            world.start(node_id)
        await asyncio.sleep(20)

    with pytest.raises(Violation, match="two clusters live side by side"):
        world.run(story())


@pytest.mark.parametrize("running_s", [0.0, 2.0], ids=["at its start", "after the first call"])
def test_restored_node_that_stands_still_leads_no_second_cluster(running_s: float) -> None:
    """Each node has a restore of its own. A node takes no call while it stands still, so that is no time to listen."""
    world = World(0, nodes=2)

    async def story() -> None:
        for node_id in world.node_ids:
            births.restore(world, node_id)
        first = world.start(0)
        await world.until(lambda: world.leader() is first, within_s=8, what="a leader")
        second = world.start(1)
        await asyncio.sleep(running_s)
        world.cut(0, 1)
        second.loop.block(8)
        await asyncio.sleep(8.5)
        world.heal(0, 1)
        await asyncio.sleep(10)
        assert "the end of cluster" in second.cluster.status()["waits_for"]

    world.run(story())


def test_lone_node_that_stands_still_listens_before_it_forms_a_cluster() -> None:
    """The members of its former cluster may still call."""
    world = World(0, nodes=1)

    async def story() -> None:
        process = world.start(0)
        process.loop.block(8)
        await asyncio.sleep(10)
        assert process.consensus.standing.machine is None
        await world.until(lambda: world.leader() is process, within_s=8, what="a leader")

    world.run(story())
