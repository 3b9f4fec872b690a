"""With the default settings, a real node comes back although a second store does not fit its volume."""

import asyncio
import random
import shutil
from contextlib import suppress

import pytest

import kvorum
from tests.support.harness import DEFAULT_SEGMENTS, ask, says
from tests.support.volumes import small_volume
from tests.support.waiting import eventually

MEBIBYTE = 1 << 20
VOLUME = 32 * MEBIBYTE
SETTINGS = f"{DEFAULT_SEGMENTS}\n[mvcc]\nretention_seconds = 1\n"
DISCARDS = "discards its data, and joins anew"


@pytest.fixture
def cluster(make_cluster):
    """Only node 0 has a small volume."""
    cluster = make_cluster(settings=SETTINGS, patient=False)
    with small_volume(cluster.data_directory(0), VOLUME, cluster.end):
        yield cluster


def connect(cluster):
    return kvorum.connect_async(f"kvorum://{','.join(cluster.endpoints[1:])}?values=bytes&timeout=60")


async def store(db, group, mebibytes):
    for number in range(4 * mebibytes):
        while True:
            with suppress(kvorum.QuotaExceededError, kvorum.OutcomeUnknownError):  # while node 0 leads
                await db.set((group, number), random.randbytes(MEBIBYTE // 4))
                break
            await asyncio.sleep(0.1)


async def store_large(cluster, db, pairs):
    """Node 0 refuses so large a commit when it leads, and any election can make it lead. No other leader may refuse."""
    small, roomy, _ = cluster.nodes
    while True:
        said = len(small.text)
        await eventually(lambda: ask(roomy, "leader/move", node_id=1), "node 1 leads")
        try:
            return await db.set_many(pairs)
        except kvorum.QuotaExceededError:
            if '"role": "leader"' not in small.text[said:]:
                raise


async def has_rejoined(cluster):
    node = cluster.nodes[0]
    await says(node, DISCARDS)
    await eventually(lambda: "snapshot installed" in node.text.partition(DISCARDS)[2] and node.ready(), "it is back")
    await cluster.all_vote()
    await cluster.same_state()
    assert node.text.count(DISCARDS) == 1


@pytest.mark.extended
async def test_node_that_has_filled_its_volume_rejoins_after_deletes(cluster):
    """It is killed in a flush that has taken the last byte. The keys that are left take more than was free."""
    await cluster.serve()
    node = cluster.nodes[0]
    async with connect(cluster) as db:
        await store(db, "kept", 10)
        await store(db, "deleted", 30)
        await says(node, "the other nodes' stores are larger")
        node.kill()
        (tables,) = cluster.data_directory(0).glob("state*")
        (tables / "009999.sst").write_bytes(bytes(shutil.disk_usage(tables).free))
        node.start()
        await db.clear("deleted")
        await has_rejoined(cluster)
        assert await db.count("kept") == 40


@pytest.mark.extended
async def test_node_that_is_killed_with_less_room_than_a_commit_rejoins(cluster):
    """A commit takes about as much as the headroom, so the node falls silent with much of the headroom free."""
    await cluster.serve()
    node = cluster.nodes[0]
    async with connect(cluster) as db:
        for number in range(7):
            await store_large(cluster, db, {("large", number, half): random.randbytes(3_500_000) for half in range(2)})
        await says(node, "the disk of this node is full")
        node.kill()
        node.start()
        await db.clear("large")
        await has_rejoined(cluster)


@pytest.mark.extended
async def test_node_whose_snapshot_does_not_fit_beside_its_store_rejoins(cluster):
    """The node has been down while the others cut their logs."""
    await cluster.serve()
    node = cluster.nodes[0]
    async with connect(cluster) as db:
        await store(db, "kept", 17)
        await cluster.same_state()
        node.stop()
        await db.set("missed", b"1")
        for other in cluster.nodes[1:]:
            await eventually(other.ready, "the other nodes serve")
            await ask(other, "log/compact")
        node.start()
        await has_rejoined(cluster)
