"""What the nodes of an earlier release noted in `peers.json`, `scan` and `DAMAGED` keeps its meaning."""

from __future__ import annotations

import shutil

import pytest

from tests.releases.old_data import command
from tests.releases.released import since
from tests.releases.write_notes import FLIPPED, OLDER_COPY
from tests.support.damage import BY_HAND, is_damaged, key_of, scan_of, value_of
from tests.support.harness import waits_for
from tests.support.waiting import eventually
from tests.support.wire import get

pytestmark = pytest.mark.parametrize("release", since("0.10.0"), ids=str)


@pytest.fixture
def cluster(release, make_cluster):
    """Three nodes on the old directories, not yet started. Node 0 has the mark."""
    cluster = make_cluster(settings=BY_HAND, patient=False)
    release.extract("notes", cluster.folder)
    return cluster


def start(cluster, nodes) -> None:
    """The nodes move, because another test's node may listen at an old address."""
    command("member", "relocate", "--config", str(cluster.config), "--force")
    for node in nodes:
        node.start()


def revert_node_2(cluster) -> None:
    shutil.rmtree(cluster.data_directory(2))
    (cluster.folder / "data" / OLDER_COPY).rename(cluster.data_directory(2))


async def test_last_scan_is_known_and_the_marked_node_stands_aside(release, cluster) -> None:
    """The cause names the table's old path, so it comes from the mark and not from a new read."""
    expected = release.expected("notes")
    damaged, healthy, _ = cluster.nodes

    async def serves() -> bool:
        return (await healthy.call(get(key_of(FLIPPED)))).value == value_of(FLIPPED)

    start(cluster, cluster.nodes)

    await eventually(lambda: "[-]undamaged" in damaged.http("/readyz")[1], "the marked node is not ready")
    await eventually(serves, "another node serves the damaged value")
    for node, then in zip(cluster.nodes, expected["scans"], strict=True):
        await eventually(lambda node=node: "scan" in node.page(), f"{node} has opened its data")
        last = then["last_complete"]
        assert scan_of(node)["last_complete"].items() >= last.items()
        assert scan_of(node)["differing_groups"] == []
        assert node.metrics()["kvorum_scan_complete_timestamp_seconds"] == last["time_ms"] / 1000
    assert [is_damaged(node) for node in cluster.nodes] == [True, False, False]
    assert damaged.page()["damage"]["cause"] == expected["cause"]
    assert damaged.page()["damage"]["fault"] == "checksum"
    assert "checksum mismatch" in expected["cause"]


async def test_notes_on_peers_expose_an_older_copy(cluster) -> None:
    """Node 1 has only its `peers.json` to tell that node 2 once held more."""
    revert_node_2(cluster)

    start(cluster, cluster.nodes[1:])

    await waits_for(cluster.nodes[1], "node 0, because the data of node 2 are an older copy")


@pytest.mark.extended
async def test_nodes_know_none_of_this_without_the_files(cluster) -> None:
    """So the tests above are about the files."""
    revert_node_2(cluster)
    for name in ("peers.json", "scan", "DAMAGED"):
        for file in list(cluster.folder.glob(f"data/**/{name}")):
            file.unlink()

    start(cluster, cluster.nodes[1:])

    await cluster.leader()
    await cluster.serve()
    assert [scan_of(node)["last_complete"] for node in cluster.nodes] == [None] * 3
    assert "damage" not in cluster.nodes[0].page()
