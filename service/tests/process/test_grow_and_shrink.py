"""Real nodes whose cluster changes under load: growing, shrinking, lost disks, planned stops."""

from __future__ import annotations

import asyncio
import shutil
from typing import TYPE_CHECKING

import pytest

from tests.support.harness import Cluster, Node, Writers, ask, newcomers, says, take_no_write, voters, write
from tests.support.waiting import eventually
from tests.support.wire import set_key

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path


async def test_three_nodes_become_five_and_three_again_under_load(make_cluster: Callable[..., Cluster]) -> None:
    """Learners join and are promoted by themselves, the leader is removed too; no acknowledged write is lost."""
    cluster = make_cluster(patient=False)
    leader = await cluster.serve()
    old = list(cluster.nodes)
    async with Writers(old[:1], 3) as writers:
        await writers.acknowledged(100)
        for node in newcomers(cluster, 2):
            node.start()
            number = cluster.nodes.index(node)
            endpoints = {"client_endpoint": node.endpoint, "peer_endpoint": f"127.0.0.1:{node.port - 2000}"}
            reply = await ask(old[1], "members/add", node_id=number, **endpoints)
            assert reply, reply
            await voters(leader, set(range(number + 1)))
        await writers.acknowledged(100)
        leader = await cluster.leader()
        gone = [leader, next(node for node in old[1:] if node is not leader)]
        stays = [node for node in cluster.nodes if node not in gone]
        for node in gone:
            await ask(stays[-1], "members/remove", node_id=cluster.nodes.index(node))
            await eventually(lambda node=node: _is(node, "removed"), f"{node} knows that it is removed")  # type: ignore[misc]
            assert node.running
            assert node.stop() == 0
        await voters(stays[-1], {cluster.nodes.index(node) for node in stays})
    gone[0].start()
    assert gone[0].wait() == 1
    assert "remove the directory" in gone[0].last_words
    cluster.nodes = stays
    outcomes = writers.outcomes
    await cluster.holds(outcomes.acknowledged)


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("is_removed", [False, True], ids=["member", "removed"])
async def test_older_copy_of_a_volume_from_when_its_node_was_alone_serves_nobody(
    make_cluster: Callable[..., Cluster], tmp_path: Path, *, is_removed: bool
) -> None:
    """Its log says that it needs nobody to lead. The others call it if it is a member, else it has to ask them."""
    cluster = make_cluster(1)
    first = await cluster.serve()
    written = await write(first, 10, b"before")
    assert first.stop() == 0
    volume, older = cluster.data_directory(0), tmp_path / "older"
    shutil.copytree(volume, older)
    first.start()
    await cluster.ready()
    others = newcomers(cluster, 2)
    for number, node in enumerate(others, 1):
        node.start()
        endpoints = {"client_endpoint": node.endpoint, "peer_endpoint": f"127.0.0.1:{node.port - 2000}"}
        await ask(first, "members/add", node_id=number, **endpoints)
        await voters(first, set(range(number + 1)))
    written |= await write(first, 10, b"after")
    if is_removed:
        await ask(others[0], "members/remove", node_id=0)
        await voters(others[0], {1, 2})
        first.arguments = [*others[0].arguments]
        first.arguments[first.arguments.index("--node-id") + 1] = "0"
    first.kill()
    shutil.rmtree(volume)
    older.rename(volume)

    first.start()
    await eventually(first.accepts, f"{first} listens")
    if is_removed:
        await take_no_write([first], seconds=8)
        assert first.page()["membership"] == "removed"
        first.end()
        cluster.nodes = others
    await cluster.holds(written)


