"""A bit flips in a table file of a running node."""

import asyncio
import shutil
from urllib.error import HTTPError

import pytest

from kvorum_client import KvorumClient
from tests.support.damage import BY_HAND, COUNT, fill, flip_value, is_damaged, key_of, value_of
from tests.support.harness import Writers, ask, kvorum, save, says, write
from tests.support.waiting import eventually
from tests.support.wire import get


async def command(name, node):
    return await asyncio.to_thread(kvorum, name, "--endpoints", node.endpoint)


async def steps_aside(node):
    await eventually(lambda: "[-]undamaged" in node.http("/readyz")[1], "the node is not ready")
    await eventually(lambda: (page := node.page())["members"][page["node_id"]]["aside"], "the node stands aside")


async def overwrite(cluster, number):
    """Every node must read the old value to apply this."""
    async with KvorumClient(cluster.endpoints) as client:

        async def add(transaction):
            transaction.add(key_of(number), 1)

        await client.run(add, timeout_s=60)


async def test_backup_passes_over_a_damaged_node_which_remembers_until_it_is_emptied(make_cluster, tmp_path):
    """The mark outlasts a kill, and `status` and `check` report it."""
    cluster = make_cluster(settings=BY_HAND, patient=False)
    await cluster.serve()
    await fill(cluster)
    damaged, healthy, _ = cluster.nodes
    flip_value(cluster.data_directory(0), 550)

    await save(tmp_path / "backup", "--endpoints", ",".join(cluster.endpoints))
    await steps_aside(damaged)
    assert damaged.http("/snapshot")[0] == 503
    damaged.kill()
    damaged.start()
    await steps_aside(damaged)

    status, check = await command("status", healthy), await command("check", healthy)
    assert "The cause: Corruption" in status.stdout
    assert f"run `kvorum member rebuild 0 --endpoints {damaged.endpoint}`" in status.stdout
    assert (check.returncode, "FAILED: its data is damaged" in check.stdout) == (1, True), check
    assert [is_damaged(node) for node in cluster.nodes] == [True, False, False]

    assert damaged.stop() == 0
    shutil.rmtree(cluster.data_directory(0))
    await cluster.serve()
    await cluster.same_state()
    assert not is_damaged(damaged)


@pytest.mark.extended
@pytest.mark.parametrize("algorithm", ["raft", "paxos"])
async def test_two_nodes_that_cannot_apply_still_vote_and_are_replaced_in_turn(make_cluster, algorithm):
    """The healthy node takes writes with their votes, and fills their empty directories."""
    cluster = make_cluster(settings=f'{BY_HAND}[consensus]\nalgorithm = "{algorithm}"', patient=False)
    leader = await cluster.serve()
    await fill(cluster)
    follower, healthy = await cluster.followers()
    directories = {node: cluster.data_directory(cluster.nodes.index(node)) for node in (leader, follower)}
    for directory in directories.values():
        flip_value(directory, 550)

    await overwrite(cluster, 550)

    for node in directories:
        await steps_aside(node)
        assert (await node.call(get(key_of(1), consistency="local"))).code == "UNAVAILABLE"
    follower.kill()
    follower.start()
    await says(follower, "takes no more writes")
    written = await write(healthy, 50)
    for node, directory in directories.items():
        assert "defect" not in node.text
        assert node.stop() == 0
        shutil.rmtree(directory)
        node.start()
        await eventually(node.ready, "the emptied node is ready")
    await cluster.is_one(written)


@pytest.mark.extended
async def test_damaged_node_serves_when_it_is_needed_and_a_snapshot_takes_the_mark_away(make_cluster):
    """A `get` meets the damage. Later the node falls behind the others' logs."""
    cluster = make_cluster(settings=BY_HAND, patient=False)
    await cluster.serve()
    await fill(cluster)
    damaged, *others = cluster.nodes
    flip_value(cluster.data_directory(0), 550)

    assert (await damaged.call(get(key_of(550)))).code == "INTERNAL"
    await steps_aside(damaged)
    assert "defect" not in damaged.text
    others[0].stop()
    await eventually(damaged.ready, "the damaged node is ready")
    assert (await damaged.call(get(key_of(1)))).value == value_of(1)

    others[0].start()
    damaged.stop()
    await write(await cluster.ready(), 20)
    for node in others:
        await ask(node, "log/compact")
    damaged.start()
    await eventually(lambda: not is_damaged(damaged) and damaged.ready(), "the store is replaced")
    assert not list(cluster.data_directory(0).glob("state*/DAMAGED"))


@pytest.mark.extended
async def test_compaction_that_meets_damage_ends_no_member(make_cluster):
    """RocksDB refuses all writes afterwards. The node notices that without a write."""
    cluster = make_cluster(settings=BY_HAND, patient=False)
    await cluster.serve()
    await fill(cluster)
    damaged, healthy, _ = cluster.nodes
    flip_value(cluster.data_directory(0), 550)

    with pytest.raises(HTTPError, match="503"):
        await ask(damaged, "reclaim", timeout_s=50)
    await steps_aside(damaged)
    async with Writers([healthy], 1) as writers:
        await writers.acknowledged(20)

    assert damaged.stop() == 0


@pytest.mark.extended
async def test_only_node_serves_reads_after_a_compaction_has_met_damage(make_cluster):
    """Until the next write, the intact values can still be saved."""
    cluster = make_cluster(1).alone()
    node = await cluster.serve()
    await fill(cluster)
    flip_value(cluster.data_directory(0), 550)

    with pytest.raises(HTTPError, match="503"):
        await ask(node, "reclaim", timeout_s=50)
    noticed_at = node.page()["uptime_seconds"]
    await eventually(lambda: not node.running or node.page()["uptime_seconds"] > noticed_at + 2, "further ticks")

    assert (await node.call(get(key_of(3)))).value == value_of(3)
    assert is_damaged(node)


@pytest.mark.extended
async def test_search_for_queues_marks_the_damage_that_it_meets(make_cluster):
    """The first scrape begins that search."""
    cluster = make_cluster(settings=BY_HAND)
    await cluster.serve()
    await fill(cluster)
    for number in range(COUNT):
        flip_value(cluster.data_directory(0), number)

    await eventually(lambda: is_damaged(cluster.nodes[0]), "the store is marked")
    assert "could not be read" not in cluster.nodes[0].text


@pytest.mark.extended
async def test_export_saves_all_keys_of_nodes_that_are_damaged_in_different_ones(make_cluster, tmp_path):
    """All three flips lie within one page of the export. `status` gives that advice."""
    cluster = make_cluster(patient=False)
    await cluster.serve()
    await fill(cluster)
    for node_id, node in enumerate(cluster.nodes):
        flip_value(cluster.data_directory(node_id), 150 + 200 * node_id)
        await node.call(get(key_of(150 + 200 * node_id), consistency="local"))
        await eventually(lambda node=node: is_damaged(node), "the node is marked")
    assert "`kvorum export FILE --url URL`" in (await command("status", cluster.nodes[0])).stdout

    url, file = f"kvorum://{','.join(cluster.endpoints)}?timeout=3", tmp_path / "all.jsonl"
    exported = await asyncio.to_thread(kvorum, "export", str(file), "--url", url)

    assert exported.returncode == 0, exported
    assert len(file.read_text().splitlines()) > COUNT
