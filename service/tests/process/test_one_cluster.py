"""One list of nodes forms one cluster: not before every node has answered, and never a second one beside the data."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

import pytest

from tests.support.harness import Node, restore, save, take_no_write, voters, waits_for, write

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from tests.support.harness import Cluster


async def restore_the_last(cluster: Cluster, survivor: int, folder: Path) -> None:
    """What one node holds becomes a new cluster on the same nodes; the others are empty and run."""
    cluster.nodes[survivor].kill()
    directory = cluster.data_directory(survivor)
    await save(folder / "last.snapshot", "--from-directory", str(directory))
    directory.rename(folder / "set aside")
    await restore(folder / "last.snapshot", cluster, survivor)


@pytest.mark.extended
async def test_cluster_is_formed_without_a_node_that_is_given_up_and_never_a_second_time(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    """
    The first node says whom it misses and what helps; told to go without that node, it forms a cluster of two.

    Then one of the two disks is lost, and the other one is away. The node that was missing is no majority with the
    empty one: they wait. Once the last disk is back there still is no quorum, but all that was acknowledged.
    """
    cluster = make_cluster(patient=False)
    first, second, third = cluster.nodes
    second.start("--form-without", "2")
    assert second.wait() == 1
    assert "--form-without 2: only the first node of replica_endpoints, node 0, forms the cluster" in second.text
    first.start()
    second.start()
    await waits_for(
        first, "an answer from node 2: a cluster is formed only after every listed node has said that it holds no data"
    )
    await waits_for(first, "start this one with --form-without 2")
    await waits_for(second, "node 0 to form the cluster")
    await take_no_write([first, second])
    first.kill()
    first.start("--form-without", "2")
    written = await write(await cluster.ready(), 20)
    cluster_id = first.page()["cluster_id"]

    cluster.kill()
    shutil.rmtree(cluster.data_directory(1))
    for node in (second, third):
        node.start()
    for node in (second, third):
        await waits_for(node, "node 0 to form the cluster")
    await take_no_write([second, third])
    first.start()
    for node in (second, third):
        await waits_for(node, f"the leader of cluster {cluster_id} to add this node")
    await take_no_write(cluster.nodes, 1)

    await restore_the_last(cluster, 0, tmp_path)
    await cluster.is_one(written)


async def test_first_node_forms_no_second_cluster_when_it_has_lost_its_disk(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    """Two of three disks are lost. The two empty nodes wait for the third one, whatever the flag says of another."""
    cluster = make_cluster(patient=False)
    first, second, third = cluster.nodes
    written = await write(await cluster.serve(), 20)
    await cluster.holds(written)  # a majority acknowledges, and the third node alone is to keep everything
    cluster_id = first.page()["cluster_id"]
    cluster.kill()
    for number in (0, 1):
        shutil.rmtree(cluster.data_directory(number))

    first.start("--form-without", "1")
    second.start()
    await waits_for(first, "an answer from node 2")
    await waits_for(second, "node 0 to form the cluster")
    await take_no_write([first, second])
    third.start()
    for node in (first, second):
        await waits_for(node, f"the leader of cluster {cluster_id} to add this node")
    await take_no_write(cluster.nodes, 1)

    await restore_the_last(cluster, 2, tmp_path)
    await cluster.is_one(written)


@pytest.mark.extended
async def test_wiped_member_that_is_started_with_a_list_of_only_itself_forms_no_second_cluster(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    """
    The living members call it. With its own node id it is taken in again; with another one it waits and says why.

    Clients share their calls out among all listed nodes: behind two clusters their writes would seem to be lost.
    """
    cluster = make_cluster(patient=False)
    written = await write(await cluster.serve(), 20)
    cluster_id = cluster.nodes[0].page()["cluster_id"]
    for number in (1, 0):
        member = cluster.nodes[number]
        member.kill()
        shutil.rmtree(cluster.data_directory(number))
        alone = {
            "KVORUM_DEPLOYMENT__REPLICA_ENDPOINTS": member.endpoint,
            "KVORUM_DATABASE__BASE_PATH": str(tmp_path / f"alone{number}"),
        }
        wiped = Node(tmp_path, member.port, [], alone)
        wiped.start()
        try:
            if number == 1:  # a node that is listed alone is node 0
                await waits_for(wiped, f"members of cluster {cluster_id} call this node")
                await take_no_write([wiped])
            else:
                await voters(wiped, {0, 1, 2})
                assert wiped.page()["cluster_id"] == cluster_id
        finally:
            wiped.end()
        member.start()
        await cluster.ready()
        await cluster.all_vote()
    await cluster.holds(written)
