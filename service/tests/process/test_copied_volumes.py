"""Volumes that were copied: beside the original a copy does not start, and in its place it does not vote too soon."""

from __future__ import annotations

import asyncio
import shutil
from typing import TYPE_CHECKING

import pytest

from kvorum_client import KvorumError
from kvorum_client.database import connect
from tests.support.harness import kvorum, restore, save, says, take_no_write, waits_for, write
from tests.support.waiting import eventually
from tests.support.wire import get, set_key

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from tests.support.harness import Cluster


@pytest.mark.extended
async def test_copies_refuse_to_start_beside_the_originals_and_become_a_cluster_of_their_own(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    """Each says how; the originals hear nothing of it."""
    originals, copies = make_cluster(patient=False), make_cluster(patient=False)
    written = await write(await originals.serve(), 20)
    await originals.holds(written)  # a majority acknowledges, and any one copy is to make a cluster
    originals.kill()
    shutil.copytree(originals.folder / "data", copies.folder / "data")
    originals.start()
    copies.start()
    for number, copy in enumerate(copies.nodes):
        assert copy.wait() == 1
        assert f"belongs to node {number} at 127.0.0.1:{originals.nodes[number].port - 2000}" in copy.text
        assert f"kvorum member replace {number} --endpoint {copy.endpoint}" in copy.text
        assert "kvorum snapshot save --from-directory" in copy.text
        assert "kvorum snapshot restore" in copy.text
    leader = await originals.ready()
    later = await write(leader, 20, b"later")

    # What the text says makes a cluster of the copies, also beside empty nodes that wait already.
    await save(tmp_path / "copy.snapshot", "--from-directory", str(copies.data_directory(1)))
    shutil.rmtree(copies.folder / "data")
    for node in copies.nodes[1:]:
        node.start()
    for node in copies.nodes[1:]:
        await waits_for(node, "node 0 to form the cluster")
    founder = await restore(tmp_path / "copy.snapshot", copies)
    await copies.is_one(written)
    assert (await founder.call(set_key(b"of the copies", b"alone"))).ok
    assert (await founder.call(get(next(iter(later))))).value is None
    assert (await leader.call(get(b"of the copies"))).value is None
    await originals.is_one(written | later)
    assert not any("turned away" in node.last_words for node in originals.nodes)
    for what in ("cluster_id", "incarnation"):
        assert not {node.page()[what] for node in originals.nodes} & {node.page()[what] for node in copies.nodes}


async def test_directory_of_another_node_is_refused_and_keeps_its_seat(
    make_cluster: Callable[..., Cluster],
) -> None:
    """Two directories are swapped, and one is started without the list of nodes: each start says whose data it has."""
    cluster = make_cluster(patient=False)
    leader = await cluster.serve()
    await cluster.all_vote()
    written = await write(leader, 20)
    cluster.kill()
    one, two, aside = cluster.data_directory(1), cluster.data_directory(2), cluster.folder / "aside"

    def swap() -> None:
        for old, new in ((one, aside), (two, one), (aside, two)):
            old.rename(new)

    swap()
    for number, other in ((1, 2), (2, 1)):
        cluster.nodes[number].start()
        assert cluster.nodes[number].wait() == 1
        assert f"belongs to node {other}, and it was started as node {number}" in cluster.nodes[number].last_words
    swap()
    port = str(cluster.nodes[1].port)
    single = await asyncio.to_thread(kvorum, "serve", "--db-path", str(one), "--port", port, "--log-dir", "-")
    assert single.returncode == 1
    assert "belongs to node 1 of a cluster of 3" in single.stderr
    assert "--config FILE --node-id 1" in single.stderr
    (cluster.folder / "program").mkdir()
    (cluster.folder / "program" / "node_0").symlink_to(one)
    with pytest.raises(KvorumError, match="belongs to node 1 of a cluster of 3"):
        await asyncio.to_thread(connect, f"file:{cluster.folder}/program")
    cluster.start()
    await cluster.is_one(written)


async def test_node_with_an_older_copy_of_its_volume_votes_only_once_it_is_up_to_date(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    """
    It has lost writes that it had acknowledged, and the leader, the only other one that holds them, is killed.

    The third node lacks them as well: the two would be a majority, and elect nobody before the leader is back.
    """
    cluster = make_cluster(patient=False)
    leader = await cluster.serve()
    restored, behind = await cluster.followers()
    written = await write(leader, 20, b"before")
    restored.kill()
    volume, older = cluster.data_directory(cluster.nodes.index(restored)), tmp_path / "older"
    shutil.copytree(volume, older)
    restored.start()
    await cluster.ready()
    behind.kill()
    written |= await write(leader, 200, b"after")
    restored.kill()
    shutil.rmtree(volume)
    older.rename(volume)

    restored.start()
    await says(restored, "the data of this node were restored from an older copy")
    assert restored.page()["restored_from_older_copy"] is True
    leader.kill()
    restored.kill()  # it remembers that it may not vote
    restored.start()
    behind.start()
    for node in (behind, restored):
        await eventually(node.accepts, f"{node} listens")
    await take_no_write([behind, restored])
    leader.start()

    async def demoted() -> bool:
        return "a learner until it caught up" in leader.text  # it may have had time for that before it was killed

    await eventually(demoted, "the leader makes it a learner")
    await cluster.is_one(written)
    assert "restored_from_older_copy" not in restored.page()


@pytest.mark.extended
async def test_restored_node_waits_while_the_old_cluster_calls_it(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    """Somebody forgot to empty the other two, and they are a majority: two clusters would serve the same clients."""
    cluster = make_cluster(patient=False)
    written = await write(await cluster.serve(), 20)
    await cluster.all_vote()
    await save(tmp_path / "all.snapshot", "-e", cluster.nodes[0].endpoint)
    cluster.kill()
    shutil.rmtree(cluster.data_directory(0))
    flags = [str(tmp_path / "all.snapshot"), "--config", str(cluster.config), "--node-id", "0"]
    assert (await asyncio.to_thread(kvorum, "snapshot", "restore", *flags)).returncode == 0
    cluster.start()
    restored = cluster.nodes[0]
    await waits_for(restored, "whose members call this node: clients would use both clusters")
    await take_no_write([restored], seconds=8)

    for number, node in enumerate(cluster.nodes[1:], 1):
        node.kill()
        shutil.rmtree(cluster.data_directory(number))
        node.start()
    await cluster.is_one(written)