async def test_only_voter_that_led_on_an_older_copy_gives_up_when_the_others_are_back(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    """They cannot be heard when it starts, so it takes writes that their cluster never sees. It says what to do."""
    cluster = make_cluster(1)
    first = await cluster.serve()
    assert first.stop() == 0
    volume, older = cluster.data_directory(0), tmp_path / "older"
    shutil.copytree(volume, older)
    first.start()
    await cluster.ready()
    (second,) = newcomers(cluster, 1)
    second.start()
    await ask(first, "members/add", node_id=1, client_endpoint=second.endpoint)
    await voters(first, {0, 1})
    written = await write(first, 10)
    await ask(second, "members/remove", node_id=0)
    await voters(second, {1})
    second.pause()
    first.kill()
    shutil.rmtree(volume)
    older.rename(volume)
    first.arguments = [*second.arguments]
    first.arguments[first.arguments.index("--node-id") + 1] = "0"
    first.start()
    await says(first, "elected by 1 of 1 voters")  # it listens first, for as long as a write would wait
    assert (await first.call(set_key(b"astray", b"1"))).ok

    second.resume()
    await says(first, "the cluster goes on without this data directory")
    await take_no_write([first])
    first.end()
    cluster.nodes = [second]
    await cluster.holds(written)


async def test_cluster_of_one_takes_in_a_node_and_comes_back_alone(make_cluster: Callable[..., Cluster]) -> None:
    """A file that lists one node makes a cluster with a peer port; that it once had two members keeps nobody out."""
    cluster = make_cluster(1)
    first = await cluster.serve()
    (second,) = newcomers(cluster, 1)
    second.start()
    await ask(first, "members/add", node_id=1, client_endpoint=second.endpoint)
    await voters(first, {0, 1})
    await ask(first, "members/remove", node_id=1)
    await voters(first, {0})
    second.end()
    cluster.nodes.remove(second)

    assert first.stop() == 0
    first.start()

    assert await cluster.ready() is first


async def _is(node: Node, standing: str) -> bool:
    return bool((await asyncio.to_thread(node.page))["membership"] == standing)


@pytest.mark.extended
async def test_two_disks_wiped_one_after_the_other_nothing_is_lost(make_cluster: Callable[..., Cluster]) -> None:
    """A node with an empty disk comes back by itself as a learner and becomes a voter; then the next one may."""
    cluster = make_cluster(patient=False)
    await cluster.serve()
    async with Writers(cluster.nodes[2:], 3) as writers:
        await writers.acknowledged(200)
        for number in (0, 1):
            node = cluster.nodes[number]
            before = node.page()["incarnation"]
            node.kill()
            shutil.rmtree(cluster.data_directory(number))
            await writers.acknowledged(50)
            node.start()
            await eventually(lambda node=node: _is(node, "voter"), f"{node} votes again")  # type: ignore[misc]
            assert node.page()["incarnation"] != before
            await voters(cluster.nodes[2], {0, 1, 2})
            await writers.acknowledged(50)
    await cluster.holds(writers.outcomes.acknowledged)


async def test_planned_stop_of_the_leader_under_load_fails_no_write(make_cluster: Callable[..., Cluster]) -> None:
    """Leadership moves first, so that writers on the other nodes hear of no failure and hardly of a pause."""
    cluster = make_cluster(patient=False)
    leader = await cluster.serve()
    others = [node for node in cluster.nodes if node is not leader]
    async with Writers(others, 4) as writers, Writers([leader], 2, b"leader") as own:
        await writers.acknowledged(200)
        assert leader.stop() == 0
        await writers.acknowledged(200)
        outcomes = writers.outcomes
        own_outcomes = own.outcomes
        leader.start()
    assert "leadership handed over" in leader.text
    assert not outcomes.refused
    assert not outcomes.unknown
    assert not own_outcomes.refused
    assert len(own_outcomes.unknown) <= 2, "at most what each client sent into a connection that was closing"
    await cluster.holds(outcomes.acknowledged | own_outcomes.acknowledged)


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("restarted", [False, True])
async def test_newcomer_that_nobody_added_is_not_born_beside_the_cluster(
    make_cluster: Callable[..., Cluster], *, restarted: bool
) -> None:
    """Three empty nodes with a longer file wait to be added, though they are a majority of their own file."""
    cluster = make_cluster(2, patient=False)
    await cluster.serve()
    nodes = newcomers(cluster, 3)
    for node in nodes:
        node.start()
    for node in nodes:
        await eventually(lambda node=node: _waits(node), f"{node} waits")  # type: ignore[misc]
    if restarted:
        nodes[0].kill()
        nodes[0].start()
        await eventually(lambda: _waits(nodes[0]), "it waits again")
    assert (await cluster.nodes[0].call(set_key(b"k", b"v"))).ok
    for node in nodes:
        assert node.page()["membership"] == "unborn"


async def _waits(node: Node) -> bool:
    return "kvorum member add" in node.last_words
